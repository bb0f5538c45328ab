"""The archive in which a checkpoint is kept, sent and stored. All calls block.

An archive is a sequence of entries, in which a directory follows its contents. Each entry has the
length of its header in two bytes, the header in MessagePack, and the contents of a regular file.
Unlike tar, this can be parsed in bounded memory before it is verified, and so while it arrives.
"""

import errno
import hashlib
import os
import posixpath
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from msgspec import DecodeError, Struct, msgpack

from trimast.agent.checkpoints.segments import SegmentWriter
from trimast.agent.core.tasks.task import FullDisk
from trimast.agent.sandbox.contents import walk_toward
from trimast.agent.sandbox.fetcher.sandbox_tree import DEPTH_MAX, SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed
from trimast.agent.sandbox.fetcher.transfer import StopFlag
from trimast.model.jobs.checkpoints import CheckpointSource
from trimast.model.jobs.sandbox_paths import is_within
from trimast.process.durable_files import DISK_FULL_ERRNOS, write_all
from trimast.process.tree_walk import TreeEntry, TreeTooLarge
from trimast.process.user_paths import are_hard_links_protected, check_hard_link, open_beneath

OBJECT_NAME: Final = "archive.v1"
"""The name of the archive in a result store, below the prefix of its checkpoint."""
ENTRIES_MAX: Final = 100_000
PATH_BYTES_MAX: Final = 4000
_WRITE_S: Final = 1.0
"""The assumed duration of a write. Linux stamps a file with the time at which a write begins."""
_LENGTH_BYTES: Final = 2
_KEPT_TYPES: Final = (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK)
_DAMAGED: Final = "it does not match its checksum"


class CheckpointLost(FetchFailed):
    """A checkpoint is missing or damaged, so that waiting would not help."""


class _Header(Struct, frozen=True, array_like=True):
    """The description of an entry. Paths are bytes, because they need not be UTF-8.

    Attributes:
        path: Relative to the checkpoint directory.
        mode: The type and the permissions, as in `st_mode`.
        mtime: Seconds and nanoseconds. One integer of MessagePack cannot hold every file time.
    """

    path: bytes
    mode: int
    mtime: tuple[int, int]
    size_bytes: int = 0
    link: bytes = b""


def pack(
    sandbox: Path, directory: str, archive: SegmentWriter, stop: StopFlag, *, bytes_max: int
) -> None:
    """Add a directory of a sandbox to an archive. A missing directory counts as empty.

    Raises:
        OSError: A file cannot be read, or the directory exceeds a limit.
        Stopped: The caller was cancelled.
    """
    owner_uid = sandbox.lstat().st_uid
    total_bytes = 0
    for count, entry in enumerate(_walk(sandbox, directory), 1):
        stop.check()
        header = _describe(entry, sandbox, directory)
        total_bytes += header.size_bytes
        if total_bytes > bytes_max:
            raise TreeTooLarge(f"it exceeds the task's disk limit of {bytes_max} bytes")
        if count > ENTRIES_MAX:
            raise TreeTooLarge(f"it has more than {ENTRIES_MAX:,} files; put them into an archive")
        encoded = msgpack.encode(header)
        archive.write(len(encoded).to_bytes(_LENGTH_BYTES) + encoded)
        if header.size_bytes:
            _add_contents(entry, archive, owner_uid)


def check_unchanged(sandbox: Path, directory: str, full_disk: FullDisk) -> None:
    """Raise OSError if a file was changed on a full disk. It would supersede a complete one."""
    for entry in _walk(sandbox, directory):
        if full_disk.since_s - _WRITE_S <= entry.info.st_mtime <= full_disk.until_s:
            raise OSError(errno.ENOSPC, "the agent's disk was full")


def _walk(sandbox: Path, directory: str) -> Iterator[TreeEntry]:
    for entry in walk_toward(sandbox, directory):
        if is_within(directory, entry.path):
            if not entry.is_directory:
                raise OSError(errno.ENOTDIR, f"{entry.path} must be a directory, and not a link")
        elif stat.S_IFMT(entry.info.st_mode) in _KEPT_TYPES:
            yield entry


