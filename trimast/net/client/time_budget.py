"""One timeout for a sequence of requests."""

import math
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from trimast.net.errors import NoLeader

GRACE_S: Final = 1.0
"""Requests may still start this long after the timeout, so that a timeout of 0 is usable."""


class TimeBudget:
    """The seconds that several requests may take together. By default, there is no limit.

    Unlike a deadline, it ignores the time between requests, such as at a prompt or in a pager.
    """

    def __init__(self, total_s: float = math.inf) -> None:
        self._total_s = total_s
        self._spent_s = 0.0

    @contextmanager
    def spend(self, limit_s: float) -> Iterator[float]:
        """Count the duration of one request, and yield its timeout, which is at most `limit_s`.

        Raises:
            NoLeader: Earlier requests have used up the budget.
        """
        spent_before_s = self._spent_s
        left_s = self._total_s - spent_before_s
        if left_s < -GRACE_S:
            raise NoLeader(
                f"earlier requests have used up the --timeout of {self._total_s:g} s, and any "
                "changes that they made remain; the next request was not sent"
            )
        began_s = time.monotonic()
        try:
            yield min(limit_s, max(0.0, left_s))
        finally:
            # Requests that overlap count only once.
            self._spent_s = max(self._spent_s, spent_before_s + time.monotonic() - began_s)


def time_left_s(deadline_s: float) -> float:
    """Return the seconds until a value of `time.monotonic`, or 0 if it has passed."""
    return max(0.0, deadline_s - time.monotonic())
