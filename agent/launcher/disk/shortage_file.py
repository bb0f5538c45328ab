"""The file that holds a shortage of disk space until the launcher's journal has it.

The keeper also watches the disk and writes to this file, because a launcher can crash, and waits
longest for its syncs just when a task fills the disk. The file is overwritten in place, which
needs no free space. It is not synced, since a power failure ends all attempts.
"""

import _thread
import os
import struct
import time
from contextlib import suppress
from typing import Final, NamedTuple, NoReturn

from msgspec.structs import astuple

from trimast.agent.launcher.disk.block_counters import ReadTotals
from trimast.agent.launcher.disk.sampler import INTERVAL_MAX_S, DiskSampler, Floors
from trimast.agent.launcher.messages import Shortage
from trimast.agent.launcher.proc_stat import boot_id

NAME: Final = "shortage"
_FLOORS: Final = struct.Struct("=QQ")
_SHORTAGE: Final = struct.Struct("=d???")
"""The fields of a `Shortage`, and whether there is one. They follow the floors."""
_RISK: Final = struct.Struct("=Q36s")
"""A time in clock ticks, and the boot id of that clock."""
_RISK_OFFSET: Final = 32


class Observations(NamedTuple):
    """What the keeper and the launcher have recorded.

    Attributes:
        risk_until_ticks: The clock tick until which a preallocation may fill the disk, or 0.
    """

    shortage: Shortage | None
    risk_until_ticks: int


class ShortageFile:
    """The shared file. It reads as zeros until it exists, so a launcher starts on a full disk."""

    def __init__(self, directory: str) -> None:
        self._path = os.path.join(directory, NAME)
        self._boot_id = boot_id().encode()
        self._file: int | None = None

    def fileno(self) -> int:
        """Return the descriptor of the file, which is opened on demand. Raises OSError."""
        if self._file is None:
            self._file = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        return self._file

    def read_floors(self) -> Floors:
        return Floors(*_FLOORS.unpack(self._read(_FLOORS.size)))

    def write_floors(self, floors: Floors) -> None:
        self._write(0, _FLOORS.pack(*floors))

    def read_observations(self) -> Observations:
        data = self._read(_RISK_OFFSET + _RISK.size)
        *fields, is_set = _SHORTAGE.unpack_from(data, _FLOORS.size)
        until_ticks, written_boot_id = _RISK.unpack_from(data, _RISK_OFFSET)
        return Observations(
            shortage=Shortage(*fields) if is_set else None,
            risk_until_ticks=until_ticks if written_boot_id == self._boot_id else 0,
        )

    def add_shortage(self, shortage: Shortage) -> None:
        if adds_to(shortage, self.read_observations().shortage):
            self._write(_FLOORS.size, _SHORTAGE.pack(*astuple(shortage), True))

    def remove_shortage(self) -> None:
        self._write(_FLOORS.size, bytes(_SHORTAGE.size))

    def write_risk(self, until_ticks: int) -> None:
        self._write(_RISK_OFFSET, _RISK.pack(until_ticks, self._boot_id))

    def close(self) -> None:
        if self._file is not None:
            os.close(self._file)
            self._file = None

    def _read(self, size: int) -> bytes:
        try:
            return os.pread(self.fileno(), size, 0).ljust(size, b"\0")
        except OSError:
            return bytes(size)

    def _write(self, offset: int, data: bytes) -> None:
        with suppress(OSError):  # Callers write again once the disk has room.
            os.pwrite(self.fileno(), data, offset)


def adds_to(shortage: Shortage, known: Shortage | None) -> bool:
    """Return whether a shortage puts more writes in doubt than an earlier one."""
    if known is None:
        return True
    if known.is_warning:
        return not shortage.is_warning
    return shortage.lacks_inodes and not known.lacks_inodes


class ShortageRecorder:
    """The keeper's readings of a launcher's disk. Both of its threads take them."""

    def __init__(self, directory: str, read_totals: ReadTotals | None) -> None:
        self._file = ShortageFile(directory)
        self._sampler = DiskSampler(read_totals)
        self._unwritten: Shortage | None = None
        self._lock = _thread.allocate_lock()

    def keep_watching(self) -> NoReturn:
        while True:
            time.sleep(self.check())

    def check(self) -> float:
        """Record a shortage if there was one, and return the seconds until the next reading."""
        with self._lock:
            floors = self._file.read_floors()
            if not floors.bytes:
                # Both would be out of date when the readings resume.
                self._sampler.forget_trend()
                self._unwritten = None
                return INTERVAL_MAX_S
            shortage = self._sampler.sample(self._file.fileno(), floors)
            if shortage is not None and adds_to(shortage, self._unwritten):
                self._unwritten = shortage
            if self._unwritten is not None:
                self._file.add_shortage(self._unwritten)
                # A file system that copies on write needs room even for this.
                if self._file.read_observations().shortage is not None:
                    self._unwritten = None
            return max(0.0, self._sampler.due_s - time.monotonic())
