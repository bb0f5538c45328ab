"""Extracts untrusted archives into a sandbox.

Only files, directories and links within the sandbox are allowed. An archive with anything else, or
one that exceeds a limit, is refused. The agent itself unpacks only small archives; see
`unpacker.py`.
"""

import bz2
import gzip
import io
import lzma
import os
import stat
import tarfile
import time
import zipfile
from collections.abc import Iterator
from typing import IO, Any, Final, Self, cast

from trimast.agent.sandbox.fetcher.sandbox_tree import SandboxTree, set_mtime
from trimast.agent.sandbox.fetcher.settings import FetchFailed, FetchRules
from trimast.agent.sandbox.fetcher.transfer import CHUNK_BYTES, StopFlag, Stopped
from trimast.model.command import ArchiveKind
from trimast.model.jobs.archive_times import join_mtime
from trimast.model.units import MIB
from trimast.process.durable_files import write_all

HEADER_BYTES_MAX: Final = 8 * MIB
"""The largest header, or central directory of a zip file, that is read into memory."""
EXTENDED_HEADER_BYTES_MAX: Final = 16 * 1024
"""The largest pax header. Not every Python parses these in linear time."""
LINK_BYTES_MAX: Final = 4096
_ZIP_TRAILER_BYTES_MAX: Final = 65 * 1024
"""Only the trailer of a zip file, with its comment, is read without a size."""
_SPECIAL_BITS: Final = stat.S_ISUID | stat.S_ISGID
# `tarfile` has no names for these types of members.
_GNU_LABEL: Final = b"V"
_GNU_INCREMENTAL_DIRECTORY: Final = b"D"
_NAME_FIELD: Final = slice(0, tarfile.LENGTH_NAME)
_MAGIC_FIELD: Final = slice(257, 265)

# The budget of a small archive, which keeps the memory for unpacking it at a few MiB.
SMALL_ENTRIES_MAX: Final = 10_000
SMALL_HEADER_BYTES_MAX: Final = 512 * 1024
SMALL_COMPRESSED_BYTES_MAX: Final = 16 * MIB
SMALL_GROWTH_BYTES_MAX: Final = 64 * MIB
"""How much larger than the archive its files may be. A copy costs no more than its download."""
SMALL_CPU_S_MAX: Final = 5.0
_SMALL_ZIP_METHODS: Final = {zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED}


class NotSmall(Exception):
    """An archive exceeds the budget of a small one. Some of its files may have been written."""


class _Budget:
    def __init__(
        self, rules: FetchRules, stop: StopFlag, *, archive_bytes: int, only_small: bool
    ) -> None:
        self._rules = rules
        self._stop = stop
        self._archive_bytes = archive_bytes
        self._only_small = only_small
        self._began_cpu_s = time.thread_time()
        self._bytes = 0
        self._entries = 0

    def require_small(self, is_small: bool) -> None:
        if self._only_small and not is_small:
            raise NotSmall

    def check_kind(self, kind: ArchiveKind) -> None:
        self.require_small(kind not in {ArchiveKind.TAR_BZ2, ArchiveKind.TAR_XZ})
        if kind is not ArchiveKind.TAR:
            self.require_small(self._archive_bytes <= SMALL_COMPRESSED_BYTES_MAX)

    def entry(self, tree: SandboxTree) -> None:
        self._stop.check()
        self._entries += 1
        self.check_entries(tree)
        entries = max(self._entries, tree.created.count)
        self.require_small(entries <= SMALL_ENTRIES_MAX)
        self.require_small(time.thread_time() - self._began_cpu_s <= SMALL_CPU_S_MAX)

    def check_entries(self, tree: SandboxTree) -> None:
        limit = self._rules.entries_max
        if max(self._entries, tree.created.count) > limit:
            raise FetchFailed(
                f"it exceeds the limit of {limit} entries, including the directories in their paths"
                " (the agent's --fetcher-entries-max)"
            )

    def spend(self, count: int) -> None:
        self._bytes += count
        self.check_size(self._bytes)

    def check_size(self, size_bytes: int) -> None:
        self._stop.check()
        limit = self._rules.unpacked_bytes_max
        if size_bytes > limit:
            raise FetchFailed(
                f"its unpacked size exceeds the limit of {limit} bytes"
                " (the agent's --fetcher-unpacked-bytes-max)"
            )
        self.require_small(size_bytes <= self._archive_bytes + SMALL_GROWTH_BYTES_MAX)

    def check_header(self, size_bytes: int) -> None:
        if size_bytes > HEADER_BYTES_MAX:
            raise FetchFailed(f"one of its headers is larger than {HEADER_BYTES_MAX} bytes")
        self.require_small(size_bytes <= SMALL_HEADER_BYTES_MAX)


