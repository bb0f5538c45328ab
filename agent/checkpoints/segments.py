"""An archive on the agent's disk: the concatenation of the files `0`, `1`, ... of a directory.

Each large file of a sandbox becomes a segment by a hard link, so a checkpoint takes neither a copy
nor further space. Small files share a segment, and so one fsync. All calls block.
"""

import errno
import os
import shutil
from collections.abc import Generator
from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.agent.sandbox.fetcher.transfer import CHUNK_BYTES
from trimast.model.units import STAT_BLOCK_BYTES
from trimast.process.durable_files import write_all

COPIED_BYTES_MAX: Final = 64 * 1024


class SegmentWriter:
    """Appends to the archive in an empty directory that no user can enter. Raises OSError.

    Args:
        reserve_bytes: The free space that copies of large files must leave.

    Attributes:
        count: The number of segments.
        size_bytes: The size of the archive.
    """

    def __init__(self, directory: Path, reserve_bytes: int) -> None:
        self.directory: Final = directory
        self.count = 0
        self.size_bytes = 0
        self._reserve_bytes = reserve_bytes
        self._descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        self._last: int | None = None

    def write(self, data: bytes) -> None:
        if self._last is None:
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
            self._last = os.open(str(self.count), flags, 0o600, dir_fd=self._descriptor)
            self.count += 1
        write_all(self._last, data)
        self.size_bytes += len(data)

    def add_file(self, file: int, info: os.stat_result) -> None:
        """Append the contents of an open regular file."""
        # Copies of holes and of hard links would take space that the user has not paid for.
        is_paid = info.st_nlink == 1 and info.st_blocks * STAT_BLOCK_BYTES >= info.st_size
        if info.st_size > COPIED_BYTES_MAX or not is_paid:
            # An unprivileged agent may be unable to link to the files of a container.
            with suppress(OSError):
                self._link(file, info.st_size)
                return
            self.require_room(info.st_size)
        end = self.size_bytes + info.st_size
        while left_bytes := end - self.size_bytes:
            chunk = os.read(file, min(CHUNK_BYTES, left_bytes))
            if not chunk:
                raise OSError("another process is still changing it")
            self.write(chunk)

    def require_room(self, size_bytes: int) -> None:
        if shutil.disk_usage(self.directory).free - size_bytes < self._reserve_bytes:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def sync(self) -> None:
        for number in range(self.count):
            with open(self.directory / str(number), "rb", buffering=0) as segment:
                os.fsync(segment)

    def close(self) -> None:
        self._end_segment()
        os.close(self._descriptor)

    def _link(self, file: int, size_bytes: int) -> None:
        os.link(f"/proc/self/fd/{file}", str(self.count), dst_dir_fd=self._descriptor)
        self.count += 1
        self.size_bytes += size_bytes
        self._end_segment()

    def _end_segment(self) -> None:
        if self._last is not None:
            os.close(self._last)
            self._last = None


def read_segments(directory: Path, count: int, size_bytes: int) -> Generator[bytes]:
    """Yield an archive in chunks. Raises OSError, also if its size is not `size_bytes`."""
    read_bytes = 0
    for number in range(count):
        with open(directory / str(number), "rb", buffering=0) as segment:
            while read_bytes <= size_bytes and (chunk := segment.read(CHUNK_BYTES)):
                read_bytes += len(chunk)
                yield chunk
    if read_bytes != size_bytes:
        raise OSError(errno.EIO, "the size of a file has changed")
