"""The results outside the checkpoint directory, which follow an instance to its next attempt.

They are the last part of an archive. They are listed after the moment of the checkpoint, so they
have all that the program wrote before it saved. All calls block, and raise OSError.
"""

import os
import posixpath
import stat
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Final
from zlib import crc32

from msgspec import msgpack

from trimast.agent.checkpoints.listing import FileStatus, describe_entry, name_segment
from trimast.agent.packs.segments import (
    COPIED_BYTES_MAX,
    NAME_BYTES,
    Segment,
    SegmentWriter,
    StillChanging,
    read_prefix,
)
from trimast.agent.sandbox.contents import Sidecar, delete_directory, write_sidecar
from trimast.agent.sandbox.fetcher.sandbox_tree import Owner, SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed
from trimast.agent.sandbox.fetcher.transfer import StopFlag, try_clone
from trimast.agent.sandbox.output_files import walk_results
from trimast.model.jobs.sandbox_paths import is_within
from trimast.output.protocol import STREAMS
from trimast.process.tree_walk import TreeEntry, TreeTooLarge, walk_tree
from trimast.process.user_paths import (
    are_hard_links_protected,
    check_hard_link,
    open_below_root,
    open_beneath,
)

STAGING: Final = ".trimast-carried"
"""The directory in a sandbox where they wait until their archive is verified."""
CARRIED_MAX: Final = 1_000_000
RECENT_NS: Final = 3 * 10**9
"""A file that has changed this shortly before its copy is read again after all others."""
_GONE: Final = (FileNotFoundError, NotADirectoryError)

InputChecksums = dict[bytes, int]
"""The CRC-32 of each file of an attempt's input, which tells whether a retry has changed it."""
AddHeader = Callable[[str, FileStatus], None]


class ResultsChanging(StillChanging):
    """A result was rewritten in place while it was copied."""


def compute_input_checksums(sandbox: Path, directory: str) -> InputChecksums:
    """Read all that is in a sandbox before its checkpoint is restored."""
    checksums = InputChecksums()
    for entry in walk_tree(sandbox, enters=lambda path: path != directory):
        checksum = 0
        if stat.S_ISLNK(entry.info.st_mode):
            checksum = crc32(os.fsencode(os.readlink(entry.name, dir_fd=entry.parent)))
        elif stat.S_ISREG(entry.info.st_mode) and entry.info.st_size:
            file = open_beneath(entry.parent, entry.name, os.O_RDONLY)
            try:
                checksum = _compute_checksum(file, entry.info.st_size)
            finally:
                os.close(file)
        if not entry.is_directory and entry.path not in STREAMS:
            checksums[os.fsencode(entry.path)] = checksum
    return checksums


def place_carried(
    sandbox: Path, owner: Owner | None, earlier: InputChecksums, current: InputChecksums
) -> None:
    """Move the staged results into place, except where the input has changed since.

    Args:
        earlier: The input that the staged files have replaced in the attempt that wrote them.
    """
    staging = sandbox / STAGING
    if not staging.exists():
        return
    streams: dict[str, int] = {}
    with closing(SandboxTree(sandbox, owner)) as tree:
        for entry in walk_tree(staging):
            path = os.fsencode(entry.path)
            if path in current and current[path] != earlier.get(path):
                continue
            if entry.path in STREAMS:
                streams[entry.path] = entry.info.st_size
            # New input may have a directory in the place of a file, or the reverse.
            with suppress(FetchFailed, IsADirectoryError):
                _place(tree, entry)
    delete_directory(sandbox, STAGING)
    write_sidecar(sandbox, Sidecar.CARRIED, msgpack.encode(streams))


def _place(tree: SandboxTree, entry: TreeEntry) -> None:
    path = entry.path if entry.is_directory else posixpath.dirname(entry.path)
    directory = tree.open_or_create_directory(path)
    try:
        if entry.is_directory:
            tree.set_task_mode(directory, entry.info.st_mode)
        else:
            os.rename(entry.name, entry.name, src_dir_fd=entry.parent, dst_dir_fd=directory)
    finally:
        os.close(directory)


