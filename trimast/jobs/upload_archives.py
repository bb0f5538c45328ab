"""Divides the files of a job into tar archives, of which an edit changes only one.

An archive is generated anew for each reader, so that it needs neither memory nor a temporary file.
See docs/decisions/0113-projects-travel-in-archives.md.
"""

import hashlib
import io
import os
import stat
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple
lazy import gzip
lazy import tarfile

from trimast.jobs.client_cache import locate_cache_entry
from trimast.model.jobs.archive_times import split_mtime
from trimast.model.units import MIB
from trimast.net.client.uploads import CHUNK_BYTES, ContentChanged, Upload

ARCHIVE_BYTES: Final = 4 * MIB
SINGLES_MAX: Final = 64
"""The number of large files that get an archive of their own."""
DEPTH_MAX: Final = 6
"""How often the other files are halved at most."""
REMEMBERED_BYTES_MIN: Final = MIB
REMEMBERED_MAX: Final = 2_000
SETTLED_NS: Final = 2_000_000_000
"""A younger file could change again without a new timestamp, on a file system with coarse ones."""
_BLOCK_BYTES: Final = 512
_HEADER_BYTES: Final = 3 * _BLOCK_BYTES
_FORMAT: Final = 2
"""It changes with the bytes of archives, so that no digest of other bytes is recalled."""
_END_OF_ARCHIVE: Final = bytes(2 * _BLOCK_BYTES)


class LocalFile(NamedTuple):
    """A file, directory or link, with its name in the sandbox and its path on this machine.

    Attributes:
        size: The bytes of a regular file; otherwise 0.
        link: The target of a link; otherwise "".
        stamp: The ctime in nanoseconds and the inode, which reveal an edit that keeps the mtime.
        content: The bytes to send instead of those at `path`, or b"".
    """

    name: str
    path: str
    mode: int
    size: int
    mtime_s: float
    link: str
    stamp: tuple[int, ...]
    content: bytes = b""

    @classmethod
    def from_stat(cls, name: str, path: str, info: os.stat_result) -> LocalFile:
        mode = info.st_mode
        size = info.st_size if stat.S_ISREG(mode) else 0
        link = os.readlink(path) if stat.S_ISLNK(mode) else ""
        stamp = info.st_ctime_ns, info.st_ino
        return cls(name, path, mode, size, info.st_mtime, link, stamp)

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.mode)

    def refreshed(self) -> LocalFile:
        """Return a regular file as it is now, and any other entry unchanged. Raises OSError."""
        if self.content or not stat.S_ISREG(self.mode):
            return self
        return LocalFile.from_stat(self.name, self.path, os.stat(self.path))


class Archive(NamedTuple):
    """An archive for the masters.

    Attributes:
        content_digest: It covers what Git keeps of files: neither times, nor directories, nor
            permissions other than the one to execute.
    """

    upload: Upload
    content_digest: str


def count_bytes(entries: Iterable[LocalFile]) -> int:
    return sum(entry.size for entry in entries)


def divide(entries: Iterable[LocalFile]) -> list[list[LocalFile]]:
    """Return the entries of each archive, in the order in which agents must unpack them."""
    ordered = sorted(entries)
    large = [entry for entry in ordered if entry.size > ARCHIVE_BYTES]
    large.sort(key=lambda entry: -entry.size)
    singles = {entry.name: [entry] for entry in large[:SINGLES_MAX]}
    directories = {entry.name: entry for entry in ordered if entry.is_directory}
    placed = singles.keys() | directories.keys()
    rest = [entry for entry in ordered if entry.name not in placed]
    hashes = {entry.name: hashlib.sha256(os.fsencode(entry.name)).digest()[0] for entry in rest}
    shared = _halve(rest, hashes, depth=0)
    # Directories come last, because creating their files changes their times.
    shared[-1] += directories.values()
    return [archive for archive in (*singles.values(), *shared) if archive]


def _halve(
    entries: list[LocalFile], hashes: Mapping[str, int], depth: int
) -> list[list[LocalFile]]:
    """Split by the hashes of the names, so that a new file does not shift all others."""
    if depth == DEPTH_MAX or count_bytes(entries) + len(entries) * _HEADER_BYTES <= ARCHIVE_BYTES:
        return [entries]
    halves: list[list[LocalFile]] = [[], []]
    for entry in entries:
        bits = hashes[entry.name]
        halves[(bits >> depth) & 1].append(entry)
    return [archive for half in halves for archive in _halve(half, hashes, depth + 1)]


