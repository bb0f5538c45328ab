"""Replicates the log to followers, and steps down without responses from a quorum.

pysyncobj decides in `_onTick` what is committed: an entry of the leader's own term that a majority
has acknowledged. An entry of an older term is committed only through a later entry of this term. A
majority alone does not protect it, since a replica whose last entry has a newer term could still
win an election and overwrite it (Ongaro, "Consensus: Bridging Theory and Practice", 2014, section
3.6.2 and figure 3.7). This module decides which acknowledgements pysyncobj may count.
"""

import math
from collections import deque
from collections.abc import Callable, Container, Iterator, Sequence
from typing import Final

from msgspec import Struct, field

from trimast.model.units import MIB
from trimast.replication.config import ReplicationConfig
from trimast.replication.membership import Configuration, is_majority, majority_of
from trimast.replication.raft.core import LogEntry, RaftCore
from trimast.replication.raft.snapshot_sender import SnapshotSender
from trimast.replication.raft.timeouts import ElectionTimeouts
from trimast.replication.storage.entry import unpack_seal
from trimast.replication.storage.snapshot_store import SnapshotStore
from trimast.replication.storage.wal import Wal
from trimast.replication.transport.messages import Append, Heartbeat, SnapshotProgress
from trimast.replication.transport.outbox import Outbox

_SMOOTHING: Final = 8


class Progress(Struct):
    """The replication progress of one follower, like `Progress` in etcd.

    Attributes:
        contact_s: The send time of the newest message to which the follower has responded.
        acked_sequence: The sequence of that message, or 0 if there was none in this term.
        round_trip_s: The round-trip time, smoothed as in TCP (RFC 6298), or 0 before the first
            response. It includes the follower's fsync of new entries.
        matched_index: The highest index that the follower has acknowledged.
        counted_index: The matched index that pysyncobj knows, which counts for commits.
        sent_index: The highest index sent in this session, or None if it is unknown.
        inflight: The last index and the size of each unacknowledged append with entries.
        probe_sequence: Set while the leader probes for the matched index. It then sends one append
            at a time, and ignores responses to messages before this sequence.
        probe_sent_s: When the probing append was sent, or None if none is in flight.
        is_paused: Whether too much is in flight or a snapshot is being sent. pysyncobj then
            considers the follower disconnected.
        paused_s: When the pause started.
        resumes_s: When sending resumes, if the pause only leaves CPU time to others.
    """

    contact_s: float = 0.0
    acked_sequence: int = 0
    round_trip_s: float = 0.0
    matched_index: int = 0
    counted_index: int = 0
    sent_index: int | None = None
    append_sent_s: float = -math.inf
    sent_commit_index: int = 0
    inflight: deque[tuple[int, int]] = field(default_factory=deque)
    inflight_bytes: int = 0
    probe_sequence: int | None = None
    probe_sent_s: float | None = None
    is_paused: bool = False
    paused_s: float = 0.0
    resumes_s: float = math.inf

    def record_response(self, sequence: int, now_s: float) -> None:
        """Record a response. A message's sequence is also its send time in microseconds."""
        sent_s = sequence / 1e6
        self.contact_s = max(self.contact_s, sent_s)
        self.acked_sequence = max(self.acked_sequence, sequence)
        took_s = max(0.0, now_s - sent_s)
        before_s = self.round_trip_s or took_s
        self.round_trip_s = before_s + (took_s - before_s) / _SMOOTHING

    def forget_session(self) -> None:
        self.sent_index = None
        self.inflight.clear()
        self.inflight_bytes = 0
        self.probe_sequence = None
        self.probe_sent_s = None


_INFLIGHT_BYTES_MAX: Final = 4 * MIB
_FAR_BEHIND_ENTRIES: Final = 1_000
_ENTRY_COST_BYTES: Final = 4096
"""The fixed cost of an entry for flow control, in bytes.

It limits a lagging follower to about 1000 small entries in flight, so that other followers wait a
few milliseconds at most.
"""
_PROBE_TIMEOUT_HEARTBEATS: Final = 5
_SHARED_MAX_US: Final = 1_000
"""How long an encoded append is reused for other followers if only its sequence would differ."""
_COMMIT_INDEX_WAIT_S: Final = 0.005
"""How long a new commit index waits for entries that carry it, before it is sent alone."""


