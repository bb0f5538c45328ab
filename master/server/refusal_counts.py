"""Counts each user's refused commands, so that a flood of them cannot push the audit log out."""

from collections import Counter
from collections.abc import Callable
from typing import Final

RECORDED_MAX: Final = 50
"""The refusals of one user that the audit log records singly in one period."""
PERIOD_S: Final = 3600


class RefusalCounts:
    """The refusals of the current period. `now_s` is a monotonic clock."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._period_end_s = now_s() + PERIOD_S
        self._counts = Counter[str]()

    def is_folded(self, user: str) -> bool:
        """Return whether the user's next refusal is only counted."""
        if self._now_s() >= self._period_end_s:
            self._period_end_s = self._now_s() + PERIOD_S
            self._counts.clear()
        return self._counts[user] >= RECORDED_MAX

    def record(self, user: str) -> str | None:
        """Count a refusal. Return a line for the audit log whenever the count has doubled."""
        self._counts[user] += 1
        count = self._counts[user]
        multiple, remainder = divmod(count, RECORDED_MAX)
        if remainder or multiple.bit_count() != 1:
            return None
        return f"send {count} refused requests within an hour; further ones are only counted"