def unpack(
    source: int,
    kind: ArchiveKind,
    name: str,
    tree: SandboxTree,
    *,
    rules: FetchRules,
    stop: StopFlag,
    only_small: bool = False,
) -> None:
    """Unpack an archive into a sandbox.

    Args:
        source: The archive, open for reading. It stays open.
        name: The archive's name, from which the name of the file in a .gz is derived.
        only_small: Raise NotSmall instead of using much memory or time. Without this, the calling
            process must have limits of its own.

    Raises FetchFailed, OSError, Stopped, MemoryError.
    """
    budget = _Budget(rules, stop, archive_bytes=os.fstat(source).st_size, only_small=only_small)
    budget.check_kind(kind)
    try:
        with os.fdopen(os.dup(source), "rb") as file:
            file.seek(0)
            match kind:
                case ArchiveKind.GZ:
                    _write(tree, name[: -len(".gz")], 0o644, _read_chunks(file, kind), budget)
                case ArchiveKind.ZIP:
                    _unpack_zip(file, tree, budget)
                case ArchiveKind.TAR:
                    _unpack_tar(file, tree, budget)
                case _:
                    tar = _Decompressed(_read_chunks(file, kind), budget)
                    _unpack_tar(tar, tree, budget)
                    while tar.read(CHUNK_BYTES):
                        pass  # The checksum is at the end.
        budget.check_entries(tree)
    except FetchFailed, Stopped, NotSmall, MemoryError:
        raise
    except OSError as error:
        if error.errno is not None:
            raise
        raise FetchFailed(f"it cannot be unpacked as {kind}: {error}") from None
    except Exception as error:
        # Invalid archives make the standard library raise many undocumented exceptions.
        what = str(error)[:200] or type(error).__name__
        raise FetchFailed(f"it cannot be unpacked as {kind}: {what}") from None


class _Decompressed:
    """A decompressed stream as a file that seeks only forward, so that it needs no disk space."""

    def __init__(self, chunks: Iterator[bytes], budget: _Budget) -> None:
        self._chunks = chunks
        self._budget = budget
        self._chunk = io.BytesIO()
        self._position = 0

    def read(self, size: int) -> bytes:
        data = self._chunk.read(size)
        while len(data) < size and (chunk := next(self._chunks, None)) is not None:
            self._budget.check_size(self._position + len(data) + len(chunk))
            self._chunk = io.BytesIO(chunk)
            data += self._chunk.read(size - len(data))
        self._position += len(data)
        return data

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        if whence != os.SEEK_SET or offset < self._position:
            raise FetchFailed("one of its headers has an invalid offset")
        while self.read(min(CHUNK_BYTES, offset - self._position)):
            pass
        return self._position

    def seekable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._position


class _BoundedReads:
    """A file wrapper that limits how much a malicious header can make a reader load into memory."""

    def __init__(self, file: IO[bytes] | _Decompressed, budget: _Budget) -> None:
        self._file = file
        self._budget = budget
        self._header_bytes: int | None = 0
        self.last_read = b""

    def begin_header(self) -> None:
        """Count all further reads together, since a header can have any number of parts."""
        self._header_bytes = 0

    def end_header(self) -> None:
        self._header_bytes = None

    def read(self, size: int = -1) -> bytes:
        if size < 0:
            size = _ZIP_TRAILER_BYTES_MAX
        if self._header_bytes is not None:
            self._header_bytes += size
            self._budget.check_header(self._header_bytes)
        self.last_read = self._file.read(size)
        return self.last_read

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        if whence == os.SEEK_SET and offset < 0:
            raise FetchFailed("one of its headers has an invalid offset")
        return self._file.seek(offset, whence)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)


class _StrictTarInfo(tarfile.TarInfo):
    """Refuses headers that are too large or damaged, and corrects how others are read."""

    @classmethod
    def fromtarfile(cls, archive: tarfile.TarFile) -> Self:
        try:
            return super().fromtarfile(archive)
        except (tarfile.InvalidHeaderError, tarfile.TruncatedHeaderError) as error:  # type: ignore[attr-defined]
            # `TarFile` would take these errors for the end of the archive.
            raise tarfile.ReadError(f"{error} at byte {archive.offset}") from None

    def _proc_member(self, archive: tarfile.TarFile) -> Any:
        header = cast(_BoundedReads, archive.fileobj).last_read
        if header[_MAGIC_FIELD] == tarfile.GNU_MAGIC:
            # This format can have times where `TarInfo` expects the directory of a name.
            name, _, _ = header[_NAME_FIELD].partition(b"\0")
            self.name = os.fsdecode(name).rstrip("/")
        return super()._proc_member(archive)  # type: ignore[misc]

    def _proc_pax(self, archive: tarfile.TarFile) -> Any:
        if not 0 <= self.size <= EXTENDED_HEADER_BYTES_MAX:
            limit = EXTENDED_HEADER_BYTES_MAX
            raise FetchFailed(f"one of its headers is larger than {limit} bytes")
        if self.type == tarfile.XGLTYPE:
            # `TarFile` would copy it for every later member, and fail if there is none.
            return self._proc_builtin(archive)  # type: ignore[attr-defined]
        member = super()._proc_pax(archive)  # type: ignore[misc]
        # `TarInfo` prefers a later `path`, which is only for readers that know no sparse files.
        member.name = member.pax_headers.get("GNU.sparse.name", member.name)
        return member


