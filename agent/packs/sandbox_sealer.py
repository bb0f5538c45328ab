"""Turns the sandbox of a finished attempt into a record. All calls block, and raise OSError.

The sandbox is not changed: large files get a further hard link. They leave the sandbox only after
the pack is durable, and the masters know the outcome.
"""

import os
import shutil
import stat
import threading
from collections import Counter, deque
from collections.abc import Collection, Iterable, Iterator
from contextlib import closing, suppress
from functools import cached_property
from pathlib import Path
from typing import Final
from zlib import crc32

from msgspec.structs import replace

from trimast.agent.packs.format import BLOCK, INLINE_BYTES_MAX, Row, Summary, list_extents
from trimast.agent.packs.segments import StillChanging
from trimast.agent.packs.writer import RecordWriter
from trimast.agent.sandbox.contents import (
    FILE_BYTES_MIN,
    Contents,
    FileKind,
    is_pruned,
    read_carried,
)
from trimast.agent.sandbox.output_files import is_rotated, read_results
from trimast.model.jobs.sandbox_paths import is_output_name
from trimast.model.units import STAT_BLOCK_BYTES
from trimast.output.protocol import STREAMS, FileRange
from trimast.process.tree_walk import TreeEntry, walk_tree
from trimast.process.user_paths import (
    are_hard_links_protected,
    check_hard_link,
    open_beneath,
    open_directory,
)

INPUTS_NAMED_MAX: Final = 20
TAIL_BYTES: Final = 1024 * 1024
"""How much of each stream of a service gets a second holder."""
_UNCHECKED_BYTES: Final = 4 * 1024 * 1024
"""The copies of small files may take this much before the free space is read."""


