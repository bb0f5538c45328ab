"""Reads /proc/PID/stat."""

import os

TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_BYTES_MAX = 4_096
STATE = 0
PARENT = 1
GROUP = 2
SESSION = 3
FLAGS = 6
"""The kernel's PF_ flags, see include/linux/sched.h."""
USER_TICKS = 11
SYSTEM_TICKS = 12
REAPED_USER_TICKS = 13
REAPED_SYSTEM_TICKS = 14
START_TICKS = 19
RESIDENT_PAGES = 21
CODE_START = 23
ENVIRONMENT_START = 47
ENVIRONMENT_END = 48
GONE = (b"Z", b"X", b"x")
"""The states of a process that has exited but has not been reaped."""
PF_EXITING = 0x04
PF_FORKNOEXEC = 0x40


def stat_of(pid: int) -> list[bytes] | None:
    """Return the fields after the process name, or None if there is no such process."""
    # This runs for every task start, and a file object would cost more than the system calls.
    try:
        file = os.open(f"/proc/{pid}/stat", os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError, ProcessLookupError:
        return None
    try:
        text = os.read(file, _BYTES_MAX)
    except ProcessLookupError:
        return None
    finally:
        os.close(file)
    # The name may itself contain spaces and parentheses.
    return text[text.rindex(b")") + 2 :].split()


def mark_of(pid: int) -> str:
    """Return a string that distinguishes a process from a later one with the same pid."""
    stat = stat_of(pid)
    start_ticks = int(stat[START_TICKS]) if stat else 0
    return f"{pid}-{start_ticks}"


def boot_id() -> str:
    """Return the kernel's boot id, which changes on every boot."""
    with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:
        return file.read().strip()
