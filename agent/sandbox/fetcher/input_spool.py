"""The file in which the cache keeps results of another job, for all instances that read them.

It is a sequence of entries, each with the length of its header, the header, and the contents of a
regular file. A later entry replaces an earlier one with the same path. All calls block.
"""

import os
import stat
import threading
from collections.abc import Iterable
from typing import Final

from msgspec import Struct, msgpack

from trimast.agent.sandbox.fetcher.sandbox_tree import SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed
from trimast.agent.sandbox.fetcher.transfer import StopFlag

_LENGTH_BYTES: Final = 4
_COPY_BYTES: Final = 64 * 1024 * 1024


class SpoolEntry(Struct, array_like=True):
    """A file, a link or a directory of an instance.

    Attributes:
        path: Relative to the directory of the instance; empty for that directory.
        mode: The type and the permissions, as in `st_mode`.
    """

    number: int
    path: bytes
    mode: int
    size: int = 0
    link: bytes = b""


class SpoolWriter:
    """Appends to an empty file. Threads may add entries at the same time. Raises OSError."""

    def __init__(self, file: int) -> None:
        self._file = file
        self._lock = threading.Lock()
        self._size_bytes = 0

    @property
    def size_bytes(self) -> int:
        return self._size_bytes

    def add(self, entry: SpoolEntry, chunks: Iterable[bytes] = ()) -> None:
        """Add an entry. If its chunks break off, the caller must add it again or give up."""
        header = msgpack.encode(entry)
        with self._lock:
            begin = self._size_bytes
            offset = begin + _LENGTH_BYTES + len(header)
            end = self._size_bytes = offset + entry.size
        self._write(len(header).to_bytes(_LENGTH_BYTES) + header, begin)
        for chunk in chunks:
            self._write(chunk[: max(0, end - offset)], offset)
            offset += len(chunk)

    def _write(self, data: bytes, offset: int) -> None:
        left = memoryview(data)
        while left:
            written = os.pwrite(self._file, left, offset)
            offset += written
            left = left[written:]


def unpack_spool(spool: int, tree: SandboxTree, directory: str, stop: StopFlag) -> None:
    """Give a sandbox its own copy of each file. Raises FetchFailed, OSError and Stopped."""
    offset = 0
    while length := int.from_bytes(os.pread(spool, _LENGTH_BYTES, offset)):
        stop.check()
        entry = msgpack.decode(os.pread(spool, length, offset + _LENGTH_BYTES), type=SpoolEntry)
        offset += _LENGTH_BYTES + length
        path = f"{directory}/{entry.number}/{os.fsdecode(entry.path)}"
        try:
            if stat.S_ISLNK(entry.mode):
                tree.symlink(path, os.fsdecode(entry.link), may_escape=True)
            elif stat.S_ISDIR(entry.mode):
                opened = tree.open_or_create_directory(path)
                try:
                    tree.set_task_mode(opened, entry.mode | stat.S_IRWXU)
                finally:
                    os.close(opened)
            else:
                _copy(spool, offset, entry, tree, path, stop)
        except FetchFailed as error:
            raise error.within(f"instance {entry.number}") from None
        offset += entry.size


def _copy(
    spool: int, offset: int, entry: SpoolEntry, tree: SandboxTree, path: str, stop: StopFlag
) -> None:
    file = tree.file(path)
    try:
        end = offset + entry.size
        while offset < end:
            stop.check()
            copied = os.sendfile(file, spool, offset, min(_COPY_BYTES, end - offset))
            if not copied:
                break  # Its download broke off, so a later entry replaces it.
            offset += copied
        tree.set_task_mode(file, entry.mode | stat.S_IRUSR | stat.S_IWUSR)
    finally:
        os.close(file)
