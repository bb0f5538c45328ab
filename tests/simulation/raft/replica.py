"""A replica of a simulated cluster: the real engine with a simulated disk and network."""

import math
from collections.abc import Callable, Mapping
from random import Random
from typing import TYPE_CHECKING

from tests.simulation.raft.disk import PowerLoss, SimDisk
from tests.simulation.raft.recorded_state import RecordedState
from trimast.replication.config import PeerAddress, ReplicationConfig
from trimast.replication.health import ElectionCause
from trimast.replication.membership import ChangeListener, MembershipChange
from trimast.replication.node import process_sampler
from trimast.replication.node.engine import Engine
from trimast.replication.node.fail_stop import FailStop, Fatal
from trimast.replication.node.listening_clock import ListeningClock
from trimast.replication.observer import NullObserver
from trimast.replication.raft.health_monitor import ProcessSample
from trimast.replication.reconfiguration.repair import open_log
from trimast.replication.reconfiguration.store import MembershipStore
from trimast.replication.replicated_log import ProposalOutcome, ReadListener, TransferListener
from trimast.replication.storage.identity import IdentityFile
from trimast.replication.storage.job_queue import Job
from trimast.replication.storage.wal_segments import Flush
from trimast.replication.transport.messages import ReplicaInfo

if TYPE_CHECKING:
    from tests.simulation.raft.world import World

DISK_SYNC_S = 0.002
STEP_DELAY_S = 0.0001
EXIT_S = 0.005
TRANSFER_TIMEOUT_S = 1.0
NOTE_S = 0.0005
THAW_POLL_S = 0.1


