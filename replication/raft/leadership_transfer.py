"""Transfers leadership: lets a follower catch up, then asks it to start an election.

See Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 3.10. The leader accepts no
proposals meanwhile. The target skips the pre-vote, and the others vote for it although their leader
is alive (`on_timeout_now` and `on_vote_request` in `elections.py`).
"""

import math
from collections import deque
from collections.abc import Callable, Sequence

from msgspec import Struct

from trimast.model.impairment import Impairment
from trimast.replication.config import ReplicationConfig
from trimast.replication.health import ElectionCause
from trimast.replication.membership import is_majority
from trimast.replication.raft.core import RaftCore
from trimast.replication.raft.elections import BALLOT_SYNCS, Elections
from trimast.replication.raft.health_monitor import HealthMonitor
from trimast.replication.raft.leader import Replicator
from trimast.replication.raft.timeouts import ElectionTimeouts
from trimast.replication.replicated_log import TransferListener, TransferOutcome
from trimast.replication.storage.wal import Wal
from trimast.replication.transport.messages import TimeoutNow
from trimast.replication.transport.outbox import Outbox


class _Transfer(Struct):
    """A leadership transfer in progress.

    Attributes:
        term: The term in which this replica leads.
        is_timeout_sent: Whether the target was asked to start an election.
    """

    target: str
    term: int
    deadline_s: float
    on_outcome: TransferListener
    cause: ElectionCause
    is_timeout_sent: bool = False


