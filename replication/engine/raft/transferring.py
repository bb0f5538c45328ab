"""Transfers leadership: brings a follower up to date, then asks it to start an election at once.

Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 3.10. The leader takes no proposals
meanwhile. The target skips the pre-vote, and the others vote for it although their leader is alive
(`on_timeout_now` and `on_vote_request` in `elections.py`).
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from replication.config import ReplicationConfig
from replication.engine.disk.wal import Wal
from replication.engine.link.messages import TimeoutNow
from replication.engine.link.outbox import Outbox
from replication.engine.raft.core import RaftCore
from replication.engine.raft.elections import Elections
from replication.engine.raft.leading import Leading
from replication.quorum import is_majority
from replication.replicated_log import TransferListener, TransferOutcome

_YIELD_EVERY_S: Final = 1.0
"""Least time between two transfers because of disk space: each blocks proposals for a while."""


@dataclass(slots=True)
class _Transfer:
    """A transfer of leadership that has begun.

    Attributes:
        term: in which this replica leads.
        is_told: the target was asked to start an election.
    """

    target: str
    term: int
    deadline_s: float
    on_outcome: TransferListener
    is_told: bool = False


class Transferring:
    """This replica leads until it receives a newer term, so there is never a second leader.

    It does not step down itself: if the target never started its election, there would be no leader
    for a timeout.

    Attributes:
        is_short_of_space: this replica's disk is nearly full, so its log does not grow.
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
        leading: Leading,
        now_s: Callable[[], float],
    ) -> None:
        self._replica_id = config.replica_id
        self._peers = sorted(voters)
        self._timeout_s = config.election_timeout_min_ms / 1000
        self._core = core
        self._wal = wal
        self._outbox = outbox
        self._elections = elections
        self._leading = leading
        self._now_s = now_s
        self._transfer: _Transfer | None = None
        self._answers: deque[tuple[TransferListener, TransferOutcome]] = deque()
        self._short_peers: set[str] = set()
        self._next_yield_s = now_s()
        self.is_short_of_space = False

    @property
    def is_holding(self) -> bool:
        """Proposals wait. If the log kept growing, the target might never have all of it."""
        return self._transfer is not None and self._leads_in(self._transfer.term)

    @property
    def is_under_way(self) -> bool:
        return self._transfer is not None or self.can_go_on

    @property
    def can_go_on(self) -> bool:
        return bool(self._answers)

    @property
    def deadline_s(self) -> float:
        return float("inf") if self._transfer is None else self._transfer.deadline_s

    def begin(self, to: str | None, on_outcome: TransferListener, *, is_leading: bool) -> None:
        target = self._most_advanced() if to is None else to
        refusal = self._refusal(target, is_leading=is_leading)
        if refusal is not None or target is None:
            self._answers.append((on_outcome, refusal or TransferOutcome.UNREACHABLE))
            return
        # Proposals wait no longer than they would for a new leader if this one had died.
        deadline_s = self._now_s() + self._timeout_s
        self._transfer = _Transfer(target, self._core.term, deadline_s, on_outcome)

    def note_space(self, peer: str, *, is_short: bool) -> None:
        if is_short:
            self._short_peers.add(peer)
        else:
            self._short_peers.discard(peer)

    @property
    def has_quorum_with_space(self) -> bool:
        """Whether a majority has disk space. If not, no leader can commit anything."""
        if not self._short_peers:
            return True
        members = len(self._peers) + 1
        short = self.is_short_of_space + sum(peer in self._short_peers for peer in self._peers)
        return is_majority(members - short, members)

    def yield_if_short(self, *, is_leading: bool) -> None:
        """Transfer leadership to a replica that has disk space, if this leader has none."""
        if not self.is_short_of_space or not is_leading or self._transfer is not None:
            return
        if not self.has_quorum_with_space:
            return
        target = self._most_advanced()
        # With a matched index it has answered this leader, and so has reported its disk space.
        if target is None or self._leading.follower(target).matched_index == 0:
            return
        if self._now_s() >= self._next_yield_s:
            self._next_yield_s = self._now_s() + _YIELD_EVERY_S
            self.begin(target, lambda outcome: None, is_leading=True)

    def run(self, *, applied_index: int) -> None:
        """Take the next step, if it is possible by now.

        Args:
            applied_index: up to this index entries were applied, and their proposers answered.
        """
        transfer = self._transfer
        if transfer is not None:
            outcome = self._outcome(transfer)
            if outcome is not None:
                self._transfer = None
                self._answers.append((transfer.on_outcome, outcome))
            # Once is enough: a session loses no message, and if it ends, so does the transfer.
            elif not transfer.is_told and self._has_all(transfer.target, applied_index):
                transfer.is_told = True
                self._outbox.send(transfer.target, TimeoutNow())
        for _ in range(len(self._answers)):
            on_outcome, outcome = self._answers.popleft()
            on_outcome(outcome)

    def abandon(self) -> None:
        """End a transfer now, because this replica stops."""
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
        in_reach = self._outbox.open_sessions
        if target in self._short_peers & in_reach or (target is None and self._short_peers):
            return TransferOutcome.SHORT_OF_SPACE
        if target not in in_reach:
            return TransferOutcome.UNREACHABLE
        return None

    def _outcome(self, transfer: _Transfer) -> TransferOutcome | None:
        # A newer term alone proves only that an election has begun: the target may lose it.
        leader_id = self._elections.known_leader
        if self._core.term > transfer.term and leader_id not in {None, self._replica_id}:
            return TransferOutcome.TRANSFERRED
        if self._now_s() >= transfer.deadline_s:
            return TransferOutcome.TIMED_OUT
        # After a newer term, the others decide the election, with or without this connection.
        is_in_reach = transfer.target in self._outbox.open_sessions
        if self._leads_in(transfer.term) and not is_in_reach:
            return TransferOutcome.UNREACHABLE
        return None

    def _has_all(self, target: str, applied_index: int) -> bool:
        """Whether the target can win, and no proposer is left without an answer.

        A replica that lacks entries gets no votes from those that have them (section 3.6.1). And
        what is not applied here before this replica steps down has an unknown outcome.
        """
        last_index = self._wal.last_index
        return applied_index == last_index == self._leading.follower(target).matched_index

    def _leads_in(self, term: int) -> bool:
        return self._core.is_leader and self._core.term == term

    def _most_advanced(self) -> str | None:
        """The connected follower with disk space that has most of the log: it is ready first.

        Learners have no vote, and so cannot be elected.
        """
        in_reach = [
            peer
            for peer in self._peers
            if peer in self._outbox.open_sessions
            and peer not in self._short_peers
            and not self._leading.is_learner(peer)
        ]
        return max(
            in_reach,
            key=lambda peer: (
                self._leading.follower(peer).matched_index,
                self._leading.follower(peer).contact_s,
            ),
            default=None,
        )
