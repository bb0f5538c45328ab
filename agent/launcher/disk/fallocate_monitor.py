"""Notices that a task is about to preallocate most of a disk that has no `block_counters`.

It sees the length of each preallocation, but neither its file nor its result. It can therefore only
give a warning. See docs/decisions/0144-who-pays-for-a-full-disk.md.
"""

import _thread
import os
import sys
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import suppress
from itertools import takewhile
from typing import Final, NamedTuple

from trimast.agent.launcher.disk.shortage_file import ShortageFile
from trimast.agent.launcher.log import log
from trimast.agent.launcher.proc_stat import TICKS_PER_S, read_clock_ticks
from trimast.agent.launcher.seccomp import (
    ARCHITECTURE,
    NUMBER,
    SECOND_ARGUMENT,
    Call,
    CallListener,
    Condition,
)

PREALLOCATION_TICKS: Final = TICKS_PER_S // 2
"""How long a preallocation may take to appear in the readings of the free space."""
_LOG_INTERVAL_TICKS: Final = 10 * TICKS_PER_S
_RELEASING_MODES: Final = 0x02 | 0x08
"""FALLOC_FL_PUNCH_HOLE and FALLOC_FL_COLLAPSE_RANGE."""
_PREALLOCATING_IOCTLS: Final = (0x5828, 0x582A, 0x5839)
"""The type and number of FS_IOC_RESVSP, FS_IOC_RESVSP64 and FS_IOC_ZERO_RANGE."""


class _Abi(NamedTuple):
    """The numbers of two system calls, and the size of an argument."""

    fallocate: int
    ioctl: int
    bits: int


_ABIS: Final = {
    0xC000003E: _Abi(fallocate=285, ioctl=16, bits=64),  # AUDIT_ARCH_X86_64
    0x40000003: _Abi(fallocate=324, ioctl=54, bits=32),  # AUDIT_ARCH_I386
    0xC00000B7: _Abi(fallocate=47, ioctl=29, bits=64),  # AUDIT_ARCH_AARCH64
    0x40000028: _Abi(fallocate=352, ioctl=54, bits=32),  # AUDIT_ARCH_ARM
}


class _Request(NamedTuple):
    ticks: int
    length: int


class RecentRequests:
    """The preallocations that the readings of the free space may not show yet."""

    def __init__(self) -> None:
        self._by_thread = OrderedDict[int, _Request]()
        """The latest request of each thread, oldest first. Its earlier ones have completed."""
        self._pending_bytes = 0
        self._peaks: dict[int, int] = {}
        """The most free bytes in the current and the previous period of `PREALLOCATION_TICKS`."""

    def add(self, thread_id: int, length: int, free_bytes: int, now_ticks: int) -> bool:
        """Record a request for `length` bytes, and return whether the disk may fill unnoticed."""
        self._forget(thread_id)
        self._by_thread[thread_id] = _Request(now_ticks, length)
        self._pending_bytes += length
        self._forget_before(now_ticks - PREALLOCATION_TICKS)
        peak_bytes = self._update_peak(free_bytes, now_ticks // PREALLOCATION_TICKS)
        # Ordinary writes can take the other half before the next reading.
        return free_bytes - self._pending_bytes < peak_bytes / 2

    def _forget(self, thread_id: int) -> None:
        if request := self._by_thread.pop(thread_id, None):
            self._pending_bytes -= request.length

    def _forget_before(self, ticks: int) -> None:
        expired = takewhile(lambda thread: self._by_thread[thread].ticks < ticks, self._by_thread)
        for thread_id in list(expired):
            self._forget(thread_id)

    def _update_peak(self, free_bytes: int, period: int) -> int:
        previous = self._peaks.get(period - 1, 0)
        current = max(self._peaks.get(period, 0), free_bytes)
        self._peaks = {period - 1: previous, period: current}
        return max(previous, current)


class FallocateMonitor:
    """Watches the later descendants of this process, which wait for it in each preallocation.

    Args:
        directory: The launcher's directory, whose disk is watched.

    Raises:
        OSError: The kernel refuses the seccomp filter.
    """

    def __init__(self, directory: str) -> None:
        self._file = ShortageFile(os.path.abspath(directory))
        self._requests = RecentRequests()
        self._next_log_ticks = 0
        self._listener = CallListener(_list_rules())

    def start(self) -> None:
        """Start the observing thread. The launcher's thread waits until the keeper has died."""
        _thread.start_new_thread(self._listener.serve, (self._observe,))

    def _observe(self, call: Call) -> None:
        now_ticks = read_clock_ticks()
        length = _find_length(call)
        with suppress(OSError):  # The task must continue even if this disk has failed.
            disk = os.fstatvfs(self._file.fileno())
            free_bytes = disk.f_bavail * disk.f_frsize
            if not self._requests.add(call.thread_id, length, free_bytes, now_ticks):
                return
            self._file.write_risk(now_ticks + PREALLOCATION_TICKS)
            if now_ticks >= self._next_log_ticks:
                self._next_log_ticks = now_ticks + _LOG_INTERVAL_TICKS
                uid = os.stat(f"/proc/{call.thread_id}").st_uid
                log("large_preallocation", pid=call.thread_id, uid=uid, bytes=length)


def _list_rules() -> Iterator[list[Condition]]:
    for architecture, abi in _ABIS.items():
        has_abi = Condition(ARCHITECTURE, architecture)
        allocates = Condition(SECOND_ARGUMENT, 0, mask=_RELEASING_MODES)
        yield [has_abi, Condition(NUMBER, abi.fallocate), allocates]
        for request in _PREALLOCATING_IOCTLS:
            is_request = Condition(SECOND_ARGUMENT, request, mask=0xFFFF)
            yield [has_abi, Condition(NUMBER, abi.ioctl), is_request]


def _find_length(call: Call) -> int:
    """Return the most bytes that a call can preallocate."""
    abi = _ABIS[call.architecture]
    if call.number == abi.ioctl:
        return sys.maxsize  # The length is in the memory of the task, which we may not read.
    if abi.bits == 32:
        low, high = call.arguments[4:]
        return high << 32 | low
    return call.arguments[3]
