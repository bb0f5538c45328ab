"""Backoff for polling the state of a job."""

from collections.abc import Iterator
from typing import Final

POLL_FIRST_S: Final = 0.02
_LONGEST_S: Final = 1.0


def next_interval_s(pause_s: float) -> float:
    """Return the next polling interval, which grows exponentially up to a limit."""
    return min(_LONGEST_S, pause_s * 1.2)


def long_poll_waits_s() -> Iterator[float]:
    """Yield how long the master may hold each successive poll. The first poll does not wait."""
    yield 0.0
    wait_s = POLL_FIRST_S
    while True:
        yield wait_s
        wait_s = next_interval_s(wait_s)
