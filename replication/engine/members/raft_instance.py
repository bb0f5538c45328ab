"""Raft among the members of one configuration: its parts, and which of them handles a message.

The voters of an instance never change. The next configuration is a new instance over the same
terms and the same log, so pysyncobj never changes members, which it does unsafely (S9).
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from random import Random
from typing import Final, assert_never

from replication.config import MIB, ReplicationConfig
from replication.engine.disk.job_queue import JobQueue
from replication.engine.disk.snapshot_store import SnapshotStore
from replication.engine.disk.wal import Wal
from replication.engine.link import messages as msg
from replication.engine.link.outbox import Links, Outbox
from replication.engine.members.changing_members import ChangingMembers
from replication.engine.members.membership_store import MembershipStore
from replication.engine.raft.core import RaftCore
from replication.engine.raft.digesting import Digesting
from replication.engine.raft.elections import Elections
from replication.engine.raft.following import Following
from replication.engine.raft.leading import Leading
from replication.engine.raft.reads import Reads
from replication.engine.raft.receiving_snapshots import Install, ReceivingSnapshots
from replication.engine.raft.transferring import Transferring
from replication.membership import Configuration
from replication.observer import LogObserver
from replication.quorum import is_majority
from replication.state_machine import StateMachine

MESSAGE_BYTES: Final = 2 * MIB
"""An append holds entries until it reaches this size: more than the largest entry (S5)."""
_FROM_LEARNERS: Final = (
    msg.Matched,
    msg.Retry,
    msg.HeartbeatResponse,
    msg.SnapshotProgress,
    msg.Stale,
)
"""Messages accepted from a replica without a vote."""
_ROUTINE_ANSWERS: Final = (msg.Matched, msg.HeartbeatResponse)


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaParts:
    """Parts of a replica that outlast its configurations."""

    config: ReplicationConfig
    membership: MembershipStore
    wal: Wal
    store: SnapshotStore
    state_machine: StateMachine
    jobs: JobQueue
    observer: LogObserver
    links: Links
    install: Install
    now_s: Callable[[], float]
    random: Random


class RaftInstance:
    """
    Attributes:
        voters: ids of all other members.
    """

    def __init__(self, parts: ReplicaParts, peer_infos: Mapping[str, msg.ReplicaInfo]) -> None:
        config, wal, store, now_s = parts.config, parts.wal, parts.store, parts.now_s
        self._membership = parts.membership
        self._wal = wal
        members = parts.membership.configuration.members
        self.voters: Final = tuple(sorted(set(members) - {parts.membership.replica_id}))
        self._outbox = outbox = Outbox(wal, parts.links)
        self.core: Final = RaftCore(
            replica_id=config.replica_id,
            peers=self.voters,
            wal=wal,
            heartbeat_ms=config.heartbeat_ms,
            message_bytes=MESSAGE_BYTES,
        )
        self.elections: Final = Elections(
            config,
            voters=self.voters,
            may_vote=lambda: parts.membership.is_voter,
            may_campaign=self.may_campaign,
            core=self.core,
            wal=wal,
            outbox=outbox,
            now_s=now_s,
            random=parts.random,
        )
        self._following = Following(
            core=self.core,
            wal=wal,
            outbox=outbox,
            elections=self.elections,
            now_s=now_s,
            ack_interval_s=config.heartbeat_ms / 2000,
        )
        self.leading: Final = Leading(
            config,
            voters=self.voters,
            core=self.core,
            wal=wal,
            outbox=outbox,
            store=store,
            now_s=now_s,
        )
        self.core.send_through(
            leader=self.leading, follower=self._following, candidate=self.elections
        )
        self._receiving = ReceivingSnapshots(
            core=self.core,
            wal=wal,
            outbox=outbox,
            following=self._following,
            store=store,
            state_machine=parts.state_machine,
            jobs=parts.jobs,
            observer=parts.observer,
            install=parts.install,
        )
        self.digesting: Final = Digesting(
            config,
            peers=self.voters,
            core=self.core,
            outbox=outbox,
            store=store,
            state_machine=parts.state_machine,
            jobs=parts.jobs,
            observer=parts.observer,
        )
        self.transferring: Final = Transferring(
            config,
            voters=self.voters,
            core=self.core,
            wal=wal,
            outbox=outbox,
            elections=self.elections,
            leading=self.leading,
            now_s=now_s,
        )
        self.reads: Final = Reads(config, core=self.core, leading=self.leading, now_s=now_s)
        self.changing: Final = ChangingMembers(
            config,
            membership=parts.membership,
            core=self.core,
            wal=wal,
            leading=self.leading,
            peer_infos=peer_infos,
            now_s=now_s,
        )

    def may_campaign(self) -> bool:
        """Whether this replica may be a candidate: the configuration names its disk, and its log
        reaches the entry with which the configuration begins.

        A log that ends earlier lacks entries that the members of the configuration before have
        committed. The up-to-date check of the voters cannot notice that: they may lack them too.
        """
        configuration = self._membership.configuration
        base_index = configuration.base_index
        if not self._membership.is_voter or self._wal.durable_index < base_index:
            return False
        # What follows the base was matched with a leader of this configuration: so was the base.
        is_beyond = self._wal.last_index > base_index
        return is_beyond or self._wal.term_at(base_index) == configuration.base_term

    @property
    def may_tick(self) -> bool:
        # Without peers pysyncobj commits in the tick what is in the log: it must be durable first.
        return bool(self.voters) or self._wal.durable_index == self._wal.last_index

    @property
    def can_go_on(self) -> bool:
        """There is work to do now, for which no event will cause another step."""
        return self.reads.can_go_on or self.transferring.can_go_on or self.changing.can_go_on

    @property
    def is_holding(self) -> bool:
        """No entry may be added to the log for now."""
        return self.transferring.is_holding or self.changing.is_holding

    @property
    def is_short_of_space(self) -> bool:
        """This replica's log must not grow, or those of most replicas cannot."""
        transferring = self.transferring
        return transferring.is_short_of_space or not transferring.has_quorum_with_space

    @property
    def is_idle_leader(self) -> bool:
        """This replica leads others, and a step would find nothing to do before the next deadline:
        no answer has advanced anything, and no read, transfer or change waits for one."""
        return (
            self.core.is_leader
            and bool(self.voters)
            and not self.leading.has_work
            and not self.reads.is_under_way
            and not self.transferring.is_under_way
            and not self.changing.is_under_way
        )

    def needs_no_step(self, body: msg.Body) -> bool:
        """A step after this message would find nothing to do."""
        return isinstance(body, _ROUTINE_ANSWERS) and self.is_idle_leader

    @property
    def is_following(self) -> bool:
        return not self.core.is_leader and self.core.leader_id is not None

    @property
    def leader_commit_index(self) -> int:
        """As `LogStatus` has it."""
        leads = self.core.is_leader
        return self.core.commit_index if leads else self._following.leader_commit_index

    def next_deadline_s(self) -> float:
        timers = self.leading if self.core.is_leader else self.elections
        others = (self.transferring.deadline_s, self.reads.next_deadline_s())
        return min(timers.deadline_s, *others, self.changing.deadline_s)

    def has_spread(self, configuration: Configuration) -> bool:
        """Whether a majority of its members has the entry that it begins with."""
        index = configuration.base_index
        have = sum(
            name == self._membership.replica_id
            or self.leading.follower(name).matched_index >= index
            for name in configuration.members
        )
        return is_majority(have, len(configuration.members))

    def run_timers(self) -> None:
        self.leading.run_timer()
        self.elections.run_timer()

    def space_changed(self, *, is_short: bool) -> None:
        self._outbox.space_changed(is_short=is_short)
        self._following.is_short_of_space = is_short
        self.elections.is_short_of_space = is_short
        self.transferring.is_short_of_space = is_short

    def log_became_durable(self) -> None:
        self._following.log_became_durable()
        self.leading.log_became_durable()

    def has_session(self, peer: str) -> bool:
        return peer in self._outbox.open_sessions

    def session_opened(self, peer: str, *, is_learner: bool) -> None:
        self._outbox.open_sessions.add(peer)
        self.leading.session_opened(peer, is_learner=is_learner)
        if peer in self.voters:
            self.core.connected(peer)
            self.digesting.session_opened(peer)
        else:
            assert is_learner, "only members vote"
            self.core.add_learner(peer)

    def session_closed(self, peer: str, *, by_peer: bool) -> None:
        if not self.has_session(peer):
            return
        self._outbox.open_sessions.discard(peer)
        self.leading.session_closed(peer)
        self._following.session_closed(peer)
        self.elections.session_closed(peer, by_peer=by_peer)
        if peer in self.voters:
            self.core.disconnected(peer)
        else:
            self.core.remove_learner(peer)

    def end(self) -> None:
        """Sends and accepts nothing any more. Leadership was lost before."""
        self._outbox.open_sessions.clear()
        self._receiving.abandon()
        self.leading.sending.end_all()
        self.reads.abandon_all()
        self.transferring.abandon()

    def received(self, peer: str, envelope: msg.Envelope) -> None:
        if not self.has_session(peer):
            return
        term, body = envelope.term, envelope.body
        self.transferring.note_space(peer, is_short=envelope.is_short_of_space)
        if self.leading.is_learner(peer) and not isinstance(body, _FROM_LEARNERS):
            return
        match body:
            case msg.Append():
                self._following.on_append(peer, term, body)
            case msg.Heartbeat():
                self._following.on_heartbeat(peer, term, body)
            case msg.SnapshotPart():
                self._receiving.on_part(peer, term, body)
            case msg.Matched() | msg.Retry() | msg.HeartbeatResponse() | msg.SnapshotProgress():
                self._received_answer(peer, envelope)
            case msg.PreVoteRequest():
                self.elections.on_pre_vote_request(peer, body)
            case msg.PreVote():
                self.elections.on_pre_vote(peer, term, body)
            case msg.VoteRequest():
                self.elections.on_vote_request(peer, term, body)
            case msg.Vote():
                self.elections.on_vote(peer, term)
            case msg.Stale():
                self.elections.on_stale(term)
            case msg.TimeoutNow():
                self.elections.on_timeout_now(peer, term)
            case msg.StateDigest():
                self.digesting.on_digest(peer, body)
            case _:
                assert_never(body)

    def _received_answer(self, peer: str, envelope: msg.Envelope) -> None:
        if envelope.term > self.core.term:
            self.core.adopt_term(envelope.term)
            return
        if envelope.term < self.core.term or not self.core.is_leader:
            # S1: an answer to the leader of another term proves nothing about this leader's log,
            # even if both are the same replica. Entries may have been replaced in between.
            return
        match envelope.body:
            case msg.Matched(matched_below):
                self.leading.on_matched(peer, envelope.echo, matched_below)
            case msg.Retry(retry_from):
                self.leading.on_retry(peer, envelope.echo, retry_from)
            case msg.SnapshotProgress() as progress:
                self.leading.on_snapshot_progress(peer, envelope.echo, progress)
            case _:
                self.leading.on_heartbeat_answer(peer, envelope.echo)