class Replica(RecordedState):
    """One process, which loses its memory in a crash and restarts from its disk."""

    def __init__(self, world: World, config: ReplicationConfig) -> None:
        super().__init__(world, config.replica_id)
        self.config = config
        self.disk = SimDisk(world.random)
        self.disks = 0
        self.copy_of_disk: dict[str, bytes] = {}
        self.is_up = False
        self.is_paused = False
        self.sync_s = DISK_SYNC_S
        self.can_open_files = True
        self.is_busy = False
        """Whether its own work causes its pauses."""
        self.is_disk_frozen = False
        """Whether writes of the log hang. Snapshots continue, so they get ahead of the log."""

    def start(self) -> None:
        """A planned power failure may happen during the start."""
        assert not self.is_up
        try:
            self._start()
        except PowerLoss:
            self.is_up = False
            self.disk.lose_power()
            self._start()

    def _start(self) -> None:
        self._begin_life()
        self.contacts: Mapping[str, PeerAddress] = {}
        self.membership = self.open_disk()
        store, self.wal = open_log(
            self.disk,
            self.membership,
            segment_bytes_max=self.config.segment_bytes_max,
            new_disk_id=self._new_disk_id,
        )
        if store.newest is not None:
            restoration = self.restore(store.newest.index)
            for chunk in store.chunks(store.newest):
                restoration.take(chunk)
            restoration.install()
        self.store = store
        self.clock = ListeningClock(
            lambda: self.world.now_s, poll_interval_s=self.config.heartbeat_ms / 1000
        )
        self.engine = Engine(
            self.config,
            state_machine=self,
            listener=self,
            observer=NullObserver(),
            wal=self.wal,
            store=store,
            membership=self.membership,
            files=self.disk,
            links=self,
            now_s=self.clock,
            real_s=lambda: self.world.now_s,
            random=Random(self.world.random.random()),
            wake=self._wake,
            fail_stop=FailStop(self._died),
        )
        self._sample_cpu(Random(f"{self.name}{self.starts}"))
        self._after()

    def open_disk(self) -> MembershipStore:
        """Open the disk and count the start."""
        identity = IdentityFile.open(
            self.disk, self.config.cluster_id, self.name, new_disk_id=self._new_disk_id
        )
        return MembershipStore(self.disk, identity, incarnation=self.starts)

    def _new_disk_id(self) -> str:
        self.disks += 1
        return f"{self.name}{self.disks}"

    def _begin_life(self) -> None:
        self.is_up = True
        self.is_paused = False
        self.reads_last = False
        self.starts += 1
        self._due_while_paused: list[Callable[[], None]] = []
        self._asked_while_paused: list[ReadListener] = []
        self._step_is_due = False
        self._ring_s = math.inf
        self.begin_state()

    def crash(self, *, power: bool, with_word: bool = True) -> None:
        if not self.is_up:
            return
        self.is_up = False
        self.engine._is_stopped = True
        self.starts += 1
        self.disk.lose_power() if power else self.disk.keep_all()
        self.world.network.host_died(self.name, with_word=with_word)

    def stop(self) -> None:
        """Shut down in an orderly way, as a master does after SIGTERM."""
        if self.is_up:
            self._later(0.0, self._announce_stop)

    def _announce_stop(self) -> None:
        self.engine.announce_stop()
        self._after()
        self.finish_stop()

    def finish_stop(self) -> None:
        """Transfer the leadership, if this replica has it, and exit."""

        def exit_soon(_outcome: object = None) -> None:
            self._later(EXIT_S, lambda: self.crash(power=False))

        self.engine.transfer_leadership(None, exit_soon, ElectionCause.SHUTDOWN)
        self._after()
        self._later(TRANSFER_TIMEOUT_S, exit_soon)

    def pause(self, for_s: float) -> None:
        if self.is_up and not self.is_paused:
            self.is_paused = True
            starts = self.starts
            self.world.at(for_s, lambda: self.resume() if self.starts == starts else None)

    def hold_up(self, for_s: float) -> None:
        """Simulate one long loop iteration. Due timers run after it, before frames are read."""
        self.pause(for_s)
        self.reads_last = True

    def end_fault(self, fault: Callable[[str], None]) -> None:
        if self.disk.fault is fault:
            self.disk.fault = None

    def resume(self) -> None:
        if not self.is_paused:
            return
        self.is_paused = False
        due, self._due_while_paused = self._due_while_paused, []
        asked, self._asked_while_paused = self._asked_while_paused, []
        for on_outcome in asked:
            # Before it receives anything that was sent meanwhile.
            self.read(on_outcome)
        if not self.reads_last:
            self.world.network.resume(self.name)
        for call in due:
            call()
        if self.reads_last:
            self.reads_last = False
            self.world.network.resume(self.name)

    def propose(
        self, command: bytes, on_outcome: Callable[[ProposalOutcome], None], weight: int = 1
    ) -> None:
        self.engine.propose(command, on_outcome, weight)
        self._after()

    def read(self, on_outcome: ReadListener) -> None:
        if self.is_paused:
            self._asked_while_paused.append(on_outcome)
            return
        self.engine.read(on_outcome)
        self._after()

    def transfer_leadership(self, to: str | None, on_outcome: TransferListener) -> None:
        self.engine.transfer_leadership(to, on_outcome)
        self._after()

    def change_members(self, change: MembershipChange, on_outcome: ChangeListener) -> None:
        self.engine.change_members(change, on_outcome)
        self._after()

    def get_another_disk(self, files: dict[str, bytes]) -> None:
        """Replace the disk of a stopped replica, by an empty one or an old copy."""
        assert not self.is_up
        self.disk.become(files)

    @property
    def is_member(self) -> bool:
        """Whether the newest configuration includes it."""
        newest = max(
            (r.membership.configuration for r in self.world.replicas.values()),
            key=lambda configuration: configuration.number,
        )
        return self.name in newest.members

    @property
    def is_raft_leader(self) -> bool:
        return self.is_up and self.engine._instance.core.is_leader

    @property
    def applied_index(self) -> int:
        return self.engine.status().applied_index

    # network.Host

    @property
    def info(self) -> ReplicaInfo:
        return self.engine.info

    def session_opened(self, peer: str, info: ReplicaInfo) -> None:
        self.engine.session_opened(peer, info)
        self._after()

    def session_closed(self, peer: str, *, by_peer: bool) -> None:
        self.engine.session_closed(peer, by_peer=by_peer)
        self._after()

    def received(self, peer: str, frame: bytes) -> None:
        self.engine.received(peer, frame)
        self._after()

    # outbox.Links

    def send(self, peer: str, frame: bytes) -> None:
        self.world.network.send(self.name, peer, frame)

    def close_session(self, peer: str) -> None:
        self.world.network.close_session(self.name, peer)

    def set_contacts(self, contacts: Mapping[str, PeerAddress]) -> None:
        ended = set(self.contacts) - set(contacts)
        self.contacts = contacts
        for peer in ended:
            # The engine has closed it already, or will when the network reports it.
            self._later(0.0, lambda peer=peer: self.world.network.reset(self.name, peer))  # type: ignore[misc]
        for peer in contacts:
            self._later(0.0, lambda peer=peer: self.world.network.meet(self.name, peer))  # type: ignore[misc]

    # LeadershipListener

    def leadership_gained(self, term: int) -> None:
        self.world.ledger.leadership.append((self.world.now_s, self.name, "gained", term))

    def leadership_lost(self, term: int) -> None:
        self.world.ledger.leadership.append((self.world.now_s, self.name, "lost", term))

    # The driver.

    def _sample_cpu(self, random: Random) -> None:
        interval_s = random.uniform(*process_sampler.INTERVAL_S)
        due_s = self.world.now_s + interval_s

        def sample() -> None:
            late_s = self.world.now_s - due_s
            wait_s = 0.0 if self.is_busy else late_s
            self.engine.process_sampled(
                ProcessSample(late_s=late_s, wait_s=wait_s, can_open_files=self.can_open_files)
            )
            self._sample_cpu(random)

        self._later(interval_s, sample)

    def _wake(self) -> None:
        if not self._step_is_due:
            self._step_is_due = True
            self._later(STEP_DELAY_S * (0.5 + self.world.random.random()), self._step)

    def _step(self) -> None:
        self._step_is_due = False
        self.engine.step()
        self._after()

    def _ring(self, due_s: float) -> None:
        if due_s == self._ring_s:  # Otherwise an earlier alarm has replaced this one.
            self._ring_s = math.inf
            self._step()

    def _after(self) -> None:
        if not self.is_up:
            return
        self.world.check(self)
        flush = self.engine.take_flush()
        if flush is not None:
            self._begin(flush)
        job = self.engine.take_job()
        if job is not None:
            self._later(self._job_step_s(job), lambda: self._do_step(job))
        deadline_s = self.clock.next_poll_s(self.engine.next_deadline_s())
        if self.is_up and deadline_s < self._ring_s:
            self._ring_s = deadline_s
            self._later(max(1e-6, deadline_s - self.world.now_s), lambda: self._ring(deadline_s))

    def _begin(self, flush: Flush) -> None:
        began_s = self.world.now_s

        def write() -> None:
            if self._try_disk(flush.write):
                self._after_disk(self._draw_sync_s() * bool(flush.size_bytes), sync)

        def sync() -> None:
            if self._try_disk(flush.sync):
                self.engine.flushed(flush, self.world.now_s - began_s)
                self._after()
                self._write_note()

        if flush.small_writes or self.is_disk_frozen:
            # Small files are durable as soon as they are written, so their time passes first.
            self._after_disk(self._draw_sync_s(), write)
        else:
            write()

    def _draw_sync_s(self) -> float:
        return self.sync_s * (0.5 + self.world.random.random())

    def _try_disk(self, operation: Callable[[], None]) -> bool:
        """Return whether the operation succeeded. Its failure stops the replica."""
        try:
            operation()
        except Exception as error:
            self.engine._fail_stop.stop(error)
            return False
        return True

    def _after_disk(self, delay_s: float, call: Callable[[], None]) -> None:
        """Call after this delay, but not before the disk is thawed."""

        def run() -> None:
            if self.is_disk_frozen:
                self._later(THAW_POLL_S, run)
            else:
                call()

        self._later(delay_s, run)

    def _write_note(self) -> None:
        note = self.engine.take_marker()
        if note is None:
            return

        def write() -> None:
            if self._try_disk(note.write):
                self.engine.marker_written()
                self._after()

        self._after_disk(NOTE_S, write)

    def _do_step(self, job: Job) -> None:
        try:
            next(job.steps)
        except StopIteration:
            self.engine.job_finished(job, None)
            self._after()
        except Exception as error:
            self.engine.job_finished(job, error)
            self._after()
        else:
            self._later(self._job_step_s(job), lambda: self._do_step(job))

    def _job_step_s(self, job: Job) -> float:
        longest_s = STEP_DELAY_S if job.name == "digest" else self.sync_s
        return longest_s * self.world.random.random()

    def _later(self, delay_s: float, call: Callable[[], None]) -> None:
        starts = self.starts

        def run() -> None:
            if self.starts != starts:
                return
            if self.is_paused:
                self._due_while_paused.append(call)
                return
            call()

        self.world.at(delay_s, run)

    def _died(self, fatal: Fatal) -> None:
        self.world.ledger.fatal.append((self.name, fatal))
        self.world.at(0.0, lambda starts=self.starts: self._fall(starts))  # type: ignore[misc]

    def _fall(self, starts: int) -> None:
        if self.starts == starts:
            self.crash(power=True)
