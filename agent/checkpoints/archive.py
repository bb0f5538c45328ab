"""The archive in which a checkpoint is kept, sent and stored. All calls block.

An archive is a sequence of entries, in which a directory follows its contents. Each entry has the
length of its header in two bytes, the header in MessagePack, and the contents of a regular file.
Unlike tar, this can be parsed in bounded memory before it is verified, and so while it arrives.

The first entries are what the attempt has deleted and changed. The other members of a gang read
only that part. The last entries are the results outside the directory; see `carried.py`.
"""

import errno
import hashlib
import os
import posixpath
import shutil
import stat
import tempfile
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final
from zlib import crc32

from msgspec import DecodeError, Struct, field, msgpack

from trimast.agent.checkpoints.carried import CARRIED_MAX, STAGING, Carrier, InputChecksums
from trimast.agent.checkpoints.listing import ENTRIES_MAX, FileStatus, Listing, list_directory
from trimast.agent.core.tasks.task import FullDisk
from trimast.agent.packs.segments import SegmentWriter
from trimast.agent.sandbox.contents import Sidecar, write_sidecar
from trimast.agent.sandbox.fetcher.sandbox_tree import Owner, SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed, Unavailable
from trimast.agent.sandbox.fetcher.transfer import CHUNK_BYTES, StopFlag
from trimast.model.jobs.checkpoints import CheckpointSource
from trimast.process.durable_files import DISK_FULL_ERRNOS, write_all
from trimast.process.tree_walk import TreeTooLarge

OBJECT_NAME: Final = "archive.v1"
"""The name of the archive in a result store, below the prefix of its checkpoint."""
_FILES_PER_SEGMENT: Final = 256
_WRITE_S: Final = 1.0
"""The assumed duration of a write. Linux stamps a file with the time at which a write begins."""
_LENGTH_BYTES: Final = 2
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


class _AnyHeader(_Header, frozen=True, array_like=True):
    """The description of an entry that may be outside the checkpoint directory.

    Attributes:
        is_carried: Whether it is. Its path is then relative to the sandbox.
        input_checksum: That of the input which the attempt had at this path, or None.
    """

    is_carried: bool = False
    input_checksum: int | None = None


_Stamps = dict[bytes, tuple[int, int, int, int]]
"""The type, the size and the modification time of each path, which tell whether it has changed."""


class Baseline(Struct, frozen=True, array_like=True):
    """The checkpoint directory at the start of a task. See `TakenCheckpoint.had_conflicts`."""

    stamps: _Stamps
    had_conflicts: bool = False
    inputs: InputChecksums = field(default_factory=dict)


def record_baseline(
    sandbox: Path, directory: str, inputs: InputChecksums, *, had_conflicts: bool
) -> None:
    """Remember the directory with which a task starts. Raises OSError."""
    baseline = Baseline(list_stamps(list_directory(sandbox, directory)), had_conflicts, inputs)
    write_sidecar(sandbox, Sidecar.CHECKPOINT, msgpack.encode(baseline))


def list_stamps(listing: Listing) -> _Stamps:
    stamps: _Stamps = {}
    for path, entry in listing.entries.items():
        stamp = (stat.S_IFDIR, 0, 0, 0)
        if not stat.S_ISDIR(entry.mode):
            stamp = (stat.S_IFMT(entry.mode), entry.size_bytes, *divmod(entry.mtime_ns, 10**9))
        stamps[os.fsencode(path)] = stamp
    return stamps


def check_size(listing: Listing, bytes_max: int | None) -> None:
    """Raise OSError if a directory exceeds the disk limit of its task, or the whole disk."""
    if bytes_max is None:
        bytes_max = shutil.disk_usage(listing.sandbox).total  # A sparse file can have any size.
    files = (entry for entry in listing.entries.values() if entry.has_contents)
    if sum(entry.size_bytes for entry in files) > bytes_max:
        raise TreeTooLarge(f"it exceeds the task's disk limit of {bytes_max} bytes")


def check_unchanged(listing: Listing, full_disk: FullDisk | None) -> None:
    """Raise OSError if a file was changed on a full disk. It would supersede a complete one."""
    if full_disk is None:
        return
    for entry in listing.entries.values():
        if full_disk.since_s - _WRITE_S <= entry.mtime_ns / 10**9 <= full_disk.until_s:
            raise OSError(errno.ENOSPC, "the agent's disk was full")