class Carrier:
    """Appends the results of one sandbox to an archive.

    Args:
        bytes_max: The disk limit of the task. A sparse file can have any size.
        known: The segments of earlier checkpoints by name, or None if the task has exited.
    """

    def __init__(
        self,
        sandbox: Path,
        directory: str,
        stop: StopFlag,
        bytes_max: int,
        known: Mapping[bytes, Path] | None = None,
    ) -> None:
        self._sandbox = sandbox
        self._directory = directory
        self._stop = stop
        self._bytes_max = bytes_max
        self._known = known
        self._recent_ns = time.time_ns() - RECENT_NS
        self._recent: list[tuple[str, FileStatus, int]] = []
        """The files that may have changed meanwhile, each with the checksum of its copy."""

    def list_files(self) -> Iterator[tuple[str, FileStatus, int | None]]:
        """Yield each result, with a descriptor of its contents that is valid until the next."""
        size_bytes = 0
        owner_uid = self._sandbox.lstat().st_uid
        for count, entry in enumerate(walk_results(self._sandbox)):
            self._stop.check()
            if is_within(entry.path, self._directory) or is_within(self._directory, entry.path):
                continue
            if count >= CARRIED_MAX:
                raise TreeTooLarge(
                    f"it has more than {CARRIED_MAX:,} results; name some in --outputs"
                )
            if entry.is_directory or stat.S_ISLNK(entry.info.st_mode):
                yield entry.path, describe_entry(entry, self._sandbox), None
            elif stat.S_ISREG(entry.info.st_mode):
                try:
                    file = open_beneath(entry.parent, entry.name, os.O_RDONLY)
                except _GONE:
                    continue
                try:
                    info = os.fstat(file)
                    size_bytes += info.st_size
                    if size_bytes > self._bytes_max:
                        raise TreeTooLarge(f"its results exceed {self._bytes_max} bytes")
                    if not are_hard_links_protected():
                        check_hard_link(info, owner_uid)
                    if stat.S_ISREG(info.st_mode):
                        status = describe_entry(entry._replace(info=info), self._sandbox)
                        yield entry.path, status, file
                finally:
                    os.close(file)

    def pack(self, archive: SegmentWriter, add_header: AddHeader) -> None:
        """Add the results. Raises ResultsChanging if the running task has rewritten one."""
        for path, status, file in self.list_files():
            add_header(path, status)
            if file is None or not status.has_contents:
                continue
            if self._known is None:
                archive.add_file(file, os.fstat(file), name_segment(self._sandbox, status))
                continue
            try:
                self._add_running(archive, path, status, file)
            except StillChanging:
                raise ResultsChanging from None
        for path, status, checksum in self._recent:
            self._confirm(path, status, checksum)

    def _add_running(
        self, archive: SegmentWriter, path: str, status: FileStatus, file: int
    ) -> None:
        assert self._known is not None
        name = name_segment(self._sandbox, status)
        is_recent = status.ctime_ns >= self._recent_ns
        if name in self._known and not is_recent:
            with suppress(FileNotFoundError):  # Its checkpoint has just been deleted.
                archive.link(self._known[name], Segment(name, status.size_bytes))
                return
        checksum = 0

        def read() -> Iterator[bytes]:
            nonlocal checksum
            for chunk in read_prefix(file, status.size_bytes):
                self._stop.check()
                checksum = crc32(chunk, checksum)
                yield chunk

        if status.size_bytes <= COPIED_BYTES_MAX:
            archive.require_room(status.size_bytes)
            archive.write(b"".join(read()))
        else:
            # A further write may leave the time as it is, so the name must not be used again.
            segment = Segment(os.urandom(NAME_BYTES) if is_recent else name, status.size_bytes)
            archive.receive(segment, read())
        if is_recent or os.fstat(file).st_ctime_ns != status.ctime_ns:
            self._recent.append((path, status, checksum))

    def _confirm(self, path: str, status: FileStatus, checksum: int) -> None:
        """Check that a file has at most grown, or has been replaced as a whole."""
        try:
            file = open_below_root(self._sandbox, path, os.O_RDONLY)
        except _GONE:
            return
        try:
            info = os.fstat(file)
            if info.st_ino != status.inode:
                return
            is_shorter = info.st_size < status.size_bytes
            if is_shorter or _compute_checksum(file, status.size_bytes) != checksum:
                raise ResultsChanging
        finally:
            os.close(file)


def copy_if_resting(
    file: int, status: FileStatus, target: Path, require_room: Callable[[int], None], stop: StopFlag
) -> bool:
    """Copy a large file that has not changed lately, and return whether it has stayed the same."""
    is_recent = status.ctime_ns >= time.time_ns() - RECENT_NS
    if status.size_bytes <= COPIED_BYTES_MAX or is_recent:
        return False
    require_room(status.size_bytes)
    with suppress(StillChanging), open(target, "wb") as copy:
        if not try_clone(file, copy.fileno()):
            for chunk in read_prefix(file, status.size_bytes):
                stop.check()
                copy.write(chunk)
    return os.fstat(file).st_ctime_ns == status.ctime_ns


def _compute_checksum(file: int, size_bytes: int) -> int:
    checksum = 0
    for chunk in read_prefix(file, size_bytes):
        checksum = crc32(chunk, checksum)
    return checksum
