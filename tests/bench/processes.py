"""Reads CPU time and memory of each process of a cluster from the kernel."""

import ctypes
import os
import time
from pathlib import Path

MiB = 2**20


def cpu_s(pid: int) -> float:
    """CPU time of all threads of the process, also of former ones, in nanosecond resolution."""
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return time.clock_gettime(clock.value)


def rss_mib(pid: int) -> float:
    with open(f"/proc/{pid}/statm", encoding="ascii") as file:
        return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE") / MiB


def reaped_cpu_s(pid: int) -> float:
    """CPU time of its reaped children."""
    stat = Path(f"/proc/{pid}/stat").read_text()
    user, system = map(int, stat[stat.rindex(")") + 2 :].split()[13:15])
    return (user + system) / os.sysconf("SC_CLK_TCK")


def softirq_s() -> float:
    """The time that this machine's cores have spent on soft interrupts, such as TCP's timers."""
    ticks = int(Path("/proc/stat").read_text().split()[7])
    return ticks / os.sysconf("SC_CLK_TCK")
