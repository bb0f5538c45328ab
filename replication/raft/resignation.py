"""Makes a leader give way when other replicas would make more progress.

The leader first tries a leadership transfer, which loses no proposal. If that fails, it stops its
heartbeats, and the others hold an ordinary election. Neither step needs the leader's disk.
"""

from collections.abc import Callable
from typing import Final

import structlog

from trimast.replication.health import ElectionCause
from trimast.replication.raft.core import RaftCore
from trimast.replication.raft.elections import Elections
from trimast.replication.raft.health_monitor import HealthMonitor
from trimast.replication.raft.leadership_transfer import LeadershipTransfer

log = structlog.get_logger(__name__)

_RETRY_INTERVAL_S: Final = 1.0
"""The minimum time between two transfers, since each blocks proposals."""
_TRANSFERS_MAX: Final = 2
_SLOW_CAUSES: Final = (ElectionCause.CPU_STARVED, ElectionCause.DISK_SLOW, ElectionCause.LINKS_SLOW)
_PROOF_MS: Final = 7_000
"""A leader that is still fast after this time proves that its election has helped."""
_STAY_MS: Final = 600_000
"""How long a slow leader stays if it has replaced a slow one, and has never been fast.

With equal limits on CPU or I/O, whichever replica leads is slow, and the leadership would circle.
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
        self._fast_term = 0

    def health_checked(self) -> None:
        if self._health.is_fast and self._elected_ago_ms() >= _PROOF_MS:
            self._fast_term = self._core.term

    def run(self, *, is_leading: bool) -> None:
        cause = self._find_cause() if is_leading else None
        if cause is None:
            self._transfers = 0
            return
        if self._transfer.is_in_progress or self._now_s() < self._next_attempt_s:
            return
        # Only an outpaced leader knows that a majority can elect a successor without it.
        if self._transfers >= _TRANSFERS_MAX and self._health.is_outpaced:
            self._step_down(cause)
            return
        successor = self._transfer.find_successor()
        if successor is None:
            return
        log.warning("leader_resigns", cause=cause, successor=successor)
        self._transfers += 1
        self._next_attempt_s = self._now_s() + _RETRY_INTERVAL_S
        self._transfer.begin(successor, lambda _outcome: None, cause=cause, is_leading=True)

    def _step_down(self, cause: ElectionCause) -> None:
        log.warning("leader_steps_down", cause=cause)
        self._core.adopt_term(self._core.term + 1)

    def _find_cause(self) -> ElectionCause | None:
        """Return why another replica should lead, or None if this one should."""
        if self._transfer.is_short_of_space and self._transfer.has_quorum_with_space:
            return ElectionCause.DISK_FULL
        if not self._health.is_outpaced:
            return None
        cause = ElectionCause.from_impairment(self._health.report.impairment)
        if cause in _SLOW_CAUSES and self._was_election_useless():
            return None
        return cause

    def _was_election_useless(self) -> bool:
        if self._elections.cause not in _SLOW_CAUSES or self._fast_term == self._core.term:
            return False
        return self._elected_ago_ms() < _STAY_MS

    def _elected_ago_ms(self) -> int:
        election = self._elections.last_election()
        if election is None:
            return 0
        return election.elected_ago_ms
