"""The replicated log of a real process: connects the engine to the event loop, disk and network."""

import asyncio
import math
import time
import uuid
from collections.abc import Callable, Mapping
from random import Random
from typing import TYPE_CHECKING, Final

import structlog

from trimast.replication.config import ReplicationConfig
from trimast.replication.health import ElectionCause
from trimast.replication.membership import (
    ChangeListener,
    MembershipChange,
    MembershipStatus,
    NewMember,
)
from trimast.replication.node.engine import Engine
from trimast.replication.node.fail_stop import FailStop, Fatal
from trimast.replication.node.listening_clock import ListeningClock
from trimast.replication.node.process_sampler import ProcessSampler
from trimast.replication.node.workers import Flusher, JobThread
from trimast.replication.observer import LogObserver, NullObserver
from trimast.replication.reconfiguration.repair import open_log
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
from trimast.replication.storage.data_directory import DataDirectory
from trimast.replication.storage.disk_space import DiskSpaceMonitor
from trimast.replication.storage.snapshot_store import SnapshotStore
from trimast.replication.storage.wal import Wal
from trimast.replication.transport.messages import ReplicaInfo
from trimast.replication.transport.network import Network
from trimast.replication.transport.send_queue import SendQueue

if TYPE_CHECKING:
    from trimast.replication.transport.tls import LinkTls

log = structlog.get_logger(__name__)


