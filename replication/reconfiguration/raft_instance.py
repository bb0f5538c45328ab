"""Raft within one configuration: connects its components and routes messages to them.

The voters of an instance never change. The next configuration is a new instance over the same terms
and the same log, so pysyncobj never changes members, which it does unsafely (S9).
"""

from collections.abc import Callable, Mapping
from random import Random
from typing import Final, assert_never

from msgspec import Struct

from trimast.model.units import MIB
from trimast.replication.config import ReplicationConfig
from trimast.replication.observer import LogObserver
from trimast.replication.raft.core import RaftCore
from trimast.replication.raft.digests import Digester
from trimast.replication.raft.elections import Elections
from trimast.replication.raft.follower import Follower
from trimast.replication.raft.health_monitor import HealthMonitor
from trimast.replication.raft.leader import Replicator
from trimast.replication.raft.leadership_transfer import LeadershipTransfer
from trimast.replication.raft.reads import Reads
from trimast.replication.raft.resignation import Resignation
from trimast.replication.raft.snapshot_receiver import Install, SnapshotReceiver
from trimast.replication.raft.timeouts import ElectionTimeouts
from trimast.replication.reconfiguration.member_changes import MembershipChanger
from trimast.replication.reconfiguration.store import MembershipStore
from trimast.replication.state_machine import StateMachine
from trimast.replication.storage.job_queue import JobQueue
from trimast.replication.storage.snapshot_store import SnapshotStore
from trimast.replication.storage.wal import Wal
from trimast.replication.transport import messages as msg
from trimast.replication.transport.outbox import Links, Outbox

MESSAGE_BYTES: Final = 2 * MIB
"""The size at which an append takes no more entries. It exceeds the largest entry (S5)."""
UNSYNCED_BYTES_MAX: Final = 64 * MIB
"""How far a leader's log may run ahead of its disk. Flow control bounds that for followers."""
_FROM_LEARNERS: Final = (
    msg.Matched,
    msg.Retry,
    msg.HeartbeatResponse,
    msg.SnapshotProgress,
    msg.Stale,
)
"""The messages that are accepted from a learner."""
_ROUTINE_RESPONSES: Final = (msg.Matched, msg.HeartbeatResponse)


class ReplicaParts(Struct, frozen=True, kw_only=True):
    """The components of a replica that outlive its configurations."""

    config: ReplicationConfig
    membership: MembershipStore
    wal: Wal
    store: SnapshotStore
    state_machine: StateMachine
    jobs: JobQueue
    observer: LogObserver
    links: Links
    install: Install
    health: HealthMonitor
    timeouts: ElectionTimeouts
    now_s: Callable[[], float]
    random: Random


