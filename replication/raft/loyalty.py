"""Decides whether a follower still protects its leader from elections.

Heartbeats prove that a leader runs, not that it commits. A follower sees the difference: an entry
is on its disk, and the commit index does not move. It then campaigns and grants pre-votes as if the
heartbeats had stopped, and keeps following meanwhile.

The pre-vote finds out whether another replica can do better. If a majority had that entry and
reached the leader, the entry would be committed. So a majority of disloyal followers exists only if
the leader cannot use some of them. A follower that cannot write is of no use to any leader, and
stays loyal. This needs nothing from the leader, which may run any release.
"""

from collections.abc import Callable
from typing import Final

from trimast.replication.raft.core import RaftCore
from trimast.replication.raft.health_monitor import HealthMonitor
from trimast.replication.raft.timeouts import ElectionTimeouts
from trimast.replication.storage.wal import Wal

_PATIENCE_TIMEOUTS: Final = 2
_PATIENCE_SYNCS: Final = 4
"""The leader has two election timeouts to commit, plus this many syncs if all disks are slow."""


class Loyalty:
    """One follower's judgment of its leader.

    Attributes:
        is_lost: Whether the leader had failed to commit for too long at its last message.
    """

    def __init__(
        self,
        *,
        core: RaftCore,
        wal: Wal,
        health: HealthMonitor,
        timeouts: ElectionTimeouts,
        now_s: Callable[[], float],
    ) -> None:
        self._core = core
        self._wal = wal
        self._health = health
        self._timeouts = timeouts
        self._now_s = now_s
        self._position = (0, 0)
        self._progress_s = now_s()
        self.is_lost = False

    def record_leader_contact(self, term: int) -> None:
        position = (term, self._core.commit_index)
        if position != self._position or not self._is_commit_due():
            self._position = position
            self._progress_s = self._now_s()
            self.is_lost = False
            return
        patience_s = _PATIENCE_TIMEOUTS * self._timeouts.max_s
        patience_s += _PATIENCE_SYNCS * self._health.sync_time_s
        self.is_lost = self._now_s() - self._progress_s > patience_s

    def _is_commit_due(self) -> bool:
        if not self._health.can_write:
            return False
        if self._wal.durable_index > self._core.commit_index:
            return True
        # A leader that is idle, or that refuses proposals, appends nothing.
        leader_report = self._health.report_of(self._core.leader_id)
        return leader_report is not None and not leader_report.can_commit
