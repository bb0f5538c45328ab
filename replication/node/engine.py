"""One replica as a state machine, driven by frames, sessions, fsyncs and time.

The engine never blocks or starts anything, so both an event loop and the simulator can drive it.
After `wake`, the driver calls `step`, runs what `take_flush` and `take_job` return, and calls
`step` again at `next_deadline_s`. It also calls `process_sampled` several times per second.
"""

import math
from collections.abc import Callable, Mapping
from functools import partial
from random import Random

from msgspec.structs import replace

from trimast.replication.config import ReplicationConfig
from trimast.replication.health import ElectionCause, HealthReport
from trimast.replication.membership import (
    ChangeListener,
    MembershipChange,
    MembershipStatus,
    NewMember,
    majority_of,
)
from trimast.replication.node.fail_stop import FailStop
from trimast.replication.observer import LogObserver
from trimast.replication.raft.applier import Applier
from trimast.replication.raft.compaction import Compactor
from trimast.replication.raft.health_monitor import HealthMonitor, ProcessSample
from trimast.replication.raft.proposals import Proposals
from trimast.replication.raft.timeouts import ElectionTimeouts
from trimast.replication.reconfiguration.participation import Participation
from trimast.replication.reconfiguration.raft_instance import RaftInstance, ReplicaParts
from trimast.replication.reconfiguration.store import MembershipStore
from trimast.replication.replicated_log import (
    LeadershipListener,
    LogStatus,
    OutcomeListener,
    PeerStatus,
    ReadListener,
    TransferListener,
)
from trimast.replication.state_machine import Restoration, StateMachine
from trimast.replication.storage import entry
from trimast.replication.storage.data_directory import probe_disk
from trimast.replication.storage.files import Directory
from trimast.replication.storage.job_queue import Job, JobQueue
from trimast.replication.storage.snapshot_file import SnapshotInfo
from trimast.replication.storage.snapshot_store import SnapshotStore
from trimast.replication.storage.wal import Wal
from trimast.replication.storage.wal_segments import Flush
from trimast.replication.transport import wire
from trimast.replication.transport.messages import NewerConfiguration, ReplicaInfo, StaleDisk
from trimast.replication.transport.outbox import Links


