"""Receives a leader's snapshot, and installs it once it is complete, durable and verified.

Chunks are written to a temporary file, which is then verified, loaded by the state machine, and
renamed (S4c, S4d, N3). So a partial or corrupt snapshot is never acknowledged, which would make the
leader count its entries as stored here. A transfer survives a broken session, but not a restart.
"""

from collections.abc import Callable, Iterator
from typing import Final

import structlog
from msgspec import Struct, field

from trimast.model.units import MIB
from trimast.replication.observer import LogObserver
from trimast.replication.raft.core import RaftCore
from trimast.replication.raft.follower import Follower
from trimast.replication.state_machine import Restoration, SnapshotUnreadable, StateMachine
from trimast.replication.storage.files import AppendOnlyFile
from trimast.replication.storage.job_queue import Job, JobQueue
from trimast.replication.storage.snapshot_file import SnapshotDamaged, SnapshotInfo
from trimast.replication.storage.snapshot_store import SnapshotStore
from trimast.replication.storage.wal import Wal
from trimast.replication.transport.messages import SnapshotPart, SnapshotProgress
from trimast.replication.transport.outbox import Outbox

log = structlog.get_logger(__name__)

_UNWRITTEN_BYTES_MAX: Final = 16 * MIB
Install = Callable[[SnapshotInfo, Restoration], None]


class _IncomingSnapshot(Struct, eq=False):
    """A snapshot that is being received.

    Attributes:
        leader, term: The sender of the newest chunk, and its term.
        echo: The sequence of that chunk.
        received_bytes, written_bytes: Offsets from the start of the file.
    """

    snapshot: SnapshotInfo
    leader: str
    term: int
    echo: int
    received_bytes: int = 0
    written_bytes: int = 0
    unwritten: list[bytes] = field(default_factory=list)
    is_being_written: bool = False
    file: AppendOnlyFile | None = None


class SnapshotReceiver:
    """The follower's side of a snapshot transfer.

    Args:
        install: Called with a durable snapshot and the state that was restored from it.
    """

    def __init__(
        self,
        *,
        core: RaftCore,
        wal: Wal,
        outbox: Outbox,
        follower: Follower,
        store: SnapshotStore,
        state_machine: StateMachine,
        jobs: JobQueue,
        observer: LogObserver,
        install: Install,
    ) -> None:
        self._core = core
        self._wal = wal
        self._outbox = outbox
        self._follower = follower
        self._store = store
        self._state_machine = state_machine
        self._jobs = jobs
        self._observer = observer
        self._install = install
        self._incoming: _IncomingSnapshot | None = None

    def on_part(self, peer: str, term: int, part: SnapshotPart) -> None:
        if not self._follower.is_from_leader(peer, term):
            return
        if term > self._core.term:
            self._core.adopt_term(term)
        if self._is_known(part.snapshot):
            self._incoming = None
            self._follower.confirm_snapshot(peer, part.snapshot.index, part.sequence)
            return
        incoming = self._incoming
        if incoming is None or incoming.snapshot != part.snapshot:
            incoming = self._incoming = _IncomingSnapshot(part.snapshot, peer, term, part.sequence)
        incoming.leader = peer
        incoming.term = term
        incoming.echo = part.sequence
        unwritten_bytes = incoming.received_bytes - incoming.written_bytes
        follows = part.start == incoming.received_bytes and unwritten_bytes < _UNWRITTEN_BYTES_MAX
        if not part.data or not follows:
            self._send_progress(incoming, incoming.received_bytes, resume=True)
            return
        incoming.received_bytes += len(part.data)
        incoming.unwritten.append(part.data)
        if not incoming.is_being_written:
            self._write(incoming)

    def abandon(self) -> None:
        """Ignore further parts. A snapshot that is complete may still be installed."""
        self._incoming = None

    def _is_known(self, snapshot: SnapshotInfo) -> bool:
        """Return whether the log already has the snapshot's last entry.

        Installing such a snapshot would only drop newer entries, which may have been acknowledged
        (S4f, N7).
        """
        return (
            snapshot.index <= self._core.commit_index
            or self._wal.term_at(snapshot.index) == snapshot.term
        )

    def _write(self, incoming: _IncomingSnapshot) -> None:
        data = b"".join(incoming.unwritten)
        incoming.unwritten.clear()
        incoming.is_being_written = True

        def steps() -> Iterator[None]:
            if incoming.file is None:
                incoming.file = self._store.begin_incoming()
            incoming.file.append(data)
            yield

        def done() -> None:
            incoming.is_being_written = False
            incoming.written_bytes += len(data)
            if incoming is not self._incoming:
                return
            if incoming.unwritten:
                self._write(incoming)
            self._send_progress(incoming, incoming.written_bytes, resume=False)
            if incoming.written_bytes == incoming.snapshot.size_bytes:
                self._check_and_install(incoming)

        job = Job("write_part", steps(), done, lambda error: self._failed(incoming, error))
        self._jobs.add(job)

    def _check_and_install(self, incoming: _IncomingSnapshot) -> None:
        snapshot = incoming.snapshot
        restoration = self._state_machine.restore(snapshot.index)

        def steps() -> Iterator[None]:
            for _ in self._store.check_incoming(snapshot):
                yield
            for chunk in self._store.incoming_chunks():
                restoration.take(chunk)
                yield
            self._store.keep_incoming(snapshot)

        def done() -> None:
            if incoming is self._incoming:
                self._incoming = None
            self._install(snapshot, restoration)
            if incoming.term == self._wal.term:
                self._follower.confirm_snapshot(incoming.leader, snapshot.index, incoming.echo)

        job = Job("install", steps(), done, lambda error: self._failed(incoming, error))
        self._jobs.add(job)

    def _failed(self, incoming: _IncomingSnapshot, error: Exception) -> None:
        if not isinstance(error, OSError | SnapshotDamaged | SnapshotUnreadable):
            raise error
        log.error("snapshot_not_installed", index=incoming.snapshot.index, error=str(error))
        self._observer.snapshot_failed()
        if incoming is self._incoming:
            self._incoming = None
            self._send_progress(incoming, 0, resume=True)

    def _send_progress(
        self, incoming: _IncomingSnapshot, received_bytes: int, *, resume: bool
    ) -> None:
        progress = SnapshotProgress(incoming.snapshot.checksum, received_bytes, resume)
        self._outbox.send(incoming.leader, progress, echo=incoming.echo)