def _unpack_tar(file: IO[bytes] | _Decompressed, tree: SandboxTree, budget: _Budget) -> None:
    bounded: Any = _BoundedReads(file, budget)
    directories: list[tuple[str, float]] = []
    directory_chars = 0
    with tarfile.open(fileobj=bounded, mode="r:", tarinfo=_StrictTarInfo) as archive:
        for member in _members(archive, bounded):
            budget.entry(tree)
            mtime_s = join_mtime(member.mtime, member.gname)
            if member.isreg():
                _refuse_special(member.name, member.mode)
                _write(
                    tree=tree,
                    path=member.name,
                    mode=member.mode,
                    chunks=_read_member(archive, member, file),
                    budget=budget,
                    mtime_s=mtime_s,
                )
            elif member.isdir() or member.type == _GNU_INCREMENTAL_DIRECTORY:
                tree.directory(member.name, member.mode)
                if tree.is_bundle:
                    directory_chars += len(member.name)
                    budget.require_small(directory_chars <= SMALL_HEADER_BYTES_MAX)
                    directories.append((member.name, mtime_s))
            elif member.issym():
                tree.symlink(member.name, member.linkname)
            elif member.islnk():
                tree.hard_link(member.name, member.linkname)
            elif member.type not in {tarfile.XGLTYPE, _GNU_LABEL}:
                raise FetchFailed(
                    f"{member.name[:200]!r} is a device, a pipe or another special file"
                )
        # Some programs omit the end marker. Only a compression format can show that none is lost.
        has_end_marker = file.tell() > archive.offset
        if not has_end_marker and not isinstance(file, _Decompressed):
            raise tarfile.ReadError("it has no end marker, and so may be truncated")
    for path, mtime_s in directories:  # Creating their files has changed these times.
        tree.set_directory_mtime(path, mtime_s)


def _read_member(
    archive: tarfile.TarFile, member: tarfile.TarInfo, source: IO[bytes] | _Decompressed
) -> Iterator[bytes]:
    """Yield the data of a regular file. The buffers of `tarfile` would copy it twice more."""
    if member.issparse():
        data = archive.extractfile(member)
        assert data is not None
        yield from _read_all(data)
        return
    offset = source.seek(member.offset_data)
    end = offset + member.size
    while offset < end:
        chunk = source.read(min(CHUNK_BYTES, end - offset))
        if not chunk:
            raise tarfile.ReadError("unexpected end of data")
        offset += len(chunk)
        yield chunk


def _read_all(data: IO[bytes]) -> Iterator[bytes]:
    while chunk := data.read(CHUNK_BYTES):
        yield chunk


def _members(archive: tarfile.TarFile, file: _BoundedReads) -> Iterator[tarfile.TarInfo]:
    while (member := archive.next()) is not None:
        if member.size < 0:
            raise FetchFailed("one of its headers has a negative size")
        file.end_header()
        yield member
        file.begin_header()
        # `TarFile` would keep all members in memory.
        archive.members = []  # type: ignore[attr-defined]


def _unpack_zip(file: IO[bytes], tree: SandboxTree, budget: _Budget) -> None:
    bounded: Any = _BoundedReads(file, budget)
    with zipfile.ZipFile(bounded) as archive:
        bounded.end_header()
        for entry in archive.infolist():
            budget.require_small(entry.compress_type in _SMALL_ZIP_METHODS)
            budget.entry(tree)
            mode = entry.external_attr >> 16
            kind = stat.S_IFMT(mode)
            if entry.is_dir():
                tree.directory(entry.filename)
            elif kind == stat.S_IFLNK:
                if entry.file_size > LINK_BYTES_MAX:
                    raise FetchFailed(
                        f"{entry.filename[:200]!r} is a symlink whose target is too long"
                    )
                with archive.open(entry) as data:
                    tree.symlink(entry.filename, os.fsdecode(data.read(LINK_BYTES_MAX)))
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
    finally:
        os.close(target)


def _refuse_special(name: str, mode: int) -> None:
    if mode & _SPECIAL_BITS:
        raise FetchFailed(f"{name[:200]!r} is a setuid or setgid file, which is not allowed")


XZ_MEMORY_BYTES_MAX: Final = 256 * MIB
"""An xz file determines how much memory its decompression needs; with xz -9 that is 65 MiB."""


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
