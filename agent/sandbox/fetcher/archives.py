"""Extracts untrusted archives into a sandbox.

Only files, directories and links within the sandbox are allowed. An archive with anything else, or
one that exceeds a limit, is refused.
"""

import bz2
import gzip
import lzma
import os
import stat
import tarfile
import tempfile
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any, Final

from trimast.agent.sandbox.fetcher.sandbox_tree import SandboxTree, set_mtime
from trimast.agent.sandbox.fetcher.settings import FetchFailed, FetchRules
from trimast.agent.sandbox.fetcher.transfer import CHUNK_BYTES, StopFlag, Stopped
from trimast.model.command import ArchiveKind
from trimast.model.units import MIB
from trimast.process.durable_files import write_all

HEADER_BYTES_MAX: Final = 8 * MIB
"""The largest header, or central directory of a zip file, that is read into memory."""
EXTENDED_HEADER_BYTES_MAX: Final = 16 * 1024
"""The largest pax header. Not every Python parses these in linear time."""
LINK_BYTES_MAX: Final = 4096
_SPECIAL_BITS: Final = stat.S_ISUID | stat.S_ISGID


class _Budget:
    def __init__(self, rules: FetchRules, stop: StopFlag) -> None:
        self._rules = rules
        self._stop = stop
        self._bytes = 0
        self._entries = 0

    def entry(self) -> None:
        self._stop.check()
        self._entries += 1
        limit = self._rules.entries_max
        if self._entries > limit:
            raise FetchFailed(f"it exceeds the limit of {limit} entries")

    def spend(self, count: int) -> None:
        self._stop.check()
        self._bytes += count
        limit = self._rules.unpacked_bytes_max
        if self._bytes > limit:
            raise FetchFailed(f"its unpacked size exceeds the limit of {limit} bytes")


def unpack(
    source: int,
    kind: ArchiveKind,
    name: str,
    tree: SandboxTree,
    *,
    rules: FetchRules,
    scratch: Path,
    stop: StopFlag,
) -> None:
    """Unpack an archive into a sandbox.

    Args:
        source: The archive, open for reading. It stays open.
        name: The archive's name, from which the name of the file in a .gz is derived.
        scratch: A directory for temporary files.

    Raises FetchFailed, OSError, Stopped.
    """
    budget = _Budget(rules, stop)
    try:
        with os.fdopen(os.dup(source), "rb") as file:
            file.seek(0)
            match kind:
                case ArchiveKind.GZ:
                    _unpack_gz(file, name[: -len(".gz")], tree, rules, stop)
                case ArchiveKind.ZIP:
                    _unpack_zip(file, tree, budget)
                case ArchiveKind.TAR:
                    _unpack_tar(file, tree, budget)
                case _:
                    with tempfile.TemporaryFile(dir=scratch) as tar:
                        limit = rules.unpacked_bytes_max
                        decompress(file, kind, tar.fileno(), bytes_max=limit, stop=stop)
                        tar.seek(0)
                        _unpack_tar(tar, tree, budget)
    except (FetchFailed, Stopped):
        raise
    except OSError as error:
        if error.errno is not None:
            raise
        raise FetchFailed(f"it cannot be unpacked as {kind}: {error}") from None
    except Exception as error:
        # Invalid archives make the standard library raise many undocumented exceptions.
        what = str(error)[:200] or type(error).__name__
        raise FetchFailed(f"it cannot be unpacked as {kind}: {what}") from None


