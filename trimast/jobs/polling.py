"""Backoff for polling the state of a job."""

import time
from typing import Final

POLL_FIRST_S: Final = 0.02
_LONGEST_S: Final = 1.0


def next_interval_s(pause_s: float) -> float:
    """Return the next polling interval, which grows exponentially up to a limit."""
    return min(_LONGEST_S, pause_s * 1.2)


class PollBackoff:
    """The intervals of long polling.

    The master waits before it responds. Older masters do not, so the client sleeps for the rest.
    """

    def __init__(self) -> None:
        self._pause_s = 0.0
        self._began_s = 0.0

    def next_s(self) -> float:
        """Return how long the master may wait for the next poll. The first poll does not wait."""
        pause_s = self._pause_s
        self._pause_s = next_interval_s(pause_s) if pause_s else POLL_FIRST_S
        self._requested_s, self._began_s = pause_s, time.monotonic()
        return pause_s

    def left_s(self) -> float:
        """Return the part of the interval that the master did not wait for."""
        return max(0.0, self._began_s + self._requested_s - time.monotonic())