def pack(
    listing: Listing,
    baseline: Baseline,
    archive: SegmentWriter,
    add_contents: Callable[[str], None],
) -> int:
    """Add a directory to an archive. Raises OSError.

    Args:
        add_contents: Appends the regular file with this path to the archive.

    Returns:
        The size of the first part, which has the changes since `baseline`.
    """
    stamps = list_stamps(listing)
    for path, (kind, *_) in baseline.stamps.items():
        if path not in stamps or stamps[path][0] != kind:
            _add_header(_Header(b"", stat.S_IFDIR | 0o755, (0, 0), deleted=path), archive)
    changed = {path for path, stamp in stamps.items() if baseline.stamps.get(path) != stamp}

    def add_entries(paths: Container[bytes]) -> None:
        for name, entry in listing.entries.items():
            path = os.fsencode(name)
            if path not in paths:
                continue
            size_bytes = entry.size_bytes if entry.has_contents else 0
            mtime = divmod(entry.mtime_ns, 10**9)
            _add_header(_Header(path, entry.mode, mtime, size_bytes, entry.link), archive)
            if size_bytes:
                add_contents(name)
            # The cuts depend only on paths, so a change leaves the other segments as they are.
            if crc32(path) % _FILES_PER_SEGMENT == 0:
                archive.end_segment()
        archive.end_segment()

    add_entries(changed)
    changes_bytes = archive.size_bytes
    add_entries(stamps.keys() - changed)
    return changes_bytes


def pack_carried(carrier: Carrier, baseline: Baseline, archive: SegmentWriter) -> None:
    """Add the results outside the directory to an archive. Raises OSError."""

    def add_header(name: str, entry: FileStatus) -> None:
        path = os.fsencode(name)
        if crc32(path) % _FILES_PER_SEGMENT == 0:
            archive.end_segment()
        header = _AnyHeader(
            path,
            entry.mode,
            divmod(entry.mtime_ns, 10**9),
            size_bytes=entry.size_bytes if entry.has_contents else 0,
            link=entry.link,
            is_carried=True,
            input_checksum=baseline.inputs.get(path),
        )
        _add_header(header, archive)

    carrier.pack(archive, add_header)
    archive.end_segment()


def _add_header(header: _Header, archive: SegmentWriter) -> None:
    encoded = msgpack.encode(header)
    archive.write(len(encoded).to_bytes(_LENGTH_BYTES) + encoded)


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
        replaced_inputs: The input that the results in `STAGING` had replaced.
    """

    def __init__(self, sandbox: Path, owner: Owner | None, directory: str) -> None:
        self.conflicts: set[str] = set()
        self.replaced_inputs = InputChecksums()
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
        self.replaced_inputs.clear()
        try:
            self._changes = self._apply(ChunkReader(chunks), changes_bytes)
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
            reader = ChunkReader(iter(partial(verified.read, CHUNK_BYTES), b""))
            changes = self._apply(reader, size_bytes)
        for path, change in changes.items():
            if self._changes.setdefault(path, change) != change:
                self.conflicts.add(path)

    def _apply(self, reader: ChunkReader, changes_bytes: int) -> dict[str, bytes]:
        """Apply the entries whose paths nobody else has changed, and return the changes."""
        changes: dict[str, bytes] = {}
        with closing(SandboxTree(self._sandbox, self._owner)) as tree:
            try:
                for _ in range(2 * ENTRIES_MAX + CARRIED_MAX + 1):  # As many may have been deleted.
                    if reader.is_at_end():
                        return changes
                    is_change = reader.position < changes_bytes
                    length = int.from_bytes(b"".join(reader.read(_LENGTH_BYTES)))
                    header = msgpack.decode(b"".join(reader.read(length)), type=_AnyHeader)
                    path = f"{self._directory}/{os.fsdecode(header.deleted or header.path)}"
                    contents = reader.read(header.size_bytes)
                    if header.is_carried:
                        self._stage(header, contents, tree)
                    elif is_change:
                        changes[path] = self._apply_change(header, contents, tree, path)
                    elif not header.deleted:
                        _create(header, contents, tree, path)
            except DecodeError, ValueError, OverflowError, RecursionError:
                raise CheckpointLost(_DAMAGED) from None
        raise CheckpointLost(_DAMAGED)

    def _stage(self, header: _AnyHeader, contents: Iterator[memoryview], tree: SandboxTree) -> None:
        _create(header, contents, tree, f"{STAGING}/{os.fsdecode(header.path)}")
        if header.input_checksum is not None:
            self.replaced_inputs[header.path] = header.input_checksum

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


class ChunkReader:
    """Cuts a stream into parts of given sizes."""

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
