"""Decides whether the log is synced in a thread or on the event loop.

With a fast disk, two thread switches take longer than the sync itself. But a sync on the event loop
blocks heartbeats and elections, and any disk may hang. So only one follower may sync on its event
loop, and only while all replicas are connected: if it hangs, the leader still has a quorum. One
follower is enough for low latency, because together with the leader it forms a quorum of three
replicas.
"""

from collections import deque
from collections.abc import Collection
from statistics import median_low
from typing import Final

_FAST_S: Final = 0.001
_STALL_S: Final = 0.005
_RECENT: Final = 15
_FAST_SYNCS_AFTER_STALL: Final = 1_000


class SyncPlacement:
    def __init__(self, replica_id: str) -> None:
        self._replica_id = replica_id
        self._recent: deque[float] = deque(maxlen=_RECENT)
        self._syncs_since_stall = _FAST_SYNCS_AFTER_STALL

    @property
    def is_fast(self) -> bool:
        """Whether the median of 15 recent syncs is below 1 ms, and none of 1000 exceeded 5 ms."""
        return (
            self._syncs_since_stall >= _FAST_SYNCS_AFTER_STALL
            and len(self._recent) == _RECENT
            and median_low(self._recent) < _FAST_S
        )

    def synced(self, duration_s: float) -> None:
        self._recent.append(duration_s)
        self._syncs_since_stall = 0 if duration_s > _STALL_S else self._syncs_since_stall + 1

    def is_on_loop(
        self, leader_id: str | None, members: Collection[str], open_sessions: Collection[str]
    ) -> bool:
        """Return whether this replica should sync on its event loop.

        Args:
            leader_id: The leader that this replica follows.
            members: The ids of all voters.
            open_sessions: The peers that are connected.
        """
        if leader_id in (None, self._replica_id) or not self.is_fast:
            return False
        if not set(members) <= {self._replica_id, *open_sessions}:
            return False
        return self._replica_id == min(set(members) - {leader_id}, default=None)
