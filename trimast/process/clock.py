"""Clocks: monotonic time for decisions, wall-clock time for display."""

import time


def monotonic_ms() -> int:
    """Return monotonic milliseconds, which are not comparable across machines or reboots."""
    return time.monotonic_ns() // 1_000_000


def wall_ms() -> int:
    """Return milliseconds since 1970. The value may jump, so use it only for display and logs."""
    return time.time_ns() // 1_000_000


def read_boot_id() -> str:
    """Return the id of this boot, within which monotonic times are comparable. Raises OSError."""
    with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:
        return file.read().strip()
