"""Sends the newest snapshot to replicas that need entries which were already compacted.

Meanwhile pysyncobj considers such a peer disconnected, so that it never sends a snapshot itself
(S4, N11). Chunks are sent as fast as the receiver writes them to disk, every response counts as
contact with a follower (N19), and a transfer resumes after a broken session.
"""

from collections.abc import Callable
from typing import Final

import structlog
from msgspec import Struct

from trimast.model.backoff import exponential_delay_ms
from trimast.replication.config import ReplicationConfig
from trimast.replication.storage.snapshot_file import SnapshotInfo
from trimast.replication.storage.snapshot_store import SnapshotStore
from trimast.replication.transport.messages import SnapshotPart, SnapshotProgress
from trimast.replication.transport.outbox import Outbox

log = structlog.get_logger(__name__)

_WINDOW_PARTS: Final = 8
_RETRY_MIN_MS: Final = 1_000
_RETRY_MAX_MS: Final = 60_000
_QUIET_MAX_S: Final = 2.0


class _Transfer(Struct):
    """A snapshot that is being sent to one replica.

    Attributes:
        sent_bytes, written_bytes: How much was sent, and how much the receiver has written.
        counts_from: The first sequence whose response may set the offset to resume from.
        contact_s: When the receiver was last probed or last responded.
        not_before_s, failures: When to send again after a failure, and how many there have been.
    """

    snapshot: SnapshotInfo
    counts_from: int
    contact_s: float
    is_offered: bool = True
    sent_bytes: int = 0
    written_bytes: int = 0
    not_before_s: float = float("-inf")
    failures: int = 0


class SnapshotSender:
    def __init__(
        self,
        config: ReplicationConfig,
        *,
        store: SnapshotStore,
        outbox: Outbox,
        now_s: Callable[[], float],
        next_sequence: Callable[[], int],
    ) -> None:
        self._part_bytes = config.transfer_chunk_bytes
        self._store = store
        self._outbox = outbox
        self._now_s = now_s
        self._next_sequence = next_sequence
        self._transfers: dict[str, _Transfer] = {}

    @property
    def being_sent(self) -> set[SnapshotInfo]:
        return {transfer.snapshot for transfer in self._transfers.values()}

    def needed_from(self) -> int | None:
        """Return the oldest log index that receivers will need after their snapshots."""
        return min((info.index for info in self.being_sent), default=None)

    def is_sending_to(self, peer: str) -> bool:
        return peer in self._transfers

    def begin(self, peer: str) -> None:
        assert peer not in self._transfers
        snapshot = self._store.newest
        assert snapshot is not None, "the log was compacted without a snapshot"
        sequence = self._next_sequence()
        self._transfers[peer] = _Transfer(snapshot, sequence, self._now_s())
        log.info(
            "snapshot_offered", peer=peer, index=snapshot.index, size_bytes=snapshot.size_bytes
        )
        self._outbox.send(peer, SnapshotPart(sequence, snapshot, 0, b""))

    def end(self, peer: str) -> None:
        self._transfers.pop(peer, None)

    def end_all(self) -> None:
        self._transfers.clear()

    def is_done(self, peer: str, matched_index: int) -> bool:
        transfer = self._transfers.get(peer)
        return transfer is not None and matched_index >= transfer.snapshot.index

    def on_progress(self, peer: str, echo: int, progress: SnapshotProgress) -> None:
        transfer = self._transfers.get(peer)
        if transfer is None or progress.checksum != transfer.snapshot.checksum:
            return
        transfer.contact_s = self._now_s()
        received_bytes = min(progress.received_bytes, transfer.snapshot.size_bytes)
        if not progress.resume:
            transfer.written_bytes = max(transfer.written_bytes, received_bytes)
        elif echo >= transfer.counts_from:
            if received_bytes < transfer.written_bytes or received_bytes == 0 < transfer.sent_bytes:
                # The receiver has discarded the data, because its disk is full or the data was
                # corrupt.
                self._back_off(transfer)
            transfer.sent_bytes = transfer.written_bytes = received_bytes
            transfer.counts_from = self._next_sequence()
            transfer.is_offered = False
        self._send(peer, transfer)

    def run_timer(self) -> None:
        for peer, transfer in self._transfers.items():
            quiet_since_s = max(transfer.contact_s, transfer.not_before_s)
            if self._now_s() - quiet_since_s > _QUIET_MAX_S:
                # The receiver may have discarded what it had acknowledged, so ask where to resume.
                transfer.contact_s = self._now_s()
                offer = SnapshotPart(self._next_sequence(), transfer.snapshot, 0, b"")
                self._outbox.send(peer, offer)
            self._send(peer, transfer)

    def _send(self, peer: str, transfer: _Transfer) -> None:
        snapshot = transfer.snapshot
        window_bytes = _WINDOW_PARTS * self._part_bytes
        while (
            not transfer.is_offered
            and transfer.sent_bytes < snapshot.size_bytes
            and transfer.sent_bytes - transfer.written_bytes < window_bytes
            and self._now_s() >= transfer.not_before_s
        ):
            data = self._read(snapshot, transfer.sent_bytes)
            if not data:
                self._back_off(transfer)
                return
            part = SnapshotPart(self._next_sequence(), snapshot, transfer.sent_bytes, data)
            transfer.sent_bytes += len(data)
            self._outbox.send(peer, part)

    def _read(self, snapshot: SnapshotInfo, start: int) -> bytes:
        size_bytes = min(self._part_bytes, snapshot.size_bytes - start)
        try:
            return self._store.read(snapshot, start, size_bytes)
        except OSError as error:
            log.error("snapshot_unreadable", index=snapshot.index, error=str(error))
            return b""

    def _back_off(self, transfer: _Transfer) -> None:
        delay_ms = exponential_delay_ms(
            transfer.failures, first_ms=_RETRY_MIN_MS, max_ms=_RETRY_MAX_MS
        )
        transfer.not_before_s = self._now_s() + delay_ms / 1000
        transfer.failures += 1