class LeadershipTransfer:
    """The leader's side of a leadership transfer.

    This replica leads until it sees a newer term, so there is never a second leader. It does not
    step down by itself, since the cluster would have no leader for a timeout if the target never
    campaigned.

    Attributes:
        is_short_of_space: Whether this replica's disk is nearly full, so that its log cannot grow.
    """

    def __init__(
        self,
        config: ReplicationConfig,
        *,
        voters: Sequence[str],
        core: RaftCore,
        wal: Wal,
        outbox: Outbox,
        elections: Elections,
        replicator: Replicator,
        health: HealthMonitor,
        timeouts: ElectionTimeouts,
        now_s: Callable[[], float],
    ) -> None:
        self._replica_id = config.replica_id
        self._peers = sorted(voters)
        self._health = health
        self._timeouts = timeouts
        self._core = core
        self._wal = wal
        self._outbox = outbox
        self._elections = elections
        self._replicator = replicator
        self._now_s = now_s
        self._transfer: _Transfer | None = None
        self._outcomes: deque[tuple[TransferListener, TransferOutcome]] = deque()
        self._short_peers: set[str] = set()
        self.is_short_of_space = False

    @property
    def is_holding(self) -> bool:
        """Whether proposals must wait. If the log kept growing, the target might never catch up."""
        return self._transfer is not None and self._leads_in(self._transfer.term)

    @property
    def is_in_progress(self) -> bool:
        return self._transfer is not None or self.has_pending_work

    @property
    def has_pending_work(self) -> bool:
        return bool(self._outcomes)

    @property
    def deadline_s(self) -> float:
        if self._transfer is None:
            return math.inf
        return self._transfer.deadline_s

    def begin(
        self,
        to: str | None,
        on_outcome: TransferListener,
        *,
        cause: ElectionCause,
        is_leading: bool,
    ) -> None:
        target = self._most_advanced() if to is None else to
        refusal = self._refusal(target, is_leading=is_leading)
        if refusal is not None or target is None:
            self._outcomes.append((on_outcome, refusal or TransferOutcome.UNREACHABLE))
            return
        # Proposals wait no longer than they would for a new leader if this one had died.
        deadline_s = self._now_s() + self._timeouts.min_s + self._election_syncs_s(target)
        self._transfer = _Transfer(target, self._core.term, deadline_s, on_outcome, cause)

    def _election_syncs_s(self, target: str) -> float:
        """Estimate the time in which the target and then a voter store their votes."""
        report = self._health.report_of(target)
        if report is None:
            return 0.0
        return 2 * BALLOT_SYNCS * report.disk_delay_s

    def record_disk_space(self, peer: str, *, is_short: bool) -> None:
        if is_short:
            self._short_peers.add(peer)
        else:
            self._short_peers.discard(peer)

    def is_peer_short_of_space(self, peer: str) -> bool:
        return peer in self._short_peers

    @property
    def has_quorum_with_space(self) -> bool:
        """Whether a majority has disk space. If not, no leader can commit anything."""
        if not self._short_peers:
            return True
        members = len(self._peers) + 1
        short = self.is_short_of_space + sum(peer in self._short_peers for peer in self._peers)
        return is_majority(members - short, members)

    def find_successor(self) -> str | None:
        """Return the best follower that is known to be able to write, or None."""
        target = self._most_advanced()
        if target is None or self._refusal(target, is_leading=True) is not None:
            return None
        # A follower with a matched index has responded to this leader, and so reported its disk
        # space.
        if self._replicator.follower(target).matched_index > 0:
            return target
        return None

    def run(self, *, applied_index: int) -> None:
        """Advance the transfer, if possible.

        Args:
            applied_index: The highest index that was applied and reported to its proposers.
        """
        transfer = self._transfer
        if transfer is not None:
            outcome = self._outcome(transfer)
            if outcome is not None:
                self._transfer = None
                self._outcomes.append((transfer.on_outcome, outcome))
            # Sending once is enough: a session loses no message, and the transfer fails if it
            # closes.
            elif not transfer.is_timeout_sent and self._has_caught_up(
                transfer.target, applied_index
            ):
                transfer.is_timeout_sent = True
                self._outbox.send(transfer.target, TimeoutNow(transfer.cause))
        for _ in range(len(self._outcomes)):
            on_outcome, outcome = self._outcomes.popleft()
            on_outcome(outcome)

    def abandon(self) -> None:
        """Abort the transfer, because this replica is stopping."""
        if self._transfer is not None:
            self._transfer.deadline_s = self._now_s()
        self.run(applied_index=0)

    def _refusal(self, target: str | None, *, is_leading: bool) -> TransferOutcome | None:
        if not is_leading:
            return TransferOutcome.NOT_LEADING
        if self._transfer is not None:
            return TransferOutcome.IN_PROGRESS
        if target is not None and target not in self._peers:
            return TransferOutcome.UNKNOWN_REPLICA
        connected = self._outbox.open_sessions
        if target in self._short_peers & connected or (target is None and self._short_peers):
            return TransferOutcome.SHORT_OF_SPACE
        if target not in connected:
            return TransferOutcome.UNREACHABLE
        if self._health.impairment_of(target) is Impairment.DISK_STALLED:
            return TransferOutcome.STALLED
        return None

    def _outcome(self, transfer: _Transfer) -> TransferOutcome | None:
        # A newer term alone proves only that an election has begun: the target may lose it.
        leader_id = self._elections.known_leader
        if self._core.term > transfer.term and leader_id not in {None, self._replica_id}:
            return TransferOutcome.TRANSFERRED
        if self._now_s() >= transfer.deadline_s:
            return TransferOutcome.TIMED_OUT
        # After a newer term, the others decide the election, with or without this connection.
        is_connected = transfer.target in self._outbox.open_sessions
        if self._leads_in(transfer.term) and not is_connected:
            return TransferOutcome.UNREACHABLE
        return None

    def _has_caught_up(self, target: str, applied_index: int) -> bool:
        """Return whether the target can win, and every proposer has its outcome.

        A replica that lacks entries gets no votes from those that have them (section 3.6.1). An
        entry that is not applied here before this replica steps down has an unknown outcome.
        """
        last_index = self._wal.last_index
        return applied_index == last_index == self._replicator.follower(target).matched_index

    def _leads_in(self, term: int) -> bool:
        return self._core.is_leader and self._core.term == term

    def _most_advanced(self) -> str | None:
        """Return the connected follower with disk space that has the longest matching log.

        Slow followers come last. Learners have no vote, so they cannot be elected.
        """
        connected = [
            peer
            for peer in self._peers
            if peer in self._outbox.open_sessions
            and peer not in self._short_peers
            and not self._replicator.is_learner(peer)
        ]
        return max(
            connected,
            key=lambda peer: (
                self._health.rank_as_leader(peer),
                self._replicator.follower(peer).matched_index,
                self._replicator.follower(peer).contact_s,
            ),
            default=None,
        )
