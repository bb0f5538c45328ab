"""Reads /proc/PID/stat."""

import os

_BYTES_MAX = 4_096
STATE, PARENT, GROUP, SESSION = 0, 1, 2, 3
FLAGS = 6
"""The kernel's PF_ flags, see include/linux/sched.h."""
USER_TICKS, SYSTEM_TICKS, REAPED_USER_TICKS, REAPED_SYSTEM_TICKS = 11, 12, 13, 14
START_TICKS = 19
CODE_START, ENVIRONMENT_START, ENVIRONMENT_END = 23, 47, 48
GONE = (b"Z", b"X", b"x")
"""States of a process that has ended, but has not been reaped."""


def stat_of(pid: int) -> list[bytes] | None:
    """The fields after the name; None if there is no such process."""
    # This runs at the start of each task, and a file object would take longer than the kernel does.
    try:
        file = os.open(f"/proc/{pid}/stat", os.O_RDONLY | os.O_CLOEXEC)
    except (FileNotFoundError, ProcessLookupError):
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
    """Distinguishes a process from a later one with the same pid."""
    stat = stat_of(pid)
    return f"{pid}-{int(stat[START_TICKS]) if stat else 0}"


def boot_id() -> str:
    """Changes with every start of the kernel."""
    with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:
        return file.read().strip()