class Engine:
    """Implements `ReplicatedLog` without performing I/O of its own.

    Args:
        state_machine: Holds the state of the store's newest snapshot, if there is one.
        membership: The membership store in the same data directory as `wal` and `store`.
        files: The data directory.
        now_s: A `ListeningClock`, which excludes the time in which messages could not be read.
        real_s: A monotonic clock that includes that time.
        wake: Asks the driver to call `step` soon. It is called often.
    """

    def __init__(
        self,
        config: ReplicationConfig,
        *,
        state_machine: StateMachine,
        listener: LeadershipListener,
        observer: LogObserver,
        wal: Wal,
        store: SnapshotStore,
        membership: MembershipStore,
        files: Directory,
        links: Links,
        now_s: Callable[[], float],
        real_s: Callable[[], float],
        random: Random,
        wake: Callable[[], None],
        fail_stop: FailStop,
    ) -> None:
        self._config = config
        self._observer = observer
        self._wal = wal
        self._membership = membership
        self._wake = wake
        self._fail_stop = fail_stop
        self._now_s = now_s
        self._files = files
        self._links = links
        self._health = HealthMonitor(config.replica_id, real_s=real_s, listening_s=now_s)
        self._timeouts = ElectionTimeouts(config, now_s)
        self._jobs = JobQueue()
        self._compactor = Compactor(
            config,
            store=store,
            files=files,
            state_machine=state_machine,
            wal=wal,
            jobs=self._jobs,
            observer=observer,
            now_s=now_s,
            needed_from=lambda: self._instance.replicator.snapshot_sender.needed_from(),
            being_sent=lambda: self._instance.replicator.snapshot_sender.being_sent,
        )
        self._proposals = Proposals(config, now_s=now_s, observer=observer)
        self._applier = Applier(
            config,
            state_machine=state_machine,
            wal=wal,
            proposals=self._proposals,
            observer=observer,
            applied_index=1 if store.newest is None else store.newest.index,
            now_s=now_s,
            on_entry=self._entry_applied,
        )
        self._notifier = LeadershipNotifier(
            listener,
            instance=lambda: self._instance,
            applied_term=self._find_applied_term,
            proposals=self._proposals,
            observer=observer,
        )
        self._is_stopped = self._is_stepping = False
        self._stopping_peers: set[str] = set()
        parts = ReplicaParts(
            config=config,
            membership=membership,
            wal=wal,
            store=store,
            state_machine=state_machine,
            jobs=self._jobs,
            observer=observer,
            links=links,
            install=self._install,
            health=self._health,
            timeouts=self._timeouts,
            now_s=now_s,
            random=random,
        )
        self._participation = Participation(
            parts,
            applied_index=lambda: self._applier.applied_index,
            before_end=self._notifier.step_down,
            wake=wake,
        )

    # Called by the application.

    def propose(self, command: bytes, on_outcome: OutcomeListener, weight: int = 1) -> None:
        if self._has_stopped:
            return
        self._proposals.is_short_of_space = self._instance.is_short_of_space
        self._proposals.add(command, on_outcome, weight, is_leading=self.is_leading)
        if not self._is_stepping:
            self._wake()

    def read(self, on_outcome: ReadListener) -> None:
        if self._has_stopped:
            return
        self._instance.reads.add(on_outcome, is_leading=self.is_leading)
        self._wake()

    def transfer_leadership(
        self,
        to: str | None,
        on_outcome: TransferListener,
        cause: ElectionCause = ElectionCause.REQUESTED,
    ) -> None:
        if self._has_stopped:
            return
        self._instance.transfer.begin(to, on_outcome, cause=cause, is_leading=self.is_leading)
        self._wake()

    def change_members(self, change: MembershipChange, on_outcome: ChangeListener) -> None:
        if self._has_stopped:
            return
        self._instance.member_changer.begin(change, on_outcome, is_leading=self.is_leading)
        self._wake()

    def set_roster(self, roster: Mapping[str, NewMember]) -> None:
        """Name the replicas that may vote. Those that are no members get the log as spares.

        A spare counts for no quorum, so replicas need not agree on the roster. Call this
        periodically: a spare at the address of a member counts only while that member is away.
        """
        if self._has_stopped:
            return
        with self._fail_stop:
            self._stopping_peers &= {*roster, *self._instance.voters}
            self._participation.set_roster(roster)

    def announce_stop(self) -> None:
        """Tell the peers that the coming absence of this replica is planned."""
        if not self._has_stopped:
            self._health.announce_stop()
            self._send_health_report()

    def membership(self) -> MembershipStatus:
        return self._participation.status()

    @property
    def applied_index(self) -> int:
        return self._applier.applied_index

    def status(self) -> LogStatus:
        return LogStatus(
            replica_id=self._config.replica_id,
            leader_id=self.leader_id,
            leading=self.is_leading,
            term=self._instance.core.term,
            commit_index=self._instance.core.commit_index,
            applied_index=self._applier.applied_index,
            leader_commit_index=self._instance.leader_commit_index,
            last_index=self._wal.last_index,
            entries_committed=self._applier.entries_committed,
            commands_committed=self._applier.commands_committed,
            is_short_of_space=self._participation.is_short_of_space,
            election=self._instance.elections.last_election(),
            election_cause=self._instance.elections.cause,
            election_timeout_s=self._timeouts.min_s,
            health=self._health.report,
            sync_age_s=self._health.sync_age_s,
            can_commit=self._instance.can_commit,
            zone=self._config.zone,
        )

    @property
    def is_leading(self) -> bool:
        return (
            not self._has_stopped
            and self._notifier.term is not None
            and self._instance.core.is_leader
            and self._instance.replicator.has_quorum()
        )

    @property
    def leader_id(self) -> str | None:
        if self._has_stopped:
            return None
        return self._instance.elections.known_leader

    @property
    def open_sessions(self) -> frozenset[str]:
        return frozenset(self._participation.peer_infos)

    @property
    def info(self) -> ReplicaInfo:
        """The replica's durable state, which is sent to a peer when a session opens."""
        return self._participation.info

    def peer_status(self, peer: str) -> PeerStatus:
        info = self._participation.peer_infos.get(peer)
        status = PeerStatus(
            replica_id=peer,
            connected=info is not None,
            zone="" if info is None else info.zone,
            is_outdated=self._participation.is_outdated_spare(peer),
            is_stopping=peer in self._stopping_peers,
            health=self._health.report_of(peer),
        )
        if not self._instance.core.is_leader:
            return status
        follower = self._instance.replicator.follower(peer)
        return replace(
            status,
            contact_ago_ms=max(0, round((self._now_s() - follower.contact_s) * 1000)),
            lag_entries=max(0, self._wal.last_index - follower.matched_index),
            round_trip_ms=follower.round_trip_s * 1000 or None,
            is_unconfirmed=peer in self._instance.voters and not follower.acked_sequence,
        )

    # Called by the driver.

    def session_opened(self, peer: str, info: ReplicaInfo) -> None:
        if self._has_stopped:
            return
        with self._fail_stop:
            self._stopping_peers.discard(peer)
            self._participation.session_opened(peer, info)
            if self._health.report.is_stopping:
                # A new session counts as a return, but each change of members opens new ones.
                self._send_health_report()
            self._wake()

    def session_closed(self, peer: str, *, by_peer: bool) -> None:
        """Handle a closed session. `by_peer` is also true if the peer's process was killed."""
        if self._has_stopped:
            return
        with self._fail_stop:
            self._health.forget(peer)
            self._participation.session_closed(peer, by_peer=by_peer)
            if peer in self._instance.voters:
                # Until they hear this, followers take a dead member for a fault of their own link.
                self._health.mark_unreachable(peer)
                self._send_health_report()
            self._wake()

    def received(self, peer: str, frame: bytes) -> None:
        """Handle a frame. Raises `wire.MalformedFrame`, without any effect, if it is invalid."""
        if self._has_stopped or peer not in self._participation.peer_infos:
            return
        message = wire.decode(frame)
        with self._fail_stop:
            match message:
                case NewerConfiguration():
                    self._participation.on_newer_configuration(peer, message.configuration)
                case HealthReport():
                    self._health.record_report(peer, message)
                    if message.is_stopping:
                        self._stopping_peers.add(peer)
                    return
                case StaleDisk():
                    self._participation.on_stale_disk(message)
                case _:
                    self._participation.record_message(peer, message)
                    self._instance.received(peer, message)
                    if self._instance.needs_no_step(message.body):
                        return
            self._notifier.update()
            self._wake()

    def step(self) -> None:
        if self._has_stopped:
            return
        with self._fail_stop:
            if self._participation.run():
                self._is_stepping = True
                self._step()
                self._is_stepping = False

    def next_deadline_s(self) -> float:
        """Return the latest time at which to call `step` again, or infinity after a stop."""
        if self._has_stopped or self._participation.is_waiting_for_disk:
            return math.inf
        return min(
            self._instance.next_deadline_s(),
            self._proposals.next_deadline_s(),
            self._participation.next_deadline_s(),
        )

    def space_changed(self, *, is_short: bool) -> None:
        """Record that the disk has run low on space, or has enough space again."""
        self._participation.is_short_of_space = is_short
        if not self._has_stopped:
            self._check_health()

    def process_sampled(self, sample: ProcessSample) -> None:
        """Record a sample of this process, and check the health if that is due."""
        if self._has_stopped:
            return
        with self._fail_stop:
            self._health.record_sample(sample)
            self._timeouts.record_cpu_wait(sample.wait_s)
            self._config.on_cpu_wait(sample.wait_s)
            if self._health.is_check_due:
                self._check_health()

    def take_flush(self) -> Flush | None:
        if self._has_stopped:
            return None
        return self._start_write(self._wal.take_flush())

    def flushed(self, flush: Flush, duration_s: float) -> None:
        if self._has_stopped:
            return
        with self._fail_stop:
            if flush.size_bytes:
                self._observer.log_synced(duration_s, flush.size_bytes)
            self._health.write_finished(sync_s=duration_s)
            self._wal.flushed()
            self._instance.log_became_durable()
            is_quiet = self._instance.is_idle_leader or self._instance.is_following
            if (
                not is_quiet
                or self._participation.is_between_configurations
                or not self._wal.is_flushed
            ):
                self._wake()

    def take_marker(self) -> Flush | None:
        """Return the sync marker to write after an idle period, and expect `marker_written`."""
        if self._has_stopped:
            return None
        return self._start_write(self._wal.take_marker())

    def marker_written(self) -> None:
        self._health.write_finished(sync_s=None)
        self._wal.marker_written()
        if self._participation.is_between_configurations:
            self._wake()  # The next configuration begins once nothing is being written.

    def take_job(self) -> Job | None:
        """Return the next long file operation. Its steps may run in another thread."""
        if self._has_stopped:
            return None
        return self._jobs.take()

    def job_finished(self, job: Job, error: Exception | None) -> None:
        if self._has_stopped:
            return
        with self._fail_stop:
            self._jobs.finish(job, error)
            self._wake()

    def stop(self) -> None:
        """Resolve all pending requests and stop leading. Later calls do nothing."""
        if self._has_stopped:
            return
        with self._fail_stop:
            self._notifier.step_down()
            self._proposals.report_refusals()
            self._instance.reads.abandon_all()
            self._instance.transfer.abandon()
            self._instance.member_changer.abandon()
        self._is_stopped = True

    @property
    def _has_stopped(self) -> bool:
        return self._is_stopped or self._fail_stop.fatal is not None

    @property
    def _can_go_on(self) -> bool:
        instance = self._instance
        return (self._proposals.has_pending_work and instance.may_tick) or instance.has_pending_work

    @property
    def _instance(self) -> RaftInstance:
        return self._participation.instance

    def _start_write(self, flush: Flush | None) -> Flush | None:
        if flush is not None:
            self._health.write_started()
        return flush

    def _check_health(self) -> None:
        """Judge this replica, send the report to its peers, and probe the disk if it is idle."""
        instance = self._instance
        is_short_of_space = self._participation.is_short_of_space
        self._health.check(
            voters=instance.voters,
            quorum_size=majority_of(len(self._membership.configuration.members)),
            leader_id=self.leader_id,
            is_short_of_space=is_short_of_space,
            can_commit=not instance.core.is_leader or instance.can_commit,
        )
        instance.resignation.health_checked()
        self._send_health_report()
        if self._health.is_disk_idle and not is_short_of_space:
            self._wal.add_small_write("probe", partial(probe_disk, self._files))
        self._wake()

    def _send_health_report(self) -> None:
        frame = wire.encode_health_report(self._health.report)
        for peer in self._participation.peer_infos:
            self._links.send(peer, frame)

    def _step(self) -> None:
        self._instance.run_timers()
        self._instance.resignation.run(is_leading=self.is_leading)
        self._notifier.update()
        self._proposals.report_refusals()
        self._proposals.expire()
        self._instance.transfer.run(applied_index=self._applier.applied_index)
        commit_index = self._instance.core.commit_index
        last_index = self._wal.last_index
        self._tick()
        self._seal()
        self._apply()
        if self._proposals.has_pending_work and not self._participation.is_between_configurations:
            # Commits have made room for waiting proposals, or their callbacks have proposed more.
            self._tick()
        if commit_index < self._instance.core.commit_index and last_index == self._wal.last_index:
            self._instance.replicator.commit_advanced()
        if not self._participation.is_between_configurations:
            # A replica that starts from a snapshot never applies the seal in it. So this disk, and
            # every peer that may receive the snapshot, must have the next configuration first.
            self._compactor.run(self._applier.applied_index, self._membership.configuration)
        self._notifier.update()
        self._instance.reads.run(applied_index=self._applier.applied_index)
        if self._can_go_on:
            self._wake()

    def _find_applied_term(self) -> int | None:
        """Return the term of the last applied entry, or None between two configurations."""
        if self._participation.is_between_configurations:
            return None
        return self._applier.applied_term

    def _tick(self) -> None:
        core = self._instance.core
        if not self._instance.may_tick:
            return
        self._proposals.is_held = self._instance.is_holding
        if self._notifier.term is not None:
            payload = self._proposals.pack()
            if payload is not None:
                core.append(payload)
        first_new = self._wal.last_index + 1
        core.tick()
        self._instance.replicator.ticked()
        if core.is_leader and self._wal.last_index >= first_new:
            core.send()
        for index in range(first_new, self._wal.last_index + 1):
            found = self._wal.entry_at(index)
            assert found is not None
            if entry.holds_commands(found[0][1:]):
                self._proposals.logged(index)

    def _apply(self) -> None:
        if self._participation.is_between_configurations:
            return
        settled_index = self._instance.core.settled_index
        sealed = self._applier.run(settled_index, number=self._membership.configuration.number)
        if sealed is not None:
            self._participation.seal_applied(sealed)
        elif self._applier.applied_index < settled_index:
            self._wake()

    def _entry_applied(self, index: int, size_bytes: int) -> None:
        self._compactor.applied(size_bytes)
        self._instance.digester.applied(index)

    def _install(self, snapshot: SnapshotInfo, restoration: Restoration) -> None:
        """Install a leader's durable snapshot, unless the local state is newer (S4f)."""
        index = snapshot.index
        term = snapshot.term
        if index > self._applier.applied_index:
            restoration.install()
            if self._wal.term_at(index) != term:
                # The log conflicts with what was committed, or ends before the snapshot.
                self._wal.restart_after(index, term)
            self._wal.setRaftCommitIndex(index)
            self._instance.core.skip_to(index)
            self._applier.applied_index = index
            self._observer.snapshot_installed(index, snapshot.size_bytes)
        self._compactor.compact_before(snapshot)

    def _seal(self) -> None:
        member_changer = self._instance.member_changer
        configuration = member_changer.run(is_leading=self.is_leading)
        if configuration is not None:
            self._instance.core.append(entry.pack_seal(configuration))
            self._tick()
            self._instance.replicator.find_seal()
        elif member_changer.is_in_progress:
            self._tick()  # This logs the probe that comes before a seal.
        member_changer.deliver_outcomes()
        self._participation.update_learners()