def _describe(entry: TreeEntry, sandbox: Path, directory: str) -> _Header:
    # Otherwise a checkpoint that cannot be restored would replace one that can.
    if entry.path.count("/") >= DEPTH_MAX or len(os.fsencode(entry.path)) > PATH_BYTES_MAX:
        raise TreeTooLarge(f"a path has more than {DEPTH_MAX} parts or {PATH_BYTES_MAX} bytes")
    info = entry.info
    return _Header(
        path=os.fsencode(entry.path.removeprefix(f"{directory}/")),
        mode=info.st_mode,
        mtime=divmod(info.st_mtime_ns, 10**9),
        size_bytes=info.st_size if stat.S_ISREG(info.st_mode) else 0,
        link=_read_link(entry, sandbox) if stat.S_ISLNK(info.st_mode) else b"",
    )


def _read_link(entry: TreeEntry, sandbox: Path) -> bytes:
    """Return the target of a symlink in a form that also works in the next sandbox."""
    target = os.readlink(entry.name, dir_fd=entry.parent)
    for root in (sandbox, sandbox.resolve()):
        if is_within(target, str(root)):
            return os.fsencode(posixpath.relpath(target, (root / entry.path).parent))
    return os.fsencode(target)


def _add_contents(entry: TreeEntry, archive: SegmentWriter, owner_uid: int) -> None:
    file = open_beneath(entry.parent, entry.name, os.O_RDONLY)
    try:
        info = os.fstat(file)
        if not stat.S_ISREG(info.st_mode) or info.st_size != entry.info.st_size:
            raise OSError("another process is still changing it")
        if not are_hard_links_protected():
            check_hard_link(info, owner_uid)
        archive.add_file(file, info)
    finally:
        os.close(file)


def verify(chunks: Iterable[bytes], source: CheckpointSource, stop: StopFlag) -> Iterator[bytes]:
    """Yield the chunks of an archive, and raise CheckpointLost after them if they are wrong."""
    digest = hashlib.sha256()
    size_bytes = 0
    for chunk in chunks:
        stop.check()
        size_bytes += len(chunk)
        if size_bytes > source.size_bytes:
            raise CheckpointLost(_DAMAGED)
        digest.update(chunk)
        yield chunk
    if digest.digest() != source.digest:
        raise CheckpointLost(_DAMAGED)


def unpack(chunks: Iterator[bytes], tree: SandboxTree, directory: str) -> None:
    """Fill an empty directory from the chunks of `verify`. Raises FetchFailed, OSError, Stopped."""
    reader = _ChunkReader(chunks)
    try:
        for _ in range(ENTRIES_MAX):
            if reader.is_at_end():
                return
            length = int.from_bytes(b"".join(reader.read(_LENGTH_BYTES)))
            header = msgpack.decode(b"".join(reader.read(length)), type=_Header)
            _create(header, reader, tree, f"{directory}/{os.fsdecode(header.path)}")
    except (DecodeError, ValueError, OverflowError, RecursionError):
        raise CheckpointLost(_DAMAGED) from None
    except (FetchFailed, OSError) as error:
        is_disk_full = isinstance(error, OSError) and error.errno in DISK_FULL_ERRNOS
        if not is_disk_full:
            for _chunk in chunks:
                pass  # The cause may be a damaged path, which only the digest can show.
        raise
    if not reader.is_at_end():
        raise CheckpointLost(_DAMAGED)


def _create(header: _Header, reader: "_ChunkReader", tree: SandboxTree, path: str) -> None:
    if stat.S_ISLNK(header.mode):
        tree.symlink(path, os.fsdecode(header.link), may_escape=True)
        return
    if stat.S_ISDIR(header.mode):
        file = tree.open_or_create_directory(path)
        mode = header.mode | stat.S_IRWXU  # An unprivileged agent could not delete its files.
    else:
        file = tree.file(path)
        mode = header.mode
    try:
        for chunk in reader.read(header.size_bytes):
            write_all(file, chunk)
        tree.set_task_mode(file, mode)
        seconds, nanoseconds = header.mtime
        mtime_ns = seconds * 10**9 + nanoseconds
        os.utime(file, ns=(mtime_ns, mtime_ns))
    finally:
        os.close(file)


class _ChunkReader:
    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = filter(None, chunks)
        self._rest = memoryview(b"")

    def is_at_end(self) -> bool:
        if not self._rest:
            self._rest = memoryview(next(self._chunks, b""))
        return not self._rest

    def read(self, left_bytes: int) -> Iterator[memoryview]:
        """Yield exactly this many bytes. Raises CheckpointLost."""
        while left_bytes > 0:
            if self.is_at_end():
                raise CheckpointLost(_DAMAGED)
            part = self._rest[:left_bytes]
            self._rest = self._rest[left_bytes:]
            left_bytes -= len(part)
            yield part