class SandboxSealer:
    """Seals one sandbox.

    Args:
        rotation: The lock of the log rotation.
        linked: The inodes to which a checkpoint of the attempt has a hard link.
    """

    def __init__(
        self,
        sandbox: Path,
        record: RecordWriter,
        rotation: threading.Lock,
        linked: Collection[int] = (),
    ) -> None:
        self._sandbox = sandbox
        self._record = record
        self._rotation = rotation
        self._linked = linked
        self._rule = Contents.load(sandbox)
        self._has_scratch = False
        self._inputs = deque[bytes](maxlen=INPUTS_NAMED_MAX)
        self._blobs: dict[int, Row] = {}
        """The first row of each file with several links, by inode."""
        self._inline_bytes = 0

    def seal(self) -> None:
        root = open_directory(self._sandbox)
        try:
            self._owner = os.fstat(root)
            carried = read_carried(self._sandbox)
            for name in sorted(STREAMS):  # They come first, since most readers want only them.
                with suppress(FileNotFoundError):
                    entry = TreeEntry(root, name, name, os.lstat(name, dir_fd=root))
                    self._add(entry, carried.get(name, 0))
            for entry in self._walk_results():
                self._add(entry)
        finally:
            os.close(root)
        summary = Summary(
            uid=self._owner.st_uid,
            gid=self._owner.st_gid,
            has_scratch=self._has_scratch or is_pruned(self._sandbox),
            outputs=tuple(self._rule.outputs),
            has_environment=self._rule.has_environment,
            inputs=tuple(self._inputs),
        )
        self._record.end_frame(summary)

    def seal_tails(self) -> None:
        """Seal only the end of each stream."""
        owner = os.lstat(self._sandbox)
        for name in sorted(STREAMS):
            row = Row(os.fsencode(name), stat.S_IFREG | 0o644, owner.st_mtime)
            tail = FileRange(None, TAIL_BYTES)
            for fields, chunks in read_results(self._sandbox, name, self._rotation, part=tail):
                if "size" not in fields:
                    continue  # The task has replaced it with a link.
                blocks = list(chunks)
                data = b"".join(blocks)
                row.size = len(data)
                row.dropped = fields["dropped"] + fields["size"] - len(data)
                if len(data) <= INLINE_BYTES_MAX:
                    self._record.add(row, data)
                else:
                    self._add_chunks(row, blocks)
        self._record.end_frame(Summary(uid=owner.st_uid, gid=owner.st_gid, has_scratch=True))

    @property
    def has_scratch(self) -> bool:
        """Whether the sandbox has files that are neither results nor input."""
        return self._has_scratch

    def _walk_results(self) -> Iterator[TreeEntry]:
        """Yield the results apart from the streams, and take note of the other files."""
        rule = self._rule

        def enters(path: str) -> bool:
            return not self._has_scratch or rule.may_have_results(path)

        def on_error(path: str, error: OSError) -> None:
            if rule.may_have_results(path):
                raise error
            self._has_scratch = True

        for entry in walk_tree(self._sandbox, enters=enters, on_error=on_error, is_sorted=True):
            if is_output_name(entry.path):
                continue
            kind = rule.kind_of(entry.path, entry.info)
            if kind is FileKind.RESULT:
                yield entry
            elif entry.is_directory:
                continue
            elif kind is FileKind.SCRATCH:
                self._has_scratch = True
            elif "/" not in entry.path:  # Users most likely ask for these files.
                self._inputs.appendleft(os.fsencode(entry.path))
            elif len(self._inputs) < INPUTS_NAMED_MAX:
                self._inputs.append(os.fsencode(entry.path))

    def _add(self, entry: TreeEntry, carried: int = 0) -> None:
        row = Row(os.fsencode(entry.path), entry.info.st_mode, entry.info.st_mtime, carried=carried)
        if entry.is_directory:
            self._record.add(row)
        elif stat.S_ISLNK(row.mode):
            row.link = os.fsencode(os.readlink(entry.name, dir_fd=entry.parent))
            self._record.add(row)
        elif stat.S_ISREG(row.mode):
            file = open_beneath(entry.parent, entry.name, os.O_RDONLY)
            try:
                self._add_open(entry, file, row)
            finally:
                os.close(file)

    def _add_open(self, entry: TreeEntry, file: int, row: Row) -> None:
        info = os.fstat(file)
        if (info.st_ino, info.st_mode) != (entry.info.st_ino, row.mode):
            raise StillChanging
        if not are_hard_links_protected():
            check_hard_link(info, self._owner.st_uid)
        if entry.path not in STREAMS:
            self._add_file(file, info, row)
        elif is_rotated(entry.parent, entry.name, file, self._rotation):
            self._add_rotated(entry.name, row)
        else:
            self._add_file(file, info, row)
            if info.st_size and is_rotated(entry.parent, entry.name, file, self._rotation):
                raise StillChanging

    def _add_file(self, file: int, info: os.stat_result, row: Row) -> None:
        row.size = info.st_size
        if first := self._blobs.get(info.st_ino):
            self._record.add(replace(first, path=row.path))
        elif self._suits_frame(info):
            data = os.pread(file, row.size, 0) if row.size else b""
            if len(data) != row.size:
                raise StillChanging
            self._inline_bytes += row.size
            self._record.add(row, data)
        else:
            self._add_blob(file, info, row)

    def _suits_frame(self, info: os.stat_result) -> bool:
        """Return whether a copy of a file takes no more room than its user has paid for, or has."""
        paid_bytes = max(FILE_BYTES_MIN, info.st_blocks * STAT_BLOCK_BYTES)
        if info.st_nlink > 1 or info.st_size > min(INLINE_BYTES_MAX, paid_bytes):
            return False
        return self._inline_bytes < _UNCHECKED_BYTES or self._inline_bytes < self._room_bytes

    @cached_property
    def _room_bytes(self) -> int:
        """The space for copies, which exist beside their originals for a moment."""
        return shutil.disk_usage(self._sandbox).free // 8

    @cached_property
    def _link_counts(self) -> Counter[int]:
        """How many of the links to each inode are results."""
        with closing(walk_tree(self._sandbox, enters=self._rule.may_have_results)) as entries:
            return Counter(
                entry.info.st_ino
                for entry in entries
                if entry.info.st_nlink > 1
                and not entry.is_directory
                and self._rule.kind_of(entry.path, entry.info) is FileKind.RESULT
            )

    def _add_blob(self, file: int, info: os.stat_result, row: Row) -> None:
        row.blob, path = self._record.reserve_blob()
        blocks = _read_blocks(file, row.size)
        allocated_bytes = 0
        if self._try_link(file, info, path):
            allocated_bytes = info.st_blocks * STAT_BLOCK_BYTES  # Preallocated blocks are holes.
            self._record.pack.sync_soon(path)
            row.blocks = b"".join(_describe_block(offset, data) for offset, data in blocks)
        else:
            row.blocks = write_blob(path, row.size, blocks)
            self._record.pack.sync_soon(path)
        data_bytes = sum(block[1] for block in BLOCK.iter_unpack(row.blocks))
        self._record.count_blob_bytes(max(data_bytes, allocated_bytes))
        if info.st_nlink > 1:
            self._blobs[info.st_ino] = row
        self._record.add(row)

    def _try_link(self, file: int, info: os.stat_result, path: Path) -> bool:
        """Link a file into the pack, unless its user could still change it through another link."""
        other_links = info.st_nlink - (info.st_ino in self._linked)
        if other_links > 1 and other_links > self._link_counts[info.st_ino]:
            return False
        directory = open_directory(path.parent)
        try:
            # Only with a descriptor does Python call `linkat`, which follows the link in /proc.
            os.link(f"/proc/self/fd/{file}", path.name, dst_dir_fd=directory)
        except OSError:  # An unprivileged agent may be unable to link to the files of a container.
            return False
        finally:
            os.close(directory)
        return True

    def _add_rotated(self, name: str, row: Row) -> None:
        """Add the files of a stream as one."""
        for fields, chunks in read_results(self._sandbox, name, self._rotation):
            row.size = fields["size"]
            row.dropped = fields["dropped"]
            self._add_chunks(row, chunks)

    def _add_chunks(self, row: Row, chunks: Iterable[bytes]) -> None:
        row.blob, path = self._record.reserve_blob()
        row.blocks = write_blob(path, row.size, _number_chunks(chunks))
        self._record.pack.sync_soon(path)
        self._record.count_blob_bytes(row.size)
        self._record.add(row)


def write_blob(path: Path, size_bytes: int, blocks: Iterable[tuple[int, bytes]]) -> bytes:
    """Create a blob from the offsets and the data of its blocks, and return their checksums."""
    described: list[bytes] = []
    with open(path, "xb") as blob:
        for offset, data in blocks:
            blob.seek(offset)
            blob.write(data)
            described.append(_describe_block(offset, data))
        blob.truncate(size_bytes)
    return b"".join(described)


def _describe_block(offset: int, data: bytes) -> bytes:
    return BLOCK.pack(offset, len(data), crc32(data))


def _read_blocks(file: int, size_bytes: int) -> Iterator[tuple[int, bytes]]:
    for offset, length in list_extents(file, size_bytes):
        data = os.pread(file, length, offset)
        if len(data) != length:
            raise StillChanging
        yield offset, data


def _number_chunks(chunks: Iterable[bytes]) -> Iterator[tuple[int, bytes]]:
    offset = 0
    for chunk in chunks:
        yield offset, chunk
        offset += len(chunk)
