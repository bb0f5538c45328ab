"""The agent's memory does not depend on the archives, trees and manifests of users."""

import asyncio
import gzip
import hashlib
import lzma
import os
import threading
import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from tests.harness.agent.build_node import make_tar, make_wheel, start_build_node
from tests.harness.agent.fetcher_rig import Rig, fetching
from tests.harness.agent.hostile_archives import zipped
from tests.harness.agent.one_agent import KEY
from tests.harness.agent.packs import create_reader
from trimast.agent.launcher.messages import StartTask, TaskReport
from trimast.agent.packs.files import SandboxPath, list_directory
from trimast.agent.packs.reader import Run
from trimast.agent.sandbox import contents, file_set
from trimast.agent.sandbox.fetcher import archives
from trimast.agent.sandbox.fetcher.settings import FetchFailed
from trimast.agent.sandbox.output_files import read_results
from trimast.agent.sandbox.sandboxes import Sandboxes, SandboxRecord
from trimast.model.command import Uri
from trimast.model.units import MIB
from trimast.process import tree_walk
from trimast.process.tree_walk import TreeTooLarge, walk_tree
from trimast.stores.confined_store import open_confined
from trimast.stores.errors import ObjectLost
from trimast.stores.result_store import (
    MANIFEST_SUFFIX,
    ManifestBuilder,
    StoredFile,
    read_manifest,
    stream_manifest,
)

DEEP = make_tar({f"{number}/{('d' * 60 + '/') * 60}file": b"" for number in range(20)})


@contextmanager
def memory_below(limit_bytes: int) -> Iterator[None]:
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < limit_bytes
    finally:
        tracemalloc.stop()


def upload(rig: Rig, name: str, data: bytes) -> Uri:
    digest = hashlib.sha256(data).hexdigest()
    rig.content[digest] = data
    return Uri(f"trimast:#sha256={digest}", output_file=name, cache=True)


def list_results(sandbox: Path) -> list[str]:
    return [fields["path"] for fields, _ in read_results(sandbox, "*", threading.Lock())]


async def hang(_step: StartTask) -> TaskReport:
    return await asyncio.Future[TaskReport]()


def test_deep_paths_take_little_memory_from_unpacking_to_deletion(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(contents, "STAMPS_BYTES_MAX", 10_000)

    async def main() -> None:
        async with fetching(tmp_path) as rig:
            with memory_below(MIB):
                await rig.fetch(upload(rig, "deep.tar", DEEP))
                contents.record_input(rig.box)
                (rig.box / "0").rename(rig.box / "moved")
                assert [path.split("/")[0] for path in list_results(rig.box)] == ["moved"]
                assert contents.measure(rig.box)[0].files > 1200
                contents.delete_input(rig.box)
            assert os.listdir(rig.box) == ["moved"]

    asyncio.run(main())


@pytest.mark.parametrize(
    ("name", "rules", "limit"),
    [
        ("a.tar", {"entries_max": 100}, "100 entries.*--fetcher-entries-max"),
        ("a.tar.xz", {"entries_max": 100}, "100 entries.*--fetcher-entries-max"),
        ("a.tar.xz", {"unpack_memory_mib": 4}, "4 MiB of memory"),
    ],
)
def test_an_archive_beyond_a_limit_fails_and_names_it(
    tmp_path: Path, name: str, rules: dict[str, int], limit: str
) -> None:
    data = lzma.compress(DEEP) if name.endswith("xz") else DEEP

    async def main() -> None:
        async with fetching(tmp_path, **rules) as rig:
            with pytest.raises(FetchFailed, match=limit) as raised:
                await rig.fetch(upload(rig, name, data))
        assert raised.type is FetchFailed  # `Unavailable` would be tried again.

    asyncio.run(main())


def test_only_large_archives_wait_for_a_process_and_not_forever(tmp_path: Path) -> None:
    project = make_tar({"main.py": b""})

    async def main() -> None:
        async with fetching(tmp_path, timeout_ms=10) as rig:
            rig.run_step = hang
            await rig.fetch(upload(rig, "a.tar.gz", gzip.compress(project)))
            with pytest.raises(FetchFailed, match="longer than 10 ms"):
                await rig.fetch(upload(rig, "a.tar.xz", lzma.compress(project)))

    asyncio.run(main())


def test_a_process_completes_an_archive_with_the_rights_of_its_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(archives, "SMALL_ENTRIES_MAX", 1)
    owner = (os.geteuid() or 900_000, os.getegid() or 900_000)

    async def main() -> None:
        async with fetching(tmp_path) as rig:
            os.chown(rig.box, *owner)
            large = upload(rig, "a.zip", zipped(("a", 0o100644, b"1"), ("d/b", 0o100644, b"2")))
            clash = upload(rig, "b.tar", make_tar({"d/b": b""}))
            with pytest.raises(FetchFailed, match="is in both"):
                await rig.fetcher.fetch((large, clash), rig.box, owner)
            assert [(rig.box / path).read_text() for path in ("a", "d/b")] == ["1", "2"]
            (rig.box / "d").chmod(0o500)
            with pytest.raises(FetchFailed, match="Permission denied"):
                await rig.fetcher.fetch((large,), rig.box, owner)

    asyncio.run(main())


def test_the_launcher_unpacks_a_large_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archives, "SMALL_ENTRIES_MAX", 1)

    async def main() -> None:
        async with start_build_node() as node:
            key = node.start("python -c 'import local'", wheel=make_wheel("local"))
            assert await node.finish(key) == "local"

    asyncio.run(main())