class Replicator:
    """The leader's side of log replication.

    Args:
        voters: All other members.
        base_index: The entry after which this configuration has begun.

    Attributes:
        seal: The next configuration, if this replica has to commit its seal as the leader.
    """

    def __init__(
        self,
        config: ReplicationConfig,
        *,
        voters: Sequence[str],
        base_index: int,
        core: RaftCore,
        wal: Wal,
        outbox: Outbox,
        store: SnapshotStore,
        timeouts: ElectionTimeouts,
        now_s: Callable[[], float],
    ) -> None:
        self._replica_id = config.replica_id
        self._base_index = base_index
        self.seal: Configuration | None = None
        self._core = core
        self._wal = wal
        self._outbox = outbox
        self._now_s = now_s
        self._heartbeat_s = config.heartbeat_ms / 1000
        self._timeouts = timeouts
        self._quorum_contact_s = 0.0
        self._quorum_delay_s = 0.0
        self._sequence = 0
        self._voters = sorted(voters)
        self._quorum_size = majority_of(len(voters) + 1)
        self._learners: set[str] = set()
        self._followers = {peer: Progress() for peer in self._voters}
        self.next_heartbeat_s = 0.0
        self._commit_index_due_s = math.inf
        self._last_append: Append | None = None
        self.has_work = True
        """Whether a response or a sync has made progress that the next tick must process."""
        self.snapshot_sender: Final = SnapshotSender(
            config, store=store, outbox=outbox, now_s=now_s, next_sequence=self._next_sequence
        )

    def ticked(self) -> None:
        """Record that pysyncobj has processed everything that it received."""
        self.has_work = False

    def commit_advanced(self) -> None:
        """Schedule a message with the new commit index, since no new entries carry it."""
        self._commit_index_due_s = min(
            self._commit_index_due_s, self._now_s() + _COMMIT_INDEX_WAIT_S
        )

    @property
    def deadline_s(self) -> float:
        deadline_s = min(self.next_heartbeat_s, self._commit_index_due_s)
        for follower in self._followers.values():
            if follower.resumes_s < deadline_s:
                deadline_s = follower.resumes_s
        return deadline_s

    def on_elected(self) -> None:
        """Reset all progress after an election, which proves recent contact with a majority."""
        now_s = self._now_s()
        self.snapshot_sender.end_all()
        for peer, old in self._followers.items():
            if old.is_paused:
                self._core.connected(peer)
            self._followers[peer] = Progress(contact_s=now_s)
        self.next_heartbeat_s = now_s + self._heartbeat_s
        self._quorum_delay_s = 0.0
        self.find_seal()

    def find_seal(self) -> None:
        """Set `seal` from the uncommitted entries, which an earlier leader may have appended."""
        self.seal = None
        first_index = max(self._core.commit_index, self._base_index) + 1
        for index in range(first_index, self._wal.last_index + 1):
            found = self._wal.entry_at(index)
            assert found is not None
            self.seal = unpack_seal(found[0][1:], index, found[2])
            if self.seal is not None:
                return

    def is_seal_replicated(self, configuration: Configuration) -> bool:
        """Return whether a majority of the configuration's members has its base entry."""
        index = configuration.base_index
        have = sum(self._durable_index_of(name) >= index for name in configuration.members)
        return is_majority(have, len(configuration.members))

    def _durable_index_of(self, name: str) -> int:
        if name == self._replica_id:
            return self._wal.durable_index
        return self.follower(name).matched_index

    def session_opened(self, peer: str, *, is_learner: bool) -> None:
        """Start replicating to a peer.

        Args:
            is_learner: Whether the peer's acknowledgements are excluded from commits. The
                configuration does not name its disk, which may lack entries that another disk
                acknowledged under this name (N13).
        """
        if is_learner:
            self._learners.add(peer)
            # The progress may belong to another disk under the same name.
            self._followers[peer] = Progress()
        else:
            self._learners.discard(peer)

    def is_learner(self, peer: str) -> bool:
        return peer in self._learners

    def has_quorum(self, *, without: Container[str] = ()) -> bool:
        """Return whether a majority has followed this leader within the maximum election timeout.

        This uses the time when the acknowledged messages were sent, not when the responses were
        read. Responses that waited in a socket while this process was stopped are stale (S6a).

        Args:
            without: The members that do not count, which may include this replica.
        """
        since_s = self._now_s() - self._timeouts.max_s
        following = int(self._replica_id not in without)
        for peer in self._voters:  # A plain loop is faster, and each step calls this often.
            if peer in self._learners or peer in without:
                continue
            if self._followers[peer].contact_s > since_s:
                following += 1
        return is_majority(following, len(self._voters) + 1)

    def send_heartbeats(self) -> int:
        """Start a heartbeat round for reads, and return its first sequence.

        A follower that acknowledges this sequence or a later one still followed this leader after
        the call. Regular heartbeats continue, so a round is never retried.
        """
        sequence = self._next_sequence()
        for peer in self._followers:
            self._outbox.send(peer, Heartbeat(self._next_sequence()))
        return sequence

    def has_quorum_acked(self, sequence: int) -> bool:
        acked = 1 + sum(f.acked_sequence >= sequence for f in self._counted())
        return is_majority(acked, len(self._voters) + 1)

    def follower(self, peer: str) -> Progress:
        """Return the peer's progress, or an empty record if there is none."""
        return self._followers.get(peer) or Progress()

    def run_timer(self) -> None:
        if not self._core.is_leader:
            self.snapshot_sender.end_all()
            for peer, follower in self._followers.items():
                if follower.is_paused:
                    self._resume(peer, follower)
            return
        if not self.has_quorum():
            # Others may have elected a new leader. Stepping down lets clients look for it (section
            # 6.2); pysyncobj does so only for a newer term.
            self._core.adopt_term(self._core.term + 1)
            return
        for peer, follower in self._followers.items():
            if self._now_s() >= follower.resumes_s:
                self._resume(peer, follower)
                self._send_soon()
        if self._now_s() >= self._commit_index_due_s:
            self._commit_index_due_s = math.inf
            self._send_commit_index()
        if self._now_s() < self.next_heartbeat_s:
            return
        self.next_heartbeat_s = self._now_s() + self._heartbeat_s
        for peer, follower in self._followers.items():
            if follower.is_paused:
                self._outbox.send(peer, Heartbeat(self._next_sequence()))
        self.snapshot_sender.run_timer()
        self._measure_quorum_delay()

    def _measure_quorum_delay(self) -> None:
        """Adapt the timeouts to the time in which a majority responds.

        A delay counts only after the responses have arrived. Otherwise an isolated leader would
        keep extending its own timeout.
        """
        contacts_s = sorted([self._now_s(), *(follower.contact_s for follower in self._counted())])
        quorum_contact_s = contacts_s[-self._quorum_size]
        if quorum_contact_s > self._quorum_contact_s:
            self._timeouts.record_delay(self._quorum_delay_s)
        self._quorum_contact_s = quorum_contact_s
        self._quorum_delay_s = self._now_s() - quorum_contact_s - self._heartbeat_s

    def _send_commit_index(self) -> None:
        commit_index = self._core.commit_index
        for peer, follower in self._followers.items():
            sent_index = follower.sent_index
            if sent_index is None or follower.probe_sequence is not None or follower.is_paused:
                continue
            if follower.sent_commit_index < commit_index:
                prev_term = self._wal.term_at(sent_index)
                assert prev_term is not None
                self._send(
                    peer, Append(self._next_sequence(), sent_index, prev_term, commit_index, ())
                )

    def send_snapshot(self, peer: str) -> None:
        follower = self._followers[peer]
        follower.is_paused = True
        follower.resumes_s = math.inf
        self._core.disconnected(peer)
        if peer in self._outbox.open_sessions:
            self.snapshot_sender.begin(peer)

    def send_append(
        self,
        peer: str,
        *,
        prev_index: int,
        prev_term: int,
        entries: Sequence[LogEntry],
        commit_index: int,
    ) -> None:
        if peer not in self._outbox.open_sessions:
            return
        follower = self._followers[peer]
        now_s = self._now_s()
        if follower.probe_sequence is not None:
            timeout_s = _PROBE_TIMEOUT_HEARTBEATS * self._heartbeat_s
            if follower.probe_sent_s is not None and now_s - follower.probe_sent_s < timeout_s:
                # N5: more appends at an index that may be wrong only cause more rejections.
                self._outbox.send(peer, Heartbeat(self._next_sequence()))
                return
            follower.probe_sent_s = now_s
        elif follower.sent_index is not None and follower.sent_index >= prev_index:
            # After each response, pysyncobj resends all later entries. A session is ordered and
            # lossless, so skip the entries that were already sent in it (S2).
            skipped = min(follower.sent_index - prev_index, len(entries))
            entries = entries[skipped:]
            if entries:
                prev_index += skipped
            else:
                prev_index = follower.sent_index
            prev_term_held = self._wal.term_at(prev_index)
            assert prev_term_held is not None
            prev_term = prev_term_held
            if not entries and now_s - follower.append_sent_s < self._heartbeat_s / 2:
                return
        append = self._append(follower, prev_index, prev_term, commit_index, tuple(entries))
        self._send(peer, append)
        follower.sent_index = max(follower.sent_index or 0, prev_index + len(entries))
        if entries:
            self._apply_flow_control(peer, follower, entries)

    def on_matched(self, peer: str, echo: int, matched_below: int) -> None:
        follower = self._followers[peer]
        self._record_contact(follower, echo)
        is_usual = peer not in self._learners and not follower.is_paused
        self.has_work = self.has_work or not is_usual
        if follower.probe_sequence is not None and echo >= follower.probe_sequence:
            follower.probe_sequence = None
            follower.probe_sent_s = None
            self._send_soon()
        matched_index = min(matched_below - 1, self._wal.last_index)
        follower.matched_index = max(follower.matched_index, matched_index)
        while follower.inflight and follower.inflight[0][0] <= follower.matched_index:
            follower.inflight_bytes -= follower.inflight.popleft()[1]
        if self.snapshot_sender.is_done(peer, follower.matched_index):
            self.snapshot_sender.end(peer)
            follower.forget_session()
            self._core.receive_retry(peer, follower.matched_index + 1)
            self._resume(peer, follower)
        elif self.snapshot_sender.is_sending_to(peer):
            pass
        elif follower.is_paused:
            self._resume_if_possible(peer, follower)
        if peer in self._learners:
            # Send what follows, but do not count what the learner has.
            self._core.receive_retry(peer, follower.matched_index + 1)
        self._count_acknowledgements()

    def on_retry(self, peer: str, echo: int, retry_from: int) -> None:
        follower = self._followers[peer]
        self._record_contact(follower, echo)
        if self.snapshot_sender.is_sending_to(peer):
            # This responds to an append from before the snapshot transfer.
            self._core.receive_alive(peer)
            return
        if follower.probe_sequence is not None and echo < follower.probe_sequence:
            # N5: this responds to an append from before the probe.
            self._core.receive_alive(peer)
            return
        follower.forget_session()
        follower.probe_sequence = self._sequence + 1
        if follower.is_paused:
            self._resume(peer, follower)
        self._core.receive_retry(peer, max(2, min(retry_from, self._wal.last_index + 1)))
        self._send_soon()

    def on_heartbeat_response(self, peer: str, echo: int) -> None:
        self._record_contact(self._followers[peer], echo)
        self._core.receive_alive(peer)

    def on_snapshot_progress(self, peer: str, echo: int, progress: SnapshotProgress) -> None:
        # N19: a follower that receives a snapshot sends no other responses for a long time.
        self.on_heartbeat_response(peer, echo)
        self.snapshot_sender.on_progress(peer, echo, progress)

    def log_became_durable(self) -> None:
        if self._core.is_leader:
            self._count_acknowledgements()

    def session_closed(self, peer: str) -> None:
        follower = self._followers[peer]
        follower.forget_session()
        follower.is_paused = False
        follower.resumes_s = math.inf
        self.snapshot_sender.end(peer)
        if peer in self._learners and peer not in self._voters:
            del self._followers[peer]
        elif peer in self._learners:
            # What the learner's disk acknowledged must never count under the member's name.
            self._followers[peer] = Progress()
        self._learners.discard(peer)

    def _counted(self) -> Iterator[Progress]:
        return (self._followers[peer] for peer in self._voters if peer not in self._learners)

    def _count_acknowledgements(self) -> None:
        """Let pysyncobj count what the followers have acknowledged, as far as that is safe."""
        countable_index = self._countable_index()
        if self.seal is not None and not self.is_seal_replicated(self.seal):
            # Only a member with the seal can lead next, so each of their majorities needs one.
            countable_index = min(countable_index, self.seal.base_index - 1)
        for peer in self._voters:
            follower = self._followers[peer]
            index = min(follower.matched_index, countable_index)
            if index <= follower.counted_index or peer in self._learners:
                continue
            follower.counted_index = index
            if index > self._core.commit_index:
                self.has_work = True
            self._core.receive_matched(peer, index + 1)

    def _countable_index(self) -> int:
        """Return the highest index for which pysyncobj may count acknowledgements.

        pysyncobj counts the leader for every entry in its log, synced or not (R7). That is true up
        to the leader's durable index. It is harmless for an entry that the followers alone have on
        a majority of all disks, so a commit need not wait for the leader's disk (section 10.2.1).
        """
        durable_index = self._wal.durable_index
        if durable_index == self._wal.last_index:
            return durable_index
        matched = sorted(follower.matched_index for follower in self._counted())
        if len(matched) < self._quorum_size:
            return durable_index
        return max(durable_index, matched[-self._quorum_size])

    def _record_contact(self, follower: Progress, echo: int) -> None:
        if echo <= self._sequence:
            follower.record_response(echo, self._now_s())

    def _next_sequence(self) -> int:
        self._sequence = max(self._sequence + 1, int(self._now_s() * 1e6))
        return self._sequence

    def _append(
        self,
        follower: Progress,
        prev_index: int,
        prev_term: int,
        commit_index: int,
        entries: tuple[LogEntry, ...],
    ) -> Append:
        """Return a new append, or the last one, already encoded, if only the sequence differs.

        With an older sequence, the response proves contact at a slightly earlier time, which is
        safe. Probes distinguish responses by their sequence, so they always get a new one.
        """
        last = self._last_append
        sequence = self._next_sequence()
        if (
            last is not None
            and last.commit_index == commit_index
            and (last.prev_index, last.prev_term) == (prev_index, prev_term)
            and sequence - last.sequence < _SHARED_MAX_US
            and follower.probe_sequence is None
            and last.entries == entries
        ):
            return last
        self._last_append = Append(sequence, prev_index, prev_term, commit_index, entries)
        return self._last_append

    def _send(self, peer: str, append: Append) -> None:
        follower = self._followers[peer]
        self._outbox.send(peer, append)
        follower.append_sent_s = self._now_s()
        follower.sent_commit_index = append.commit_index

    def _apply_flow_control(
        self, peer: str, follower: Progress, entries: Sequence[LogEntry]
    ) -> None:
        size_bytes = sum(len(command) + _ENTRY_COST_BYTES for command, _, _ in entries)
        follower.inflight.append((entries[-1][1], size_bytes))
        follower.inflight_bytes += size_bytes
        if follower.inflight_bytes > _INFLIGHT_BYTES_MAX and not follower.is_paused:
            # N11: pysyncobj would now send the whole backlog, unless the peer is disconnected.
            follower.is_paused = True
            follower.paused_s = self._now_s()
            self._core.disconnected(peer)

    def _resume_if_possible(self, peer: str, follower: Progress) -> None:
        """Resume sending to a paused follower that has acknowledged enough."""
        if follower.matched_index + _FAR_BEHIND_ENTRIES < self._core.commit_index:
            # The follower is far behind, so no commit waits for it. Pause for as long as the last
            # batch took, to leave CPU time to other replicas on this machine.
            if not follower.inflight and follower.resumes_s == math.inf:
                now_s = self._now_s()
                rest_s = min(now_s - follower.paused_s, self._heartbeat_s)
                follower.resumes_s = now_s + rest_s
        elif follower.inflight_bytes <= _INFLIGHT_BYTES_MAX // 2:
            self._resume(peer, follower)
            self._send_soon()

    def _send_soon(self) -> None:
        self._core.send_soon()
        self.has_work = True

    def _resume(self, peer: str, follower: Progress) -> None:
        follower.is_paused = False
        follower.resumes_s = math.inf
        if peer in self._outbox.open_sessions:
            self._core.connected(peer)
