"""Linearizable reads without a log entry: Raft's ReadIndex.

See Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 6.4. The leader records its
commit index and sends heartbeats. It serves the read once a majority has acknowledged them and the
state machine has applied that index. Without the heartbeats, a deposed leader would return stale
data. There is no lease, because no timeout would protect it after a leadership transfer.
"""

import math
from collections import deque
from collections.abc import Callable
from typing import Final

from msgspec import Struct

from trimast.replication.config import ReplicationConfig
from trimast.replication.raft.core import RaftCore
from trimast.replication.raft.leader import Replicator
from trimast.replication.replicated_log import (
    ReadListener,
    ReadOutcome,
    ReadReady,
    ReadRefusalCause,
    ReadRefused,
)


class _Round(Struct):
    """Reads that share one round of heartbeats.

    Attributes:
        sequence: The sequence of the first heartbeat. A follower that acknowledges it, or a later
            message, still followed this leader after the reads arrived.
        read_index: The commit index when the round started. It covers every earlier write, because
            a leader knows all commits once it has applied an entry of its own term.
    """

    sequence: int
    read_index: int
    reads: list[ReadListener]
    deadline_s: float
    is_confirmed: bool = False


class Reads:
    """Runs one round at a time. Reads that arrive meanwhile share the next one."""

    def __init__(
        self,
        config: ReplicationConfig,
        *,
        core: RaftCore,
        replicator: Replicator,
        now_s: Callable[[], float],
    ) -> None:
        self._reads_max: Final = config.pending_proposals_max
        self._timeout_s: Final = config.proposal_deadline_ms / 1000
        self._core = core
        self._replicator = replicator
        self._now_s = now_s
        self._refused: deque[tuple[ReadListener, ReadRefusalCause]] = deque()
        self._waiting: list[ReadListener] = []
        self._round: _Round | None = None

    @property
    def has_pending_work(self) -> bool:
        return bool(self._refused) or (bool(self._waiting) and self._round is None)

    @property
    def is_in_progress(self) -> bool:
        return self._round is not None or self.has_pending_work

    def next_deadline_s(self) -> float:
        if self._round is None:
            return math.inf
        return self._round.deadline_s

    def add(self, on_outcome: ReadListener, *, is_leading: bool) -> None:
        if not is_leading:
            self._refused.append((on_outcome, ReadRefusalCause.NOT_LEADING))
        elif self._count() >= self._reads_max:
            self._refused.append((on_outcome, ReadRefusalCause.OVERLOADED))
        else:
            self._waiting.append(on_outcome)

    def run(self, *, applied_index: int) -> None:
        """Complete the reads that are ready, and start the next round."""
        for _ in range(len(self._refused)):
            on_outcome, cause = self._refused.popleft()
            on_outcome(ReadRefused(cause))
        if self._round is None and self._waiting:
            self._begin_round()
        current = self._round
        if current is None:
            return
        current.is_confirmed = current.is_confirmed or self._replicator.has_quorum_acked(
            current.sequence
        )
        if current.is_confirmed and applied_index >= current.read_index:
            self._end_round(current, ReadReady(applied_index))
        elif self._now_s() >= current.deadline_s:
            self._end_round(current, ReadRefused(ReadRefusalCause.TIMED_OUT))

    def abandon_all(self) -> None:
        """Refuse all reads, because leadership is lost."""
        current = self._round
        self._round = None
        waiting = self._waiting
        self._waiting = []
        refused = self._refused
        self._refused = deque()
        for on_outcome, cause in refused:
            on_outcome(ReadRefused(cause))
        if current is not None:
            waiting = [*current.reads, *waiting]
        for on_outcome in waiting:
            on_outcome(ReadRefused(ReadRefusalCause.NOT_LEADING))

    def _begin_round(self) -> None:
        reads = self._waiting
        self._waiting = []
        self._round = _Round(
            sequence=self._replicator.send_heartbeats(),
            read_index=self._core.commit_index,
            reads=reads,
            deadline_s=self._now_s() + self._timeout_s,
        )

    def _end_round(self, current: _Round, outcome: ReadOutcome) -> None:
        self._round = None
        for on_outcome in current.reads:
            on_outcome(outcome)

    def _count(self) -> int:
        if self._round is None:
            return len(self._waiting)
        return len(self._waiting) + len(self._round.reads)
