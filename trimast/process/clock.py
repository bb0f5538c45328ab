"""Clocks: monotonic time for decisions, wall-clock time for display."""

import time


def monotonic_ms() -> int:
    """Return monotonic milliseconds, which are not comparable across machines or reboots."""
    return time.monotonic_ns() // 1_000_000


def wall_ms() -> int:
    """Return milliseconds since 1970. The value may jump, so use it only for display and logs."""
    return time.time_ns() // 1_000_000
