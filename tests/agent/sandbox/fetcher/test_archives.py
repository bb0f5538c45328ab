import bz2
import gzip
import lzma
import os
import subprocess
import tarfile
import zlib
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from tests.harness.agent.hostile_archives import TARS, ZIPS, a_file, hard, sym, tar, zipped
from trimast.agent.sandbox.fetcher.archives import unpack
from trimast.agent.sandbox.fetcher.sandbox_tree import SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed, FetchRules
from trimast.agent.sandbox.fetcher.transfer import StopFlag, Stopped
from trimast.model.command import ArchiveKind

RULES = FetchRules(unpacked_bytes_max=200_000, entries_max=50)


def unpack_into(
    root: Path, data: bytes, kind: ArchiveKind, name: str = "a", stop: StopFlag | None = None
) -> Path:
    box = root / "box"
    box.mkdir()
    (root / "outside").write_text("precious")
    (root / "archive").write_bytes(data)
    source = os.open(root / "archive", os.O_RDONLY)
    tree = SandboxTree(box, None)
    try:
        unpack(source, kind, name, tree, rules=RULES, stop=stop or StopFlag())
    finally:
        tree.close()
        os.close(source)
    return box


HONEST = tar(
    ("d", {"type": tarfile.DIRTYPE, "mode": 0o2555}, b""),
    a_file("./d/run", b"#!/bin/sh\n", mode=0o777),
    a_file("d/data", b"data", mode=0o400, uid=99),
    sym("d/up", "../top"),
    sym("same", "d/data"),
    hard("again", "d/data"),
    a_file("top", b"1"),
    a_file("top", b"2"),
)


@pytest.mark.parametrize(
    ("kind", "data"),
    [
        (ArchiveKind.TAR, HONEST),
        (ArchiveKind.TAR_GZ, gzip.compress(HONEST[:5000]) + gzip.compress(HONEST[5000:])),
        (ArchiveKind.TAR_BZ2, bz2.compress(HONEST)),
        (ArchiveKind.TAR_XZ, lzma.compress(HONEST[:5000]) + lzma.compress(HONEST[5000:])),
    ],
)
def test_a_tar_is_unpacked(tmp_path: Path, kind: ArchiveKind, data: bytes) -> None:
    box = unpack_into(tmp_path, data, kind)
    modes = {name: (box / name).stat().st_mode & 0o7777 for name in ("d", "d/run", "d/data")}
    assert modes == {"d": 0o755, "d/run": 0o755, "d/data": 0o600}
    assert (os.readlink(box / "d/up"), (box / "d/up").read_text()) == ("../top", "2")
    assert (box / "same").read_text() == (box / "again").read_text() == "data"
    assert (box / "d/data").stat().st_uid == os.geteuid()


def test_a_zip_is_unpacked(tmp_path: Path) -> None:
    data = zipped(("d/", 0o40755, b""), ("d/x", 0o100755, b"x"), ("l", 0o120777, b"d/x"))
    box = unpack_into(tmp_path, data, ArchiveKind.ZIP)
    assert (box / "l").read_text() == "x"
    assert (box / "d/x").stat().st_mode & 0o777 == 0o755


def test_a_gz_becomes_a_file_without_its_suffix(tmp_path: Path) -> None:
    box = unpack_into(tmp_path, gzip.compress(b"data"), ArchiveKind.GZ, "words.txt.gz")
    assert (box / "words.txt").read_bytes() == b"data"


@pytest.mark.parametrize("name", TARS)
def test_a_hostile_tar_is_refused_with_the_reason(tmp_path: Path, name: str) -> None:
    make, fault = TARS[name]
    refuse(tmp_path, make(), ArchiveKind.TAR, fault)


@pytest.mark.parametrize("name", ZIPS)
def test_a_hostile_zip_is_refused_with_the_reason(tmp_path: Path, name: str) -> None:
    make, fault = ZIPS[name]
    refuse(tmp_path, make(), ArchiveKind.ZIP, fault)


def with_dictionary_of_1_gib(data: bytes) -> bytes:
    """An xz file that needs 1 GiB to decompress.

    Creating it with such a dictionary would take 10 GiB, so its header is changed instead.
    """
    packed = lzma.compress(data)
    # After the stream header: the header of the only block, and its checksum (xz format, 3.1).
    header = bytearray(packed[12:20])
    header[4] = 36
    return packed[:12] + header + zlib.crc32(header).to_bytes(4, "little") + packed[24:]


@pytest.mark.parametrize(
    ("kind", "data", "fault"),
    [
        (ArchiveKind.GZ, gzip.compress(bytes(1_000_000)), "exceeds the limit of 200000 bytes"),
        (ArchiveKind.TAR_GZ, gzip.compress(bytes(1_000_000)), "exceeds the limit of 200000 bytes"),
        (ArchiveKind.TAR_BZ2, bz2.compress(bytes(1_000_000)), "exceeds the limit of 200000 bytes"),
        (ArchiveKind.TAR_XZ, lzma.compress(bytes(1_000_000)), "exceeds the limit of 200000 bytes"),
        (ArchiveKind.TAR_XZ, lzma.compress(HONEST)[:-20], "cannot be unpacked"),
        (ArchiveKind.TAR_GZ, gzip.compress(HONEST)[:-20], "cannot be unpacked"),
        (ArchiveKind.GZ, b"not gzip", "cannot be unpacked as gz"),
        (ArchiveKind.TAR_XZ, with_dictionary_of_1_gib(HONEST), "cannot be unpacked"),
    ],
)
def test_a_decompression_bomb_or_an_incomplete_file_is_refused(
    tmp_path: Path, kind: ArchiveKind, data: bytes, fault: str
) -> None:
    refuse(tmp_path, data, kind, fault)


