"""Makes a leader give way when other replicas would make more progress.

The leader first tries a leadership transfer, which loses no proposal. If that fails, it stops its
heartbeats, and the others hold an ordinary election. Neither step needs the leader's disk.
"""

from collections.abc import Callable
from typing import Final

import structlog

from replication.health import ElectionCause
from replication.raft.core import RaftCore
from replication.raft.elections import Elections
from replication.raft.health_monitor import HealthMonitor
from replication.raft.leadership_transfer import LeadershipTransfer

log = structlog.get_logger(__name__)

_RETRY_INTERVAL_S: Final = 1.0
"""The minimum time between two transfers, since each blocks proposals."""
_TRANSFERS_MAX: Final = 2
_PROBATION_S: Final = 15.0
_STAY_S: Final = 600.0
"""If a leader is starved within `_PROBATION_S` after it replaced a starved one, it stays this long.

With equal CPU limits, whichever replica leads is starved, and the leadership would circle forever.
"""


class Resignation:
    """Decides when the leader gives up its leadership without being asked."""

    def __init__(
        self,
        *,
        core: RaftCore,
        elections: Elections,
        transfer: LeadershipTransfer,
        health: HealthMonitor,
        now_s: Callable[[], float],
    ) -> None:
        self._core = core
        self._elections = elections
        self._transfer = transfer
        self._health = health
        self._now_s = now_s
        self._transfers = 0
        self._next_attempt_s = now_s()
        self._stays_until_s = now_s()

    def run(self, *, is_leading: bool) -> None:
        cause = self._find_cause() if is_leading else None
        if cause is None:
            self._transfers = 0
            return
        if self._transfer.is_in_progress or self._now_s() < self._next_attempt_s:
            return
        # Only an outpaced leader knows that a majority can elect a successor without it.
        if self._transfers >= _TRANSFERS_MAX and self._health.is_outpaced:
            log.warning("leader_steps_down", cause=cause)
            self._core.adopt_term(self._core.term + 1)
            return
        successor = self._transfer.find_successor()
        if successor is None:
            return
        log.warning("leader_resigns", cause=cause, successor=successor)
        self._transfers += 1
        self._next_attempt_s = self._now_s() + _RETRY_INTERVAL_S
        self._transfer.begin(successor, lambda _outcome: None, cause=cause, is_leading=True)

    def _find_cause(self) -> ElectionCause | None:
        """Return why another replica should lead, or None if this one should."""
        if self._transfer.is_short_of_space and self._transfer.has_quorum_with_space:
            return ElectionCause.DISK_FULL
        if not self._health.is_outpaced:
            return None
        cause = ElectionCause.from_impairment(self._health.report.impairment)
        if cause is not ElectionCause.CPU_STARVED:
            return cause
        if self._is_on_probation():
            self._stays_until_s = self._now_s() + _STAY_S
        return None if self._now_s() < self._stays_until_s else cause

    def _is_on_probation(self) -> bool:
        election = self._elections.last_election()
        if election is None or self._elections.cause is not ElectionCause.CPU_STARVED:
            return False
        return election.elected_ago_ms < _PROBATION_S * 1000