class RaftLog:
    """Implements `ReplicatedLog`. Use `start` to create an instance."""

    def __init__(
        self,
        config: ReplicationConfig,
        directory: DataDirectory,
        membership: MembershipStore,
        wal: Wal,
        store: SnapshotStore,
        state_machine: StateMachine,
        listener: LeadershipListener,
        *,
        on_fatal: Callable[[Fatal], None],
        observer: LogObserver,
        tls: LinkTls | None,
    ) -> None:
        self._config = config
        self._tls = tls
        self._directory = directory
        self._wal = wal
        self._on_fatal = on_fatal
        self._loop = asyncio.get_running_loop()
        self._fail_stop: Final = FailStop(self._on_failure)
        self._job_thread = JobThread(
            f"raft-jobs-{config.replica_id}",
            lambda job, error: self._engine.job_finished(job, error),
        )
        self._step_handle: asyncio.Handle | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._isolation_timer: asyncio.TimerHandle | None = None
        self._clock = ListeningClock(self._loop.time, poll_interval_s=config.heartbeat_ms / 1000)
        random = Random()
        self._net = Network(config, self, random=random, observer=observer, tls=tls)
        self._send_queue = SendQueue(self._net)
        self._space = DiskSpaceMonitor(
            directory.path,
            reserve_bytes=config.disk_reserve_bytes,
            observer=observer,
            on_change=lambda is_short: self._engine.space_changed(is_short=is_short),
        )
        self._engine = Engine(
            config,
            state_machine=state_machine,
            listener=_LoggedListener(config.replica_id, listener),
            observer=observer,
            wal=wal,
            store=store,
            membership=membership,
            files=directory.files,
            links=self._send_queue,
            now_s=self._clock,
            real_s=self._loop.time,
            random=random,
            wake=self._wake,
            fail_stop=self._fail_stop,
        )
        self._process_sampler = ProcessSampler(self._engine.process_sampled, random)
        self._flusher = Flusher(
            config.replica_id,
            engine=self._engine,
            send_queue=self._send_queue,
            after_flush=self._step_now,
            on_failure=self._flush_failed,
        )

    @classmethod
    async def start(
        cls,
        config: ReplicationConfig,
        state_machine: StateMachine,
        leadership_listener: LeadershipListener,
        *,
        on_fatal: Callable[[Fatal], None],
        observer: LogObserver | None = None,
    ) -> RaftLog:
        """Lock the data directory, recover the log from it, and connect to the cluster.

        On return, the state machine holds only the newest snapshot. Entries that this replica knows
        to be committed are applied in the next event loop iterations, and the others when a leader
        reports them as committed.

        Args:
            on_fatal: Called once if this replica must stop. The process must then exit.

        Raises:
            DataDirectoryRefused: The directory belongs to another replica, is in use, or is
                unusable.
            TlsFilesRefused: The certificate, its key or the authority cannot be used.
            WalDamaged, SnapshotDamaged, TermFileDamaged: The only replica has lost data. A replica
                with peers copies the data from them instead.
            CheckedFileDamaged, ConfigurationUnreadable: The configuration cannot be read.
            SnapshotUnreadable: A newer release wrote the snapshot.
            OSError: The log cannot be read, or the address cannot be bound.
        """
        started_s = time.monotonic()
        tls = _link_tls(config)
        directory = DataDirectory.claim(config.data_directory)
        try:
            identity = directory.open_identity(config.cluster_id, config.replica_id)
            membership = MembershipStore(
                directory.files, identity, incarnation=Random().getrandbits(62)
            )
            store, wal = open_log(
                directory.files,
                membership,
                segment_bytes_max=config.segment_bytes_max,
                new_disk_id=lambda: uuid.uuid4().hex,
            )
            if store.newest is not None:
                restoration = state_machine.restore(store.newest.index)
                await asyncio.to_thread(_restore, store, restoration)
                restoration.install()
        except BaseException:
            directory.release()
            raise
        log.info(
            "raft_log_recovered",
            replica_id=config.replica_id,
            snapshot_index=0 if store.newest is None else store.newest.index,
            last_index=wal.last_index,
            term=wal.term,
            took_ms=round((time.monotonic() - started_s) * 1000),
        )
        started = cls(
            config=config,
            directory=directory,
            membership=membership,
            wal=wal,
            store=store,
            state_machine=state_machine,
            listener=leadership_listener,
            on_fatal=on_fatal,
            observer=NullObserver() if observer is None else observer,
            tls=tls,
        )
        started._fail_stop.arm()
        try:
            started._net.start()
            started._space.start()
            started._process_sampler.start()
        except BaseException:
            await started.stop()
            raise
        started._wake()
        return started

    def propose(self, command: bytes, on_outcome: OutcomeListener, weight: int = 1) -> None:
        """See `ReplicatedLog.propose`. No outcome is reported after a stop or a fatal error."""
        self._engine.propose(command, on_outcome, weight)

    def read(self, on_outcome: ReadListener) -> None:
        self._engine.read(on_outcome)

    def transfer_leadership(
        self,
        to: str | None,
        on_outcome: TransferListener,
        cause: ElectionCause = ElectionCause.REQUESTED,
    ) -> None:
        self._engine.transfer_leadership(to, on_outcome, cause)

    def change_members(self, change: MembershipChange, on_outcome: ChangeListener) -> None:
        self._engine.change_members(change, on_outcome)

    def membership(self) -> MembershipStatus:
        return self._engine.membership()

    @property
    def applied_index(self) -> int:
        return self._engine.applied_index

    def status(self) -> LogStatus:
        return self._engine.status()

    def applied_position(self) -> tuple[int, int]:
        """Return the index and term of the last applied entry."""
        index = self.applied_index
        return index, self._wal.term_at(index) or 0

    def set_roster(self, roster: Mapping[str, NewMember]) -> None:
        """See `Engine.set_roster`."""
        self._engine.set_roster(roster)

    def announce_stop(self) -> None:
        """Tell the peers at once that the coming absence of this replica is planned."""
        self._engine.announce_stop()
        self._send_queue.send_all()

    def peer_status(self, peer: str) -> PeerStatus:
        return self._engine.peer_status(peer)

    def peers(self) -> list[PeerStatus]:
        return [self._engine.peer_status(peer) for peer in sorted(self._net.contacts)]

    def stall_disk(self, duration_s: float) -> None:
        """Make all writes of the log and the vote hang for this long, as a drill."""
        self._flusher.stall(duration_s)

    def isolate(self, duration_s: float) -> None:
        """Drop all frames from and to the peers for this long, as a drill."""
        if self._isolation_timer is not None:
            self._isolation_timer.cancel()
        self._send_queue.is_dropping = True
        self._isolation_timer = self._loop.call_later(duration_s, self._end_isolation)

    def _end_isolation(self) -> None:
        self._isolation_timer = None
        self._send_queue.is_dropping = False
        # Replication relies on sessions that lose no frame, so these sessions cannot continue.
        for peer in self._engine.open_sessions:
            self._net.close_session(peer)
            self.session_closed(peer, by_peer=False)

    def close_revoked_sessions(self) -> None:
        """Close the sessions of peers with revoked certificates. See `TlsFiles.is_revoked`."""
        self._net.close_revoked()

    def certificate_expires_in_s(self) -> float | None:
        """Return the seconds until the certificate on disk expires, or None without TLS."""
        if self._tls is None:
            return None
        return self._tls.expires_in_s()

    async def stop(self) -> None:
        """Stop as if the replica had crashed, except that its peers notice immediately.

        Before the first await, pending proposals receive `OutcomeUnknown`, and `leadership_lost` is
        called.
        """
        self._engine.stop()
        self._process_sampler.stop()
        self._space.stop()
        self._cancel_timer()
        await self._net.close()
        await self._flusher.stop()
        await self._job_thread.stop()
        self._fail_stop.disarm()
        self._wal.close()
        self._directory.release()

    # Called by the network.

    @property
    def info(self) -> ReplicaInfo:
        return self._engine.info

    def session_opened(self, peer: str, info: ReplicaInfo) -> None:
        self._send_queue.forget(peer)
        self._engine.session_opened(peer, info)

    def session_closed(self, peer: str, *, by_peer: bool) -> None:
        self._send_queue.forget(peer)
        self._engine.session_closed(peer, by_peer=by_peer)

    def received(self, peer: str, frame: bytes) -> None:
        if self._isolation_timer is None:
            self._engine.received(peer, frame)

    def all_received(self) -> None:
        if not self._engine.is_leading:
            # The leader waits for this disk, so the sync comes first.
            self._flusher.start()
        self._step_now()

    # Scheduling on the event loop.

    def _wake(self) -> None:
        if self._step_handle is None:
            self._step_handle = self._loop.call_soon(self._step)

    def _step(self) -> None:
        self._step_handle = None
        self._engine.step()
        self._flusher.start()
        job = self._engine.take_job()
        if job is not None:
            self._job_thread.start(job)
        self._set_timer()

    def _step_now(self) -> None:
        """Run a pending step now instead of in the next event loop iteration."""
        if self._step_handle is not None:
            self._step_handle.cancel()
            self._step()

    def _flush_failed(self, error: Exception) -> None:
        # R7: after a failed sync it is unknown what the disk holds, and the kernel may report the
        # next sync as successful without writing the lost pages. So it is never retried.
        self._fail_stop.stop(error)

    def _set_timer(self) -> None:
        deadline_s = self._clock.next_poll_s(self._engine.next_deadline_s())
        if self._timer is not None:
            if self._timer.when() <= deadline_s:
                # A timer that fires early is cheaper than a new timer for each message.
                return
            self._timer.cancel()
            self._timer = None
        if deadline_s != math.inf:
            self._timer = self._loop.call_at(deadline_s, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._step()

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_failure(self, fatal: Fatal) -> None:
        self._net.abort()
        self._process_sampler.stop()
        self._space.stop()
        self._cancel_timer()
        self._flusher.cancel()
        log.critical(
            "raft_replica_died",
            replica_id=self._config.replica_id,
            cause=fatal.cause,
            error=repr(fatal.error),
            exc_info=fatal.error,
        )
        self._on_fatal(fatal)


class _LoggedListener:
    def __init__(self, replica_id: str, listener: LeadershipListener) -> None:
        self._replica_id = replica_id
        self._listener = listener

    def leadership_gained(self, term: int) -> None:
        log.info("raft_leadership_gained", replica_id=self._replica_id, term=term)
        self._listener.leadership_gained(term)

    def leadership_lost(self, term: int) -> None:
        log.info("raft_leadership_lost", replica_id=self._replica_id, term=term)
        self._listener.leadership_lost(term)


def _restore(store: SnapshotStore, restoration: Restoration) -> None:
    assert store.newest is not None
    for chunk in store.chunks(store.newest):
        restoration.take(chunk)


def _link_tls(config: ReplicationConfig) -> LinkTls | None:
    if config.tls is None:
        return None
    # The import takes 50 ms, and only TLS needs it.
    from trimast.replication.transport.tls import LinkTls

    return LinkTls(config.tls, cluster_id=config.cluster_id, replica_id=config.replica_id)
