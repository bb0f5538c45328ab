"""Appends a leader's entries to the log, and acknowledges them once they are on disk.

pysyncobj drops everything after the entry that an append builds on, even entries that are equal
(S2). Appends can arrive late or twice, so it would drop entries that this replica has already
acknowledged. Raft truncates only at a conflict (Ongaro, 2014, section 3.5: "if an existing entry
conflicts with a new one"). So each append is normalized first: entries that the log already has are
left out, and pysyncobj drops only real conflicts.
"""

from collections.abc import Callable
from typing import Final

from msgspec import Struct

from trimast.replication.raft.core import RaftCore
from trimast.replication.raft.elections import Elections
from trimast.replication.storage.wal import Wal
from trimast.replication.transport import messages as msg
from trimast.replication.transport.outbox import Outbox

_LOW_SPACE_BYTES_MAX: Final = 8192
_LONG_AGO_S: Final = float("-inf")


class TwoLeaders(Exception):
    """Another replica leads in the same term as this one, which Raft excludes (section 3.4)."""


class _Acknowledgement(Struct):
    """How much of one leader's log this replica has, and how much of that it has acknowledged.

    An acknowledgement counts toward a commit, so it covers only what is on disk. Otherwise the
    leader would report a command as committed that a power failure could undo (section 3.8).

    Attributes:
        matched_index: The highest index up to which the log equals the leader's.
        acked_index: The highest index that was acknowledged.
        echo: The sequence of the last append.
    """

    leader: str
    term: int
    matched_index: int
    acked_index: int
    acked_s: float
    echo: int