def prepare_archive(
    entries: Sequence[LocalFile], on_read: Callable[[int], None], *, may_recall: bool
) -> Archive:
    """Find the digests and the size of an archive. Raises OSError, ContentChanged.

    Args:
        on_read: Receives the size of each part that is done.
        may_recall: Use the result of an earlier call, if no file has changed since.
    """
    if may_recall and (archive := _recall(entries)):
        on_read(archive.upload.size)
        return archive
    current: list[LocalFile] = []
    headers: list[bytes] = []

    def refresh() -> Iterator[tuple[LocalFile, bytes]]:
        # A file that was rewritten since the walk must not be cut off at its former size.
        for entry in map(LocalFile.refreshed, entries):
            current.append(entry)
            headers.append(_encode_header(entry))
            yield entry, headers[-1]

    settled_ns = time.time_ns() - SETTLED_NS
    digest = hashlib.sha256()
    content = hashlib.sha256()
    size = 0
    for chunk in _generate_chunks(refresh(), content.update):
        digest.update(chunk)
        size += len(chunk)
        on_read(len(chunk))
    upload = Upload(digest.hexdigest(), size, partial(_read_again, current, headers))
    archive = Archive(upload, content.hexdigest())
    is_settled = all(entry.stamp[0] < settled_ns for entry in current if entry.size)
    if is_settled and size >= REMEMBERED_BYTES_MIN:
        with suppress(OSError):  # The cache only saves time.
            _remember(current, archive)
    return archive


def _read_again(entries: Sequence[LocalFile], headers: Sequence[bytes] | None) -> Iterator[bytes]:
    """Yield an archive, with the headers of its entries if known. Raises ContentChanged."""
    try:
        members = zip(entries, headers or map(_encode_header, entries), strict=True)
        yield from _generate_chunks(members)
    except OSError as error:
        raise ContentChanged from error


def _generate_chunks(
    members: Iterable[tuple[LocalFile, bytes]],
    on_content: Callable[[bytes], None] = lambda _data: None,
) -> Iterator[bytes]:
    """Yield the archive of entries with their headers, in chunks that are worth a write each."""
    parts: list[bytes] = []
    size = 0
    for entry, header in members:
        parts.append(header)
        on_content(_describe_content(entry))
        for data in _read_file(entry):
            on_content(data)
            parts.append(data)
            size += len(data)
            if size >= CHUNK_BYTES:
                yield b"".join(parts)
                parts.clear()
                size = 0
        parts.append(bytes(-entry.size % _BLOCK_BYTES))
    yield b"".join([*parts, _END_OF_ARCHIVE])


def _describe_content(entry: LocalFile) -> bytes:
    """Return what precedes the bytes of an entry in a `content_digest`."""
    if entry.is_directory:
        return b""
    return os.fsencode(f"{entry.name}\0{entry.link}\0{entry.mode & stat.S_IXUSR} {entry.size}\0")


def _read_file(entry: LocalFile) -> Iterator[bytes]:
    """Yield as many bytes as the entry has, so that a growing log is the same for all readers."""
    if entry.content or not entry.size:
        yield entry.content
        return
    left = entry.size
    with io.FileIO(entry.path) as file:
        while left:
            data = file.read(min(left, CHUNK_BYTES))
            if not data:
                raise ContentChanged
            left -= len(data)
            yield data


def _encode_header(entry: LocalFile) -> bytes:
    header = _header_of(entry)
    header.mtime, header.gname = split_mtime(entry.mtime_s)
    return header.tobuf(tarfile.GNU_FORMAT)


def _header_of(entry: LocalFile) -> tarfile.TarInfo:
    header = tarfile.TarInfo(entry.name)
    header.mode = entry.mode & 0o777
    header.mtime = entry.mtime_s
    header.size = entry.size
    if entry.is_directory:
        header.type = tarfile.DIRTYPE
    elif entry.link:
        header.type = tarfile.SYMTYPE
        header.linkname = entry.link
    return header


def compress(entries: Iterable[LocalFile]) -> tuple[bytes, str]:
    """Return one compressed archive of a few files, and its `content_digest`.

    Raises OSError, ContentChanged.
    """
    archive = io.BytesIO()
    content = hashlib.sha256()
    with (
        gzip.GzipFile(fileobj=archive, mode="wb", compresslevel=1, mtime=0) as packed,
        tarfile.open(fileobj=packed, mode="w") as tar,
    ):
        for entry in map(LocalFile.refreshed, entries):
            data = b"".join(_read_file(entry))
            tar.addfile(_header_of(entry), io.BytesIO(data))
            content.update(_describe_content(entry) + data)
    return archive.getvalue(), content.hexdigest()


def _locate_note(entries: Sequence[LocalFile]) -> Path:
    """Return the path of the link whose target has the digests and the size of this archive."""
    return locate_cache_entry("archives", ascii([_FORMAT, *map(tuple, entries)]))


def _recall(entries: Sequence[LocalFile]) -> Archive | None:
    try:
        sha256, size, content_digest = os.readlink(_locate_note(entries)).split()
        return Archive(
            Upload(sha256, int(size), partial(_read_again, entries, headers=None)), content_digest
        )
    except OSError, ValueError:
        return None


def _remember(entries: Sequence[LocalFile], archive: Archive) -> None:
    note = _locate_note(entries)
    note.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    note.unlink(missing_ok=True)
    # Unlike a file, a link is never partial.
    note.symlink_to(f"{archive.upload.sha256} {archive.upload.size} {archive.content_digest}")
    if len(os.listdir(note.parent)) > REMEMBERED_MAX:
        notes = sorted(note.parent.iterdir(), key=lambda path: path.lstat().st_mtime)
        for oldest in notes[: REMEMBERED_MAX // 2]:
            oldest.unlink()