class _BoundedReads:
    """A file wrapper that limits how much a malicious header can make a reader load into memory."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file

    def read(self, size: int = -1) -> bytes:
        limit = HEADER_BYTES_MAX + 1
        if size >= 0:
            limit = min(size, limit)
        data = self._file.read(limit)
        if size > HEADER_BYTES_MAX or len(data) > HEADER_BYTES_MAX:
            raise FetchFailed(f"one of its headers is larger than {HEADER_BYTES_MAX} bytes")
        return data

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        if whence == os.SEEK_SET and offset < 0:
            raise FetchFailed("one of its headers has an invalid offset")
        return self._file.seek(offset, whence)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)


def _unpack_gz(
    file: IO[bytes], path: str, tree: SandboxTree, rules: FetchRules, stop: StopFlag
) -> None:
    target = tree.file(path)
    try:
        limit = rules.unpacked_bytes_max
        decompress(file, ArchiveKind.GZ, target, bytes_max=limit, stop=stop)
    finally:
        os.close(target)


class _BoundedTarInfo(tarfile.TarInfo):
    def _proc_pax(self, archive: tarfile.TarFile) -> Any:
        if not 0 <= self.size <= EXTENDED_HEADER_BYTES_MAX:
            limit = EXTENDED_HEADER_BYTES_MAX
            raise FetchFailed(f"one of its headers is larger than {limit} bytes")
        archive.pax_headers = {}  # Global headers would be copied for every later member.
        return super()._proc_pax(archive)  # type: ignore[misc]


def _unpack_tar(file: IO[bytes], tree: SandboxTree, budget: _Budget) -> None:
    bounded: Any = _BoundedReads(file)
    directories: list[tuple[str, float]] = []
    with tarfile.open(fileobj=bounded, mode="r:", tarinfo=_BoundedTarInfo) as archive:
        for member in _members(archive):
            budget.entry()
            if member.isreg():
                _refuse_special(member.name, member.mode)
                _write(
                    tree=tree,
                    path=member.name,
                    mode=member.mode,
                    chunks=_read_member(archive, member, file.fileno()),
                    budget=budget,
                    mtime_s=member.mtime,
                )
            elif member.isdir():
                tree.directory(member.name, member.mode)
                if tree.is_bundle:
                    directories.append((member.name, member.mtime))
            elif member.issym():
                tree.symlink(member.name, member.linkname)
            elif member.islnk():
                tree.hard_link(member.name, member.linkname)
            else:
                raise FetchFailed(
                    f"{member.name[:200]!r} is a device, a pipe or another special file"
                )
    for path, mtime_s in directories:  # Creating their files has changed these times.
        tree.set_directory_mtime(path, mtime_s)


def _read_member(archive: tarfile.TarFile, member: tarfile.TarInfo, source: int) -> Iterator[bytes]:
    """Yield the data of a regular file. The buffers of `tarfile` would copy it twice more."""
    if member.issparse():
        data = archive.extractfile(member)
        assert data is not None
        yield from _read_all(data)
        return
    offset = member.offset_data
    end = offset + member.size
    while offset < end:
        chunk = os.pread(source, min(CHUNK_BYTES, end - offset), offset)
        if not chunk:
            raise tarfile.ReadError("unexpected end of data")
        offset += len(chunk)
        yield chunk


def _read_all(data: IO[bytes]) -> Iterator[bytes]:
    while chunk := data.read(CHUNK_BYTES):
        yield chunk


def _members(archive: tarfile.TarFile) -> Iterator[tarfile.TarInfo]:
    while (member := archive.next()) is not None:
        if member.size < 0:
            raise FetchFailed("one of its headers has a negative size")
        yield member
        # `TarFile` would keep all members in memory.
        archive.members = []  # type: ignore[attr-defined]


def _unpack_zip(file: IO[bytes], tree: SandboxTree, budget: _Budget) -> None:
    bounded: Any = _BoundedReads(file)
    with zipfile.ZipFile(bounded) as archive:
        for entry in archive.infolist():
            budget.entry()
            mode = entry.external_attr >> 16
            kind = stat.S_IFMT(mode)
            if entry.is_dir():
                tree.directory(entry.filename)
            elif kind == stat.S_IFLNK:
                if entry.file_size > LINK_BYTES_MAX:
                    raise FetchFailed(
                        f"{entry.filename[:200]!r} is a symlink whose target is too long"
                    )
                tree.symlink(entry.filename, os.fsdecode(archive.read(entry)))
            elif kind in {0, stat.S_IFREG}:
                _refuse_special(entry.filename, mode)
                with archive.open(entry) as data:
                    _write(tree, entry.filename, mode & 0o777 or 0o644, _read_all(data), budget)
            else:
                raise FetchFailed(
                    f"{entry.filename[:200]!r} is a device, a pipe or another special file"
                )


def _write(
    tree: SandboxTree,
    path: str,
    mode: int,
    chunks: Iterator[bytes],
    budget: _Budget,
    mtime_s: float | None = None,
) -> None:
    target = tree.file(path, mode)
    try:
        for chunk in chunks:
            budget.spend(len(chunk))
            write_all(target, chunk)
        if mtime_s is not None:
            set_mtime(target, mtime_s)
    except OSError:
        os.ftruncate(target, 0)  # On a full disk, partial copies would block each other.
        raise
    finally:
        os.close(target)


def _refuse_special(name: str, mode: int) -> None:
    if mode & _SPECIAL_BITS:
        raise FetchFailed(f"{name[:200]!r} is a setuid or setgid file, which is not allowed")


XZ_MEMORY_BYTES_MAX: Final = 256 * MIB
"""An xz file determines how much memory its decompression needs; with xz -9 that is 65 MiB."""


def decompress(
    source: IO[bytes], kind: ArchiveKind, target: int, *, bytes_max: int, stop: StopFlag
) -> int:
    """Decompress `source` to `target`, and return the decompressed size.

    Raises FetchFailed, OSError, EOFError, Stopped, LZMAError.
    """
    written = 0
    for chunk in _read_chunks(source, kind):
        stop.check()
        written += len(chunk)
        if written > bytes_max:
            raise FetchFailed(f"its decompressed size exceeds the limit of {bytes_max} bytes")
        write_all(target, chunk)
    return written


def _read_chunks(source: IO[bytes], kind: ArchiveKind) -> Iterator[bytes]:
    if kind is ArchiveKind.TAR_XZ:
        yield from _read_xz_chunks(source)
        return
    reader: bz2.BZ2File | gzip.GzipFile
    if kind is ArchiveKind.TAR_BZ2:
        reader = bz2.BZ2File(source)
    else:
        reader = gzip.GzipFile(fileobj=source)
    while chunk := reader.read(CHUNK_BYTES):
        yield chunk


def _read_xz_chunks(source: IO[bytes]) -> Iterator[bytes]:
    """Yield the decompressed chunks of an xz file. Unlike `lzma.open`, this limits memory."""
    decompressor = lzma.LZMADecompressor(memlimit=XZ_MEMORY_BYTES_MAX)
    data = b""
    while True:
        if decompressor.eof:
            data = decompressor.unused_data.lstrip(b"\0") or source.read(CHUNK_BYTES).lstrip(b"\0")
            if not data:
                return
            decompressor = lzma.LZMADecompressor(memlimit=XZ_MEMORY_BYTES_MAX)
        elif decompressor.needs_input:
            data = source.read(CHUNK_BYTES)
            if not data:
                raise EOFError("unexpected end of file")
        else:
            data = b""
        yield decompressor.decompress(data, CHUNK_BYTES)
