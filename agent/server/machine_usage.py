"""Measures what the whole machine uses, for the agent's metrics and for the leader."""

import asyncio
import shutil
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from trimast.model.agent import MachineUsage

FIRST_INTERVAL_S: Final = 1.0
INTERVAL_S: Final = 10.0

_GAUGES: Final = {
    "cpus": "CPU cores of the machine.",
    "cpus_used": "CPU cores that all processes of the machine keep busy.",
    "cpu_wait_ratio": "Share of the time in which processes wait for a CPU.",
    "memory_bytes": "Memory of the machine.",
    "memory_used_bytes": "Memory of the machine that the kernel cannot reclaim.",
    "disk_bytes": "Size of the file system of the work directory.",
    "disk_used_bytes": "Used space on the file system of the work directory.",
    "gpus_used": "Sum of the utilization of the agent's GPUs, each from 0 to 1.",
}
"""The descriptions of the metrics, by field of `MachineUsage`."""


class _CpuCounters(Struct, frozen=True):
    """The kernel's counters at one time. `wait_s` is None if it does not track pressure."""

    at_s: float
    cores: int
    runnable: int
    total_ticks: int
    idle_ticks: int
    wait_s: float | None


class MachineMeter(Collector):
    """Measures the machine periodically, so that neither a scrape nor a pong waits for that.

    Attributes:
        usage: The latest measurement, or None if there is none.
    """

    def __init__(
        self, work_dir: Path, gpus_used: Callable[[], float | None], proc: Path = Path("/proc")
    ) -> None:
        self._work_dir = work_dir
        self._gpus_used = gpus_used
        self._proc = proc
        self._previous: _CpuCounters | None = None
        self.usage: MachineUsage | None = None

    async def keep_measuring(self) -> None:
        interval_s = FIRST_INTERVAL_S
        while True:
            try:
                await asyncio.to_thread(self.measure, time.monotonic())
            except OSError:
                self.usage = None  # Tasks must go on, also when the agent cannot open a file.
            await asyncio.sleep(interval_s)
            interval_s = INTERVAL_S

    def measure(self, now_s: float) -> None:
        """Update `usage` with the rates since the last call. This blocks, and raises OSError."""
        before = self._previous
        after = self._read_cpu_counters(now_s)
        self._previous = after
        if before is None:
            return
        ticks = after.total_ticks - before.total_ticks
        busy_ticks = max(0, ticks - (after.idle_ticks - before.idle_ticks))
        memory_kib = self._read_table("meminfo")
        total_kib = int(memory_kib["MemTotal:"][0])
        available_kib = int(memory_kib["MemAvailable:"][0])
        disk = shutil.disk_usage(self._work_dir)
        self.usage = MachineUsage(
            cpus=after.cores,
            cpus_used=round(after.cores * busy_ticks / max(1, ticks), 2),
            cpu_wait_ratio=round(_find_wait_ratio(before, after), 2),
            memory_bytes=total_kib * 1024,
            memory_used_bytes=max(0, total_kib - available_kib) * 1024,
            disk_bytes=disk.total,
            disk_used_bytes=max(0, disk.used),
            gpus_used=self._gpus_used(),
        )

    def collect(self) -> Iterable[Metric]:
        usage = self.usage
        for name, description in _GAUGES.items():
            gauge = GaugeMetricFamily(f"trimast_agent_machine_{name}", description)
            if usage is not None and (value := getattr(usage, name)) is not None:
                gauge.add_metric([], value)
            yield gauge

    def _read_cpu_counters(self, now_s: float) -> _CpuCounters:
        stat = self._read_table("stat")
        # The later columns count guests, whose time the first two already include.
        ticks = list(map(int, stat.pop("cpu")[:8]))
        wait_s: float | None = None
        with suppress(OSError):
            total = self._read_table("pressure/cpu")["some"][-1]
            wait_s = int(total.removeprefix("total=")) / 1e6
        return _CpuCounters(
            at_s=now_s,
            cores=sum(name.startswith("cpu") for name in stat),
            runnable=int(stat["procs_running"][0]) - 1,  # This thread does not count.
            total_ticks=sum(ticks),
            idle_ticks=ticks[3] + ticks[4],  # A CPU that waits for I/O is free for other work.
            wait_s=wait_s,
        )

    def _read_table(self, name: str) -> dict[str, list[str]]:
        lines = (self._proc / name).read_text(encoding="ascii").splitlines()
        return {words[0]: words[1:] for words in map(str.split, lines) if words}


def _find_wait_ratio(before: _CpuCounters, after: _CpuCounters) -> float:
    if before.wait_s is None or after.wait_s is None:
        # The share of the runnable threads that have no CPU right now is an estimate.
        return max(0, after.runnable - after.cores) / max(1, after.runnable)
    return min(1.0, (after.wait_s - before.wait_s) / (after.at_s - before.at_s))
