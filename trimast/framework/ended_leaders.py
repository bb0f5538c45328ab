"""Stops a framework whose calls may be crashing the leaders."""

from typing import Final

from trimast.edge.leader_finder import LeaderAddress
from trimast.framework.subscription import StreamEnd, Subscription

LEADER_CRASHES_MAX: Final = 5
"""Consecutive leader failures after which the driver gives up.

This is higher than the limit for a single request, because the calls of other frameworks may be the
cause. Exponential backoff between subscriptions separates their effects.
"""


class LeaderCrashDetector:
    """Counts consecutive leaders that failed before handling the retried calls."""

    def __init__(self) -> None:
        self._ids: dict[int, str] = {}
        """Leader ids by epoch, so that a leader that only lost the connection counts once."""

    @property
    def count(self) -> int:
        return len(self._ids)

    def record(self, leader: LeaderAddress, stream: Subscription) -> None:
        """Record a closed stream, and mark it as refused if the calls must not be retried again."""
        assert stream.end is not None
        if stream.has_settled:
            self._ids.clear()
        elif stream.end.lost:
            self._ids[leader.epoch] = leader.master_id
        if self.count >= LEADER_CRASHES_MAX:
            stream.end = StreamEnd(
                f"{self.count} leaders failed as soon as they received the calls of this "
                f"framework ({', '.join(self._ids.values())}); check their logs for the "
                "cause",
                refused=True,
            )