class RaftInstance:
    """One Raft group with fixed voters.

    Attributes:
        voters: The ids of all other members.
    """

    def __init__(self, parts: ReplicaParts, peer_infos: Mapping[str, msg.ReplicaInfo]) -> None:
        config = parts.config
        wal = parts.wal
        store = parts.store
        now_s = parts.now_s
        self._membership = parts.membership
        self._wal = wal
        self._health = parts.health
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
            health=parts.health,
            timeouts=parts.timeouts,
            now_s=now_s,
            random=parts.random,
        )
        self._follower = Follower(
            core=self.core,
            wal=wal,
            outbox=outbox,
            elections=self.elections,
            now_s=now_s,
            ack_interval_s=config.heartbeat_ms / 2000,
        )
        self.replicator: Final = Replicator(
            config,
            voters=self.voters,
            base_index=parts.membership.configuration.base_index,
            core=self.core,
            wal=wal,
            outbox=outbox,
            store=store,
            timeouts=parts.timeouts,
            now_s=now_s,
        )
        self.core.set_senders(
            leader=self.replicator, follower=self._follower, candidate=self.elections
        )
        self._snapshot_receiver = SnapshotReceiver(
            core=self.core,
            wal=wal,
            outbox=outbox,
            follower=self._follower,
            store=store,
            state_machine=parts.state_machine,
            jobs=parts.jobs,
            observer=parts.observer,
            install=parts.install,
        )
        self.digester: Final = Digester(
            config,
            peers=self.voters,
            core=self.core,
            outbox=outbox,
            store=store,
            state_machine=parts.state_machine,
            jobs=parts.jobs,
            observer=parts.observer,
        )
        self.transfer: Final = LeadershipTransfer(
            config,
            voters=self.voters,
            core=self.core,
            wal=wal,
            outbox=outbox,
            elections=self.elections,
            replicator=self.replicator,
            health=parts.health,
            timeouts=parts.timeouts,
            now_s=now_s,
        )
        self.resignation: Final = Resignation(
            core=self.core,
            elections=self.elections,
            transfer=self.transfer,
            health=parts.health,
            now_s=now_s,
        )
        self.reads: Final = Reads(config, core=self.core, replicator=self.replicator, now_s=now_s)
        self.member_changer: Final = MembershipChanger(
            config,
            membership=parts.membership,
            core=self.core,
            wal=wal,
            replicator=self.replicator,
            transfer=self.transfer,
            health=parts.health,
            peer_infos=peer_infos,
            now_s=now_s,
        )

    def may_campaign(self) -> bool:
        """Return whether the configuration names this disk and the log reaches the last seal.

        A shorter log lacks entries that the previous configuration committed. The voters'
        up-to-date check cannot detect that, since the voters may lack those entries too.
        """
        configuration = self._membership.configuration
        base_index = configuration.base_index
        if not self._membership.is_voter or self._wal.durable_index < base_index:
            return False
        # Entries after the base were matched with a leader of this configuration, and so was the
        # base.
        is_beyond = self._wal.last_index > base_index
        return is_beyond or self._wal.term_at(base_index) == configuration.base_term

    @property
    def may_tick(self) -> bool:
        # Without peers, a tick commits everything in the log, so the log must be durable first.
        return bool(self.voters) or self._wal.durable_index == self._wal.last_index

    @property
    def has_pending_work(self) -> bool:
        """Whether there is work for which no event will trigger another step."""
        return (
            self.reads.has_pending_work
            or self.transfer.has_pending_work
            or self.member_changer.has_pending_work
        )

    @property
    def is_holding(self) -> bool:
        """Whether appending to the log is suspended."""
        if self._wal.unsynced_bytes > UNSYNCED_BYTES_MAX:
            return True
        return self.transfer.is_holding or self.member_changer.is_holding

    @property
    def is_short_of_space(self) -> bool:
        """Whether this replica, or a majority of replicas, lacks the disk space to append."""
        transfer = self.transfer
        return transfer.is_short_of_space or not transfer.has_quorum_with_space

    @property
    def can_commit(self) -> bool:
        """See `LogStatus.can_commit`. A follower relies on its leader's report."""
        if not self.core.is_leader:
            leader_id = self.elections.known_leader
            report = self._health.report_of(leader_id)
            return leader_id is not None and (report is None or report.can_commit)
        impairments = {peer: self._health.impairment_of(peer) for peer in self.voters}
        impairments[self._membership.replica_id] = self._health.report.impairment
        unwritable = [
            name for name, found in impairments.items() if found and found.prevents_writes
        ]
        return not self.is_short_of_space and self.replicator.has_quorum(without=unwritable)

    @property
    def is_idle_leader(self) -> bool:
        """Whether this replica leads and has nothing to do before the next deadline."""
        return (
            self.core.is_leader
            and bool(self.voters)
            and not self.replicator.has_work
            and not self.reads.is_in_progress
            and not self.transfer.is_in_progress
            and not self.member_changer.is_in_progress
        )

    def needs_no_step(self, body: msg.Body) -> bool:
        """Return whether a step after this message would find nothing to do."""
        return isinstance(body, _ROUTINE_RESPONSES) and self.is_idle_leader

    @property
    def is_following(self) -> bool:
        return not self.core.is_leader and self.core.leader_id is not None

    @property
    def leader_commit_index(self) -> int:
        """See `LogStatus.leader_commit_index`."""
        if self.core.is_leader:
            return self.core.commit_index
        return self._follower.leader_commit_index

    def next_deadline_s(self) -> float:
        timers = self.replicator if self.core.is_leader else self.elections
        return min(
            timers.deadline_s,
            self.transfer.deadline_s,
            self.reads.next_deadline_s(),
            self.member_changer.next_step_s,
        )

    def run_timers(self) -> None:
        self.replicator.run_timer()
        self.elections.run_timer()

    def space_changed(self, *, is_short: bool) -> None:
        self._outbox.space_changed(is_short=is_short)
        self._follower.is_short_of_space = is_short
        self.elections.is_short_of_space = is_short
        self.transfer.is_short_of_space = is_short

    def log_became_durable(self) -> None:
        self._outbox.release()
        self._follower.log_became_durable()
        self.replicator.log_became_durable()

    def has_session(self, peer: str) -> bool:
        return peer in self._outbox.open_sessions

    def session_opened(self, peer: str, *, is_learner: bool) -> None:
        self._outbox.open_sessions.add(peer)
        self.replicator.session_opened(peer, is_learner=is_learner)
        if peer in self.voters:
            self.core.connected(peer)
            self.digester.session_opened(peer)
        else:
            assert is_learner, "only members vote"
            self.core.add_learner(peer)

    def session_closed(self, peer: str, *, by_peer: bool) -> None:
        if not self.has_session(peer):
            return
        self._outbox.session_closed(peer)
        self.replicator.session_closed(peer)
        self._follower.session_closed(peer)
        self.elections.session_closed(peer, by_peer=by_peer)
        if peer in self.voters:
            self.core.disconnected(peer)
        else:
            self.core.remove_learner(peer)

    def end(self) -> None:
        """Stop sending and accepting messages. Leadership must already have been given up."""
        self._outbox.open_sessions.clear()
        self._snapshot_receiver.abandon()
        self.replicator.snapshot_sender.end_all()
        self.reads.abandon_all()
        self.transfer.abandon()

    def received(self, peer: str, envelope: msg.Envelope) -> None:
        if not self.has_session(peer):
            return
        term = envelope.term
        body = envelope.body
        self.transfer.record_disk_space(peer, is_short=envelope.is_short_of_space)
        if self.replicator.is_learner(peer) and not isinstance(body, _FROM_LEARNERS):
            return
        match body:
            case msg.Append():
                self._follower.on_append(peer, term, body)
            case msg.Heartbeat():
                self._follower.on_heartbeat(peer, term, body)
            case msg.SnapshotPart():
                self._snapshot_receiver.on_part(peer, term, body)
            case msg.Matched() | msg.Retry() | msg.HeartbeatResponse() | msg.SnapshotProgress():
                self._received_response(peer, envelope)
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
                self.elections.on_timeout_now(peer, term, body)
            case msg.StateDigest():
                self.digester.on_digest(peer, body)
            case _:
                assert_never(body)

    def _received_response(self, peer: str, envelope: msg.Envelope) -> None:
        if envelope.term > self.core.term:
            self.core.adopt_term(envelope.term)
            return
        if envelope.term < self.core.term or not self.core.is_leader:
            # S1: a response to the leader of another term proves nothing about this leader's log,
            # even if both are the same replica. Entries may have been replaced in between.
            return
        match envelope.body:
            case msg.Matched(matched_below):
                self.replicator.on_matched(peer, envelope.echo, matched_below)
            case msg.Retry(retry_from):
                self.replicator.on_retry(peer, envelope.echo, retry_from)
            case msg.SnapshotProgress() as progress:
                self.replicator.on_snapshot_progress(peer, envelope.echo, progress)
            case _:
                self.replicator.on_heartbeat_response(peer, envelope.echo)
