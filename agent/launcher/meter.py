"""Measures the run time, peak memory and CPU time of tasks. What is unknown is reported as 0.

The figures of a cgroup cover all processes of a task. Where there are none, the kernel's figures
for the main process are used, which include the descendants that it has waited for.
"""

import contextlib
import time
from typing import Final

from msgspec.structs import replace

from trimast.agent.launcher.cgroups.interface import Groups
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.messages import Totals
from trimast.agent.launcher.proc_stat import TICKS_PER_S
from trimast.agent.launcher.processes import cpu_ticks
from trimast.process.system_calls import read_child_usage

_TICK_MS: Final = 1000 // TICKS_PER_S
_RSS_ERROR_BYTES: Final = 2 * 1024 * 1024
"""The kernel counts the memory of a process only approximately."""


class Meter:
    def __init__(self, groups: Groups) -> None:
        self._groups = groups
        self._launcher_bytes = 0

    def measure(self, launch: Launch, *, has_just_exited: bool) -> Totals:
        """Return the totals of a task whose main process has exited but is not reaped."""
        run_ms = _measure_run_ms(launch) if has_just_exited else 0
        exited_s = time.time() if has_just_exited else 0.0
        peak_bytes, cpu_us = self._read_cgroup(launch)
        if cpu_us is None:
            cpu_ms = launch.totals.cpu_ms
        else:
            cpu_ms = cpu_us // 1000
        is_proxy = launch.order is None or launch.order.is_proxy
        if (peak_bytes is None or cpu_us is None) and launch.is_child and not is_proxy:
            child_us, child_bytes = read_child_usage(launch.pid)
            if cpu_us is None:
                cpu_ms = max(cpu_ms, child_us // 1000)
            if peak_bytes is None and self._exceeds_launcher(child_bytes):
                peak_bytes = child_bytes
        return Totals(run_ms, peak_bytes or 0, cpu_ms, exited_s)

    def sample_cpu(self, launch: Launch) -> None:
        """Note the CPU time of processes before a signal, since nobody may wait for them."""
        if launch.cgroup and launch.order is not None and not launch.order.is_proxy:
            with contextlib.suppress(OSError):
                ticks = sum(sum(cpu_ticks(pid)) for pid in self._groups.members(launch.cgroup))
                cpu_ms = max(launch.totals.cpu_ms, ticks * _TICK_MS)
                launch.totals = replace(launch.totals, cpu_ms=cpu_ms)

    def _exceeds_launcher(self, peak_bytes: int) -> bool:
        """Return whether a process has reached its peak itself. It starts with the launcher's."""
        if peak_bytes > self._launcher_bytes:
            self._launcher_bytes = _read_own_peak_bytes() + _RSS_ERROR_BYTES
        return peak_bytes > self._launcher_bytes

    def _read_cgroup(self, launch: Launch) -> tuple[int | None, int | None]:
        """Return the task's peak in bytes and its CPU time in microseconds, each if known."""
        name = launch.cgroup
        if not name or not launch.has_new_cgroup:
            return None, None  # The counters may include what other tasks have used.
        try:
            peak_bytes = 0
            if (file := self._groups.open_peak(name)) != -1:
                with open(file, "rb", buffering=0) as peak:
                    peak_bytes = int(peak.read(32))
            has_container = launch.order is not None and launch.order.is_proxy
            return peak_bytes or None, self._groups.cpu_us(name, has_container=has_container)
        except OSError:
            return None, None


def _measure_run_ms(launch: Launch) -> int:
    now_s = time.clock_gettime(time.CLOCK_BOOTTIME)
    started_s = launch.started_s or launch.start_ticks * _TICK_MS / 1000
    return max(1, round((now_s - started_s) * 1000))


def _read_own_peak_bytes() -> int:
    with open("/proc/self/status", "rb") as file:
        return int(file.read().partition(b"VmHWM:")[2].split()[0]) * 1024