class LeadershipNotifier:
    """Reports leadership changes to the listener and the observer.

    Args:
        instance: Returns the Raft instance of the current configuration.
        applied_term: Returns the term of the last applied entry, or None between configurations.

    Attributes:
        term: The term in which this replica leads, once the listener was notified; otherwise None.
    """

    def __init__(
        self,
        listener: LeadershipListener,
        *,
        instance: Callable[[], RaftInstance],
        applied_term: Callable[[], int | None],
        proposals: Proposals,
        observer: LogObserver,
    ) -> None:
        self._listener = listener
        self._instance = instance
        self._applied_term = applied_term
        self._proposals = proposals
        self._observer = observer
        self._leader_id: str | None = None
        self.term: int | None = None

    def update(self) -> None:
        """Notify the listener if leadership has changed."""
        instance = self._instance()
        core = instance.core
        leads = core.is_leader
        if self.term is not None and not (leads and core.term == self.term):
            self.step_down()
        # N24: a new leader does not know which entries its predecessors have committed until an
        # entry of its own term is committed (section 6.4, step 1). Before that, it would serve
        # stale state.
        if leads and self.term is None and self._applied_term() == core.term:
            self.term = core.term
            self._listener.leadership_gained(self.term)
        leader_id = instance.elections.known_leader
        if leader_id != self._leader_id:
            self._leader_id = leader_id
            self._observer.leader_changed(leader_id)

    def step_down(self) -> None:
        if self.term is None:
            return
        term = self.term
        self.term = None
        self._proposals.abandon_all()
        self._instance().reads.abandon_all()
        self._listener.leadership_lost(term)
