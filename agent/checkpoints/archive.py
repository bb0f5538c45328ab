"""The archive in which a checkpoint is kept, sent and stored. All calls block.

An archive is a sequence of entries, in which a directory follows its contents. Each entry has the
length of its header in two bytes, the header in MessagePack, and the contents of a regular file.
Unlike tar, this can be parsed in bounded memory before it is verified, and so while it arrives.

The first entries are what the attempt has deleted and changed. The other members of a gang read
only that part.
"""

import errno
import hashlib
import os
import posixpath
import stat
import tempfile
from collections.abc import Container, Iterable, Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

from msgspec import DecodeError, Struct, msgpack

from trimast.agent.checkpoints.segments import SegmentWriter
from trimast.agent.core.tasks.task import FullDisk
from trimast.agent.sandbox.contents import Note, walk_toward, write_note
from trimast.agent.sandbox.fetcher.sandbox_tree import DEPTH_MAX, Owner, SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed, Unavailable
from trimast.agent.sandbox.fetcher.transfer import CHUNK_BYTES, StopFlag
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
        deleted: A path that the attempt has deleted. The other fields of such an entry describe
            the checkpoint directory itself.
    """

    path: bytes
    mode: int
    mtime: tuple[int, int]
    size_bytes: int = 0
    link: bytes = b""
    deleted: bytes = b""


_Stamps = dict[bytes, tuple[int, int, int, int]]
"""The type, the size and the modification time of each path, which tell whether it has changed."""


class Baseline(Struct, frozen=True, array_like=True):
    """The checkpoint directory at the start of a task. See `TakenCheckpoint.had_conflicts`."""

    stamps: _Stamps
    had_conflicts: bool = False


def record_baseline(sandbox: Path, directory: str, *, had_conflicts: bool) -> None:
    """Remember the directory with which a task starts. Raises OSError."""
    baseline = Baseline(_list_stamps(sandbox, directory), had_conflicts)
    write_note(sandbox, Note.CHECKPOINT, msgpack.encode(baseline))


def _list_stamps(sandbox: Path, directory: str) -> _Stamps:
    stamps: _Stamps = {}
    for entry in _walk(sandbox, directory):
        if len(stamps) >= ENTRIES_MAX:
            raise TreeTooLarge(f"it has more than {ENTRIES_MAX:,} files; put them into an archive")
        info = entry.info
        stamp = (stat.S_IFDIR, 0, 0, 0)
        if not entry.is_directory:
            stamp = (stat.S_IFMT(info.st_mode), info.st_size, *divmod(info.st_mtime_ns, 10**9))
        stamps[_relative_path(entry, directory)] = stamp
    return stamps


def _relative_path(entry: TreeEntry, directory: str) -> bytes:
    return os.fsencode(entry.path.removeprefix(f"{directory}/"))


def pack(
    sandbox: Path,
    directory: str,
    baseline: Baseline,
    archive: SegmentWriter,
    stop: StopFlag,
    *,
    bytes_max: int,
) -> int:
    """Add a directory of a sandbox to an archive. A missing directory counts as empty.

    Returns:
        The size of the first part, which has the changes since `baseline`.

    Raises:
        OSError: A file cannot be read, or the directory exceeds a limit.
        Stopped: The caller was cancelled.
    """
    owner_uid = sandbox.lstat().st_uid
    stamps = _list_stamps(sandbox, directory)
    if sum(size for kind, size, _, _ in stamps.values() if kind == stat.S_IFREG) > bytes_max:
        raise TreeTooLarge(f"it exceeds the task's disk limit of {bytes_max} bytes")
    for path, (kind, *_) in baseline.stamps.items():
        if path not in stamps or stamps[path][0] != kind:
            _add_header(_Header(b"", stat.S_IFDIR | 0o755, (0, 0), deleted=path), archive)
    changed = {path for path, stamp in stamps.items() if baseline.stamps.get(path) != stamp}

    def add_entries(paths: Container[bytes]) -> None:
        for entry in _walk(sandbox, directory):
            stop.check()
            header = _describe(entry, sandbox, directory)
            if header.path in paths:
                if header.size_bytes > stamps[header.path][1]:
                    raise OSError("another process is still changing it")
                _add_header(header, archive)
                if header.size_bytes:
                    _add_contents(entry, archive, owner_uid)

    add_entries(changed)
    changes_bytes = archive.size_bytes
    add_entries(stamps.keys() - changed)
    return changes_bytes


def _add_header(header: _Header, archive: SegmentWriter) -> None:
    encoded = msgpack.encode(header)
    archive.write(len(encoded).to_bytes(_LENGTH_BYTES) + encoded)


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
        path=_relative_path(entry, directory),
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


def read_changes(chunks: Iterable[bytes], size_bytes: int) -> Iterator[bytes]:
    """Yield only the first part of an archive."""
    for chunk in chunks:
        yield chunk[:size_bytes]
        size_bytes -= len(chunk)
        if size_bytes <= 0:
            return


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


class Unpacker:
    """Fills an empty directory. The methods raise FetchFailed, OSError and Stopped.

    Attributes:
        conflicts: The paths that members of a gang have changed in different ways. The first
            change wins, and the instance's own comes first.
    """

    def __init__(self, sandbox: Path, owner: Owner | None, directory: str) -> None:
        self.conflicts: set[str] = set()
        self._sandbox = sandbox
        self._owner = owner
        self._directory = directory
        self._changes: dict[str, bytes] = {}
        """A digest of the change that has won at each path; empty for a deletion."""

    def unpack(self, chunks: Iterator[bytes], changes_bytes: int) -> None:
        """Create the instance's own checkpoint from the chunks of `verify`.

        Args:
            changes_bytes: The size of its changes, or 0 if no others are merged afterwards.
        """
        self._changes = {}
        try:
            self._changes = self._apply(_ChunkReader(chunks), changes_bytes)
        except (FetchFailed, OSError) as error:
            is_disk_full = isinstance(error, OSError) and error.errno in DISK_FULL_ERRNOS
            if not is_disk_full and not isinstance(error, CheckpointLost):
                for _chunk in chunks:
                    pass  # The cause may be a damaged path, which only the digest can show.
            raise

    def merge(self, chunks: Iterator[bytes]) -> None:
        """Apply the changes of another member from the chunks of `verify`."""
        # A damaged copy must change nothing, because the next copy could not undo that.
        with tempfile.TemporaryFile(dir=self._sandbox) as verified:
            verified.writelines(chunks)
            size_bytes = verified.tell()
            verified.seek(0)
            reader = _ChunkReader(iter(partial(verified.read, CHUNK_BYTES), b""))
            changes = self._apply(reader, size_bytes)
        for path, change in changes.items():
            if self._changes.setdefault(path, change) != change:
                self.conflicts.add(path)

    def _apply(self, reader: _ChunkReader, changes_bytes: int) -> dict[str, bytes]:
        """Apply the entries whose paths nobody else has changed, and return the changes."""
        changes: dict[str, bytes] = {}
        with closing(SandboxTree(self._sandbox, self._owner)) as tree:
            try:
                for _ in range(2 * ENTRIES_MAX + 1):  # As many may have been deleted.
                    if reader.is_at_end():
                        return changes
                    is_change = reader.position < changes_bytes
                    length = int.from_bytes(b"".join(reader.read(_LENGTH_BYTES)))
                    header = msgpack.decode(b"".join(reader.read(length)), type=_Header)
                    path = f"{self._directory}/{os.fsdecode(header.deleted or header.path)}"
                    contents = reader.read(header.size_bytes)
                    if is_change:
                        changes[path] = self._apply_change(header, contents, tree, path)
                    elif not header.deleted:
                        _create(header, contents, tree, path)
            except DecodeError, ValueError, OverflowError, RecursionError:
                raise CheckpointLost(_DAMAGED) from None
        raise CheckpointLost(_DAMAGED)

    def _apply_change(
        self, header: _Header, contents: Iterator[memoryview], tree: SandboxTree, path: str
    ) -> bytes:
        """Apply an entry unless another member's change is in the way, and return its digest."""
        if header.deleted:
            if path not in self._changes:
                _delete(tree, path)
            return b""
        digest = hashlib.sha256(msgpack.encode((stat.S_IFMT(header.mode), header.link)))

        def hash_contents() -> Iterator[memoryview]:
            for chunk in contents:
                digest.update(chunk)
                yield chunk

        chunks = hash_contents()
        if path not in self._changes:
            try:
                _create(header, chunks, tree, path)
            except FetchFailed as error:
                if isinstance(error, CheckpointLost | Unavailable):
                    raise
                self.conflicts.add(path)  # One member has a file where another has a directory.
        for _chunk in chunks:
            pass
        return digest.digest()


def _delete(tree: SandboxTree, path: str) -> None:
    """Delete a file, or a directory unless another member has put something into it."""
    parent_path, name = posixpath.split(path)
    with suppress(OSError):
        parent = tree.read(parent_path)
        try:
            os.unlink(name, dir_fd=parent)
        except IsADirectoryError:
            os.rmdir(name, dir_fd=parent)
        finally:
            os.close(parent)


def _create(header: _Header, contents: Iterator[memoryview], tree: SandboxTree, path: str) -> None:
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
        for chunk in contents:
            write_all(file, chunk)
        tree.set_task_mode(file, mode)
        seconds, nanoseconds = header.mtime
        mtime_ns = seconds * 10**9 + nanoseconds
        os.utime(file, ns=(mtime_ns, mtime_ns))
    finally:
        os.close(file)


class _ChunkReader:
    def __init__(self, chunks: Iterator[bytes]) -> None:
        self.position = 0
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
            self.position += len(part)
            yield part