class Follower:
    def __init__(
        self,
        *,
        core: RaftCore,
        wal: Wal,
        outbox: Outbox,
        elections: Elections,
        now_s: Callable[[], float],
        ack_interval_s: float,
    ) -> None:
        self.is_short_of_space = False
        """Whether the disk is nearly full. Most entries are then refused and resent later."""
        self.leader_commit_index = 0
        """The highest commit index in any append, even if this log does not reach it."""
        self._short_term = 0
        self._low_space_bytes = 0
        self._core = core
        self._wal = wal
        self._outbox = outbox
        self._elections = elections
        self._now_s = now_s
        self._ack_interval_s = ack_interval_s
        self._ack: _Acknowledgement | None = None
        self._echo = 0
        self._matched_index: int | None = None
        self._conflict_index: int | None = None

    def on_append(self, peer: str, term: int, append: msg.Append) -> None:
        if not self.is_from_leader(peer, term):
            return
        self.leader_commit_index = max(self.leader_commit_index, append.commit_index)
        if self.is_short_of_space and not self._has_space_for(term, append):
            self._outbox.send(peer, msg.HeartbeatResponse(), echo=append.sequence)
            return
        self._echo = append.sequence
        self._matched_index = None
        self._conflict_index = None
        entries = append.entries
        prev_index = append.prev_index
        prev_term = append.prev_term
        if prev_index < self._wal.first_index:
            # Compacted entries were committed, so the leader has the same ones.
            known = min(self._wal.first_index - prev_index, len(entries))
            entries = entries[known:]
            prev_index = self._wal.first_index
            prev_term = self._wal.term_at(prev_index) or 0
        held_term = self._wal.term_at(prev_index)
        if held_term != prev_term:
            self._conflict_index = None if held_term is None else prev_index
            self._core.receive_append(
                peer,
                term=term,
                prev_index=prev_index,
                prev_term=prev_term,
                entries=(),
                commit_index=1,
            )
            return
        matched_index = prev_index + len(entries)
        # S12, N1: entries beyond the matched prefix may come from another leader, and may never
        # have been committed.
        commit_index = min(append.commit_index, matched_index)
        known = self._count_known(entries)
        if known == len(entries):
            # S2: pysyncobj drops everything after `prev`, so make `prev` the end of the log.
            self._matched_index = matched_index
            prev_index = self._wal.last_index
            prev_term = self._wal.last_term
        elif known > 0:
            # S2: begin with the first entry that conflicts, or is new.
            _, prev_index, prev_term = entries[known - 1]
        self._core.receive_append(
            peer,
            term=term,
            prev_index=prev_index,
            prev_term=prev_term,
            entries=entries[known:],
            commit_index=commit_index,
        )

    def on_heartbeat(self, peer: str, term: int, heartbeat: msg.Heartbeat) -> None:
        if not self.is_from_leader(peer, term):
            return
        if term > self._core.term:
            self._core.adopt_term(term)
        self._outbox.send(peer, msg.HeartbeatResponse(), echo=heartbeat.sequence)

    def send_matched(self, peer: str, next_index: int) -> None:
        if self._matched_index is None:
            matched_index = next_index - 1
        else:
            matched_index = self._matched_index
        ack = self._ack
        if ack is None or ack.leader != peer or ack.term != self._wal.term:
            ack = self._ack = _Acknowledgement(
                leader=peer,
                term=self._wal.term,
                matched_index=0,
                acked_index=0,
                acked_s=_LONG_AGO_S,
                echo=0,
            )
        ack.matched_index = max(ack.matched_index, matched_index)
        ack.echo = self._echo
        has_progress = ack.acked_index < ack.matched_index <= self._wal.durable_index
        if has_progress or self._now_s() - ack.acked_s > self._ack_interval_s:
            # Acknowledge even without progress, so that a replica with a slow disk does not look
            # dead.
            self._send_ack(ack)

    def send_retry(self, peer: str, next_index: int) -> None:
        # The leader now probes for the matched index, and waits for each response.
        self._ack = None
        self._outbox.send(peer, msg.Retry(self._earliest_conflict(next_index)), echo=self._echo)

    def confirm_snapshot(self, peer: str, index: int, echo: int) -> None:
        """Acknowledge everything up to this entry, because this leader's snapshot holds it."""
        self._echo = echo
        self._matched_index = index
        self.send_matched(peer, index + 1)
        assert self._ack is not None
        self._send_ack(self._ack)

    def log_became_durable(self) -> None:
        ack = self._ack
        if ack is None:
            return
        if ack.term != self._wal.term:
            # Entries that were not durable in their leader's term may be replaced by now.
            self._ack = None
            return
        if min(ack.matched_index, self._wal.durable_index) > ack.acked_index:
            self._send_ack(ack)

    def session_closed(self, peer: str) -> None:
        if self._ack is not None and self._ack.leader == peer:
            self._ack = None

    def is_from_leader(self, peer: str, term: int) -> bool:
        if term < self._core.term:
            self._outbox.send(peer, msg.Stale())
            return False
        if term == self._core.term and self._core.is_leader:
            raise TwoLeaders(f"{peer} leads in term {term} too")
        self._elections.record_leader_contact(term)
        return True

    def _has_space_for(self, term: int, append: msg.Append) -> bool:
        """Return whether to accept the append. A new leader needs a few entries in each term."""
        if term != self._short_term:
            self._short_term = term
            self._low_space_bytes = 0
        self._low_space_bytes += sum(len(command) for command, _, _ in append.entries)
        return self._low_space_bytes <= _LOW_SPACE_BYTES_MAX

    def _count_known(self, entries: tuple[tuple[bytes, int, int], ...]) -> int:
        for count, (_, index, term) in enumerate(entries):
            if self._wal.term_at(index) != term:
                return count
        return len(entries)

    def _send_ack(self, ack: _Acknowledgement) -> None:
        ack.acked_index = min(ack.matched_index, self._wal.durable_index)
        ack.acked_s = self._now_s()
        self._outbox.send(ack.leader, msg.Matched(ack.acked_index + 1), echo=ack.echo)

    def _earliest_conflict(self, next_index: int) -> int:
        """Return the first index of the conflicting term, but never a committed index.

        This lets the leader skip that term in one step instead of going back entry by entry (N5;
        Ongaro, end of section 3.5).
        """
        commit_index = self._core.commit_index
        index = next_index
        if index == self._conflict_index:
            term = self._wal.term_at(index)
            while index - 1 > commit_index and self._wal.term_at(index - 1) == term:
                index -= 1
        return max(commit_index + 1, index)