def test_a_wide_directory_takes_little_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tree_walk, "SORTED_NAMES_MAX", 200)
    for number in range(1500):
        (tmp_path / f"{number:0250}").touch()
    reader = create_reader(Sandboxes(tmp_path))
    run = Run(KEY, 0, 0, 7, SandboxRecord(KEY, 7, tmp_path, ""))
    with memory_below(MIB // 4):
        assert sum(1 for _ in read_results(tmp_path, "*", threading.Lock())) == 1500
        assert list_directory(reader, SandboxPath(run, ""), "/", limit=10)[1] == 1490
        contents.delete_partial_input(tmp_path)
    assert not os.listdir(tmp_path)


@pytest.mark.parametrize("seed", range(3))
def test_results_keep_the_order_of_recorded_checksums(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(tree_walk, "SORTED_NAMES_MAX", 8)
    monkeypatch.setattr(tree_walk, "BATCH_NAMES_MIN", 2)
    random = Random(seed)
    for _ in range(60):
        directory = tmp_path.joinpath(*random.choices("bdf", k=random.randrange(3)))
        directory.mkdir(parents=True, exist_ok=True)
        (directory / random.choice("aceg")).touch()
    expected: list[str] = []
    for parent, directories, names in os.walk(tmp_path):
        directories.sort()
        expected += [os.path.relpath(f"{parent}/{name}", tmp_path) for name in sorted(names)]
    assert list_results(tmp_path) == expected


def test_a_tree_beyond_a_limit_is_never_taken_for_a_smaller_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "a/b/c").mkdir(parents=True)
    monkeypatch.setattr(contents, "STAMPS_BYTES_MAX", 0)
    monkeypatch.setattr(file_set, "FILES_MAX", 2)
    with pytest.raises(TreeTooLarge, match="limit of 2 files"):
        contents.record_input(tmp_path)
    assert len(list(walk_tree(tmp_path, entries_max=3))) == 3
    with pytest.raises(TreeTooLarge, match="more than 2 files"):
        list(walk_tree(tmp_path, entries_max=2))
    monkeypatch.setattr(tree_walk, "DEPTH_MAX", 2)
    with pytest.raises(TreeTooLarge, match="2 levels"):
        list(walk_tree(tmp_path))
    usage = contents.measure_entries(tmp_path)
    assert usage[tmp_path / "a"].size_bytes >= contents.UNMEASURABLE_BYTES


def test_a_large_manifest_is_verified_and_read_in_little_memory(tmp_path: Path) -> None:
    files = [StoredFile(f'{number:02000}, {{"path": é}}], ', size=1) for number in range(2000)]
    builder = ManifestBuilder("0", ["*"])
    for file in files:
        builder.add(file)
    size_bytes, _ = builder.encode()
    _, chunks_of_retry = builder.encode()
    data = b"".join(chunks_of_retry)
    assert len(data) == size_bytes
    path = tmp_path / f"0{MANIFEST_SUFFIX}"
    path.write_bytes(data)
    store = open_confined(f"file://{tmp_path}")
    assert read_manifest(store, "0").files == files
    with memory_below(len(data)):
        for found, expected in zip(stream_manifest(store, "0", tmp_path), files, strict=True):
            assert found == expected
    for damaged in (data[:-100], data.replace(b'"size": 1', b'"size": 2', 1), bytes(MIB)):
        path.write_bytes(damaged)
        with pytest.raises(ObjectLost):
            next(stream_manifest(store, "0", tmp_path))