MEMBERS = 4
MEMBER_BYTES = 2 * tarfile.BLOCKSIZE
UNIFORM = tar(*(a_file(str(number), b"data") for number in range(MEMBERS)))


@given(st.integers(0, MEMBERS * MEMBER_BYTES + tarfile.BLOCKSIZE - 1))
@example(MEMBER_BYTES)
@example(MEMBER_BYTES + 1)
def test_a_truncated_tar_is_refused(size_bytes: int) -> None:
    with TemporaryDirectory() as directory:
        refuse(Path(directory), UNIFORM[:size_bytes], ArchiveKind.TAR, "cannot be unpacked")


@given(st.integers(0, MEMBERS - 1), st.integers(0, tarfile.LENGTH_NAME), st.booleans())
def test_a_tar_with_a_damaged_header_is_refused(member: int, offset: int, is_gzip: bool) -> None:
    damaged = bytearray(UNIFORM)
    damaged[member * MEMBER_BYTES + offset] ^= 1
    data = gzip.compress(damaged) if is_gzip else bytes(damaged)
    kind = ArchiveKind.TAR_GZ if is_gzip else ArchiveKind.TAR
    with TemporaryDirectory() as directory:
        refuse(Path(directory), data, kind, "cannot be unpacked")


def test_an_intact_compressed_tar_needs_no_end_marker(tmp_path: Path) -> None:
    data = gzip.compress(UNIFORM[: MEMBERS * MEMBER_BYTES])
    assert len(os.listdir(unpack_into(tmp_path, data, ArchiveKind.TAR_GZ))) == MEMBERS


@pytest.mark.parametrize("option", ["--label=backup", "--listed-incremental=snapshot"])
@pytest.mark.parametrize("name", ["data", "long" * 40])
@pytest.mark.parametrize("has_directory", [True, False])
def test_the_extensions_of_gnu_tar_change_no_path(
    tmp_path: Path, option: str, name: str, has_directory: bool
) -> None:
    (tmp_path / "source").mkdir()
    (tmp_path / "source" / name).write_text("content")
    member = "source" if has_directory else f"source/{name}"
    data = subprocess.check_output(["tar", option, "-cf", "-", member], cwd=tmp_path)
    box = unpack_into(tmp_path, data, ArchiveKind.TAR)
    assert os.listdir(box) == ["source"]
    assert (box / "source" / name).read_text() == "content"


@pytest.mark.parametrize("version", ["0.0", "0.1", "1.0"])
@pytest.mark.parametrize("name", ["data", "daté", "long" * 40])
def test_a_sparse_file_keeps_its_name(tmp_path: Path, version: str, name: str) -> None:
    with (tmp_path / name).open("wb") as file:
        file.seek(100_000)
        file.write(b"end")
    command = ["tar", "--format=posix", f"--sparse-version={version}", "-cf", "-", name]
    box = unpack_into(tmp_path, subprocess.check_output(command, cwd=tmp_path), ArchiveKind.TAR)
    assert os.listdir(box) == [name]
    assert (box / name).read_bytes() == bytes(100_000) + b"end"


@pytest.mark.parametrize("first_name", ["data", "./data"])
def test_a_tar_may_list_a_file_twice(tmp_path: Path, first_name: str) -> None:
    (tmp_path / "data").write_text("content")
    data = subprocess.check_output(["tar", "-cf", "-", first_name, "data"], cwd=tmp_path)
    assert (unpack_into(tmp_path, data, ArchiveKind.TAR) / "data").read_text() == "content"


def test_a_tar_may_list_a_symbolic_link_twice(tmp_path: Path) -> None:
    (tmp_path / "tree").mkdir()
    (tmp_path / "tree/data").write_text("content")
    (tmp_path / "tree/link").symlink_to("data")
    data = subprocess.check_output(["tar", "-cf", "-", "tree", "tree"], cwd=tmp_path)
    assert os.readlink(unpack_into(tmp_path, data, ArchiveKind.TAR) / "tree/link") == "data"


@pytest.mark.parametrize("names", [[], ["data"]])
def test_a_tar_may_begin_with_a_comment_as_those_of_git_do(
    tmp_path: Path, names: list[str]
) -> None:
    comment = tarfile.TarInfo.create_pax_global_header({"comment": "0" * 40})
    data = comment + tar(*map(a_file, names))
    assert os.listdir(unpack_into(tmp_path, data, ArchiveKind.TAR)) == names


def test_unpacking_stops_when_it_is_cancelled(tmp_path: Path) -> None:
    stop = StopFlag()
    stop.ask()
    with pytest.raises(Stopped):
        unpack_into(tmp_path, HONEST, ArchiveKind.TAR, stop=stop)


def refuse(root: Path, data: bytes, kind: ArchiveKind, fault: str) -> None:
    with pytest.raises((FetchFailed, OSError), match=fault):
        unpack_into(root, data, kind, "a.gz")
    # There are no new files outside of the sandbox, and only regular ones in it.
    assert set(os.listdir(root)) == {"box", "outside", "archive"}
    assert (root / "outside").stat().st_nlink == 1
    assert not Path("/tmp/evil").exists()
    for path in (root / "box").rglob("*"):
        facts = path.lstat()
        assert path.is_symlink() or path.is_dir() or path.is_file(), path
        assert facts.st_mode & 0o6000 == 0
        assert path.resolve().is_relative_to(root / "box")
