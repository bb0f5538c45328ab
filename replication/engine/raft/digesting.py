"""Hashes the state after every 10,000th entry, and compares the hash with those of all peers."""

from collections.abc import Iterable, Iterator
from hashlib import blake2b
from typing import Final

import structlog

from replication.config import MIB, ReplicationConfig
from replication.engine.disk.job_queue import Job, JobQueue
from replication.engine.disk.snapshot_store import SnapshotStore
from replication.engine.link.messages import StateDigest
from replication.engine.link.outbox import Outbox
from replication.engine.raft.core import RaftCore
from replication.engine.raft.digests import Digests
from replication.observer import LogObserver
from replication.state_machine import Capture, StateMachine

log = structlog.get_logger(__name__)

DIGEST_BYTES: Final = 16
_STATE_BYTES: Final = 4 * MIB
"""The largest state that is hashed at the configured interval.

The interval doubles whenever the state's size does, which bounds the work per entry.
"""


class Digester:
    """Computes digests of the state and exchanges them with peers.

    Args:
        peers: The other voters.
    """

    def __init__(
        self,
        config: ReplicationConfig,
        *,
        peers: Iterable[str],
        core: RaftCore,
        outbox: Outbox,
        store: SnapshotStore,
        state_machine: StateMachine,
        jobs: JobQueue,
        observer: LogObserver,
    ) -> None:
        self._replica_id = config.replica_id
        self._peers = sorted(peers)
        self._format = config.state_format
        self._every_entries = config.digest_every_entries
        self._core = core
        self._outbox = outbox
        self._state_machine = state_machine
        self._jobs = jobs
        self._observer = observer
        self._digests = Digests(config.replica_id, self._peers)
        observer.digest_judged(config.replica_id, is_wrong=False)
        self._is_hashing = False
        state_bytes = 0 if store.newest is None else store.newest.size_bytes
        self._spacing_entries = spacing_entries(self._every_entries, state_bytes)

    def applied(self, index: int) -> None:
        """Start hashing the state if a digest is due after this applied entry."""
        if index % self._spacing_entries or self._is_hashing or not self._peers:
            return
        self._is_hashing = True
        self._jobs.add(self._job(index, self._state_machine.capture()))

    def session_opened(self, peer: str) -> None:
        """Send the last digests again: the peer may have missed or forgotten them."""
        for index, digest in self._digests.own():
            self._outbox.send(peer, StateDigest(index, digest, self._format))

    def on_digest(self, peer: str, message: StateDigest) -> None:
        # Another release may encode the same state differently.
        if message.state_format == self._format and self._digests.note(
            peer, message.index, message.digest
        ):
            own = dict(self._digests.own()).get(message.index)
            if own is not None:
                self._compare(message.index, own, peer, message.digest)
            self._check_divergence(message.index)

    def _job(self, index: int, capture: Capture) -> Job:
        hashed = blake2b(digest_size=DIGEST_BYTES)
        size_bytes = 0

        def steps() -> Iterator[None]:
            nonlocal size_bytes
            for chunk in capture.chunks():
                hashed.update(chunk)  # Replicas may split the same state into different chunks.
                size_bytes += len(chunk)
                yield

        def done() -> None:
            self._is_hashing = False
            # The spacing depends only on the state at this entry, so all replicas choose the same
            # entries.
            self._spacing_entries = spacing_entries(self._every_entries, size_bytes)
            self._publish(index, hashed.digest())

        def failed(error: Exception) -> None:
            raise error

        return Job("digest", steps(), done, failed)

    def _publish(self, index: int, digest: bytes) -> None:
        self._digests.note(self._replica_id, index, digest)
        for peer in self._peers:
            self._outbox.send(peer, StateDigest(index, digest, self._format))
        for peer, other in self._digests.others_at(index).items():
            self._compare(index, digest, peer, other)
        self._check_divergence(index)

    def _check_divergence(self, index: int) -> None:
        """Check the digests. Both sides see a mismatch, but only a majority decides who is
        wrong.
        """
        for replica_id, is_wrong in self._digests.judged_at(index).items():
            self._observer.digest_judged(replica_id, is_wrong)
        self._digests.check(index, self._core.leader_id)

    def _compare(self, index: int, own: bytes, peer: str, other: bytes) -> None:
        self._observer.digest_compared()
        if own != other:
            self._observer.digest_mismatched()
            log.error(
                "state_digest_mismatched",
                replica_id=self._replica_id,
                index=index,
                digest=own.hex(),
                peer=peer,
                peer_digest=other.hex(),
            )


def spacing_entries(every_entries: int, state_bytes: int) -> int:
    """Return the configured interval, doubled as often as the state's size requires.

    A wider spacing is a multiple of a narrower one, so replicas that disagree about the size still
    hash some of the same entries.
    """
    doublings = max(0, (max(1, state_bytes) - 1) // _STATE_BYTES).bit_length()
    return every_entries << doublings
