"""Hashes the state periodically, and compares the digests to detect diverged replicas."""

from collections import Counter
from collections.abc import Iterable, Iterator
from hashlib import blake2b
from typing import Final

import structlog

from trimast.model.units import MIB
from trimast.replication.config import ReplicationConfig
from trimast.replication.membership import is_majority
from trimast.replication.observer import LogObserver
from trimast.replication.raft.core import RaftCore
from trimast.replication.state_machine import Capture, StateMachine
from trimast.replication.storage.job_queue import Job, JobQueue
from trimast.replication.storage.snapshot_store import SnapshotStore
from trimast.replication.transport.messages import StateDigest
from trimast.replication.transport.outbox import Outbox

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
        observer.digests_reset()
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
        if message.state_format == self._format and self._digests.record(
            peer, message.index, message.digest
        ):
            local_digest = dict(self._digests.own()).get(message.index)
            if local_digest is not None:
                self._compare(message.index, local_digest, peer, message.digest)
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
        self._digests.record(self._replica_id, index, digest)
        for peer in self._peers:
            self._outbox.send(peer, StateDigest(index, digest, self._format))
        for peer, other in self._digests.others_at(index).items():
            self._compare(index, digest, peer, other)
        self._check_divergence(index)

    def _check_divergence(self, index: int) -> None:
        """Compare the digests.

        Both sides see a mismatch, but only a majority decides which one is wrong.
        """
        for replica_id, is_wrong in self._digests.judged_at(index).items():
            self._observer.digest_judged(replica_id, is_wrong)
        self._digests.check(index, self._core.leader_id)

    def _compare(self, index: int, local_digest: bytes, peer: str, other: bytes) -> None:
        self._observer.digest_compared()
        if local_digest != other:
            self._observer.digest_mismatched()
            log.error(
                "state_digest_mismatched",
                replica_id=self._replica_id,
                index=index,
                digest=local_digest.hex(),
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


DIGESTS_MAX: Final = 16
"""The number of recent digests that are kept for each replica."""


class StateDiverged(Exception):
    """The same commands led to a different state here than on other replicas."""


class Digests:
    """The recent digests of all replicas, by the index of the entry after which they were taken.

    A replica stops if a majority of all replicas has a different digest. If too few replicas are
    alive for a majority, it stops when it has differed from the leader twice, since a third replica
    may still settle the first mismatch.
    """

    def __init__(self, replica_id: str, peers: Iterable[str]) -> None:
        self._replica_id = replica_id
        self._known: dict[str, dict[int, bytes]] = {name: {} for name in (replica_id, *peers)}

    def record(self, replica_id: str, index: int, digest: bytes) -> bool:
        """Record a digest, and return whether it is new."""
        known = self._known[replica_id]
        is_new = known.pop(index, None) != digest
        known[index] = digest
        if len(known) > DIGESTS_MAX:
            del known[next(iter(known))]
        return is_new

    def own(self) -> list[tuple[int, bytes]]:
        return list(self._known[self._replica_id].items())

    def others_at(self, index: int) -> dict[str, bytes]:
        """Return the digests that peers have sent for this entry."""
        return {
            name: known[index]
            for name, known in self._known.items()
            if name != self._replica_id and index in known
        }

    def judged_at(self, index: int) -> dict[str, bool]:
        """Return whether each replica differs from the majority, or {} if there is no majority."""
        agreed = self._agreed_at(index)
        if agreed is None:
            return {}
        return {
            name: known[index] != agreed for name, known in self._known.items() if index in known
        }

    def check(self, index: int, leader_id: str | None) -> None:
        """Raise `StateDiverged` if this replica has diverged and must stop."""
        local_digest = self._known[self._replica_id].get(index)
        if local_digest is None:
            return
        agreed = self._agreed_at(index)
        if agreed is not None and agreed != local_digest:
            differs = _describe_mismatch(
                index, local_digest, "a majority of the replicas holds", agreed
            )
            raise StateDiverged(
                f"{differs}. Keep this data directory for examination, and start this replica with"
                " an empty one: it is brought up to date and votes again by itself."
            )
        if leader_id is None or not self._is_disputed(index, leader_id):
            return
        disputed = [
            known_index
            for known_index in self._known[leader_id]
            if self._is_disputed(known_index, leader_id)
        ]
        if len(disputed) > 1:
            leader_digest = self._known[leader_id][index]
            differs = _describe_mismatch(
                index, local_digest, f"the leader {leader_id} holds", leader_digest
            )
            raise StateDiverged(
                f"{differs}. No majority says which is right, so keep both data directories. Start"
                " the other replicas, and then this one with its data: the wrong one will stop."
            )

    def _is_disputed(self, index: int, leader_id: str) -> bool:
        """Return whether this replica and the leader differ without a majority for either."""
        local_digest = self._known[self._replica_id].get(index)
        leader_digest = self._known[leader_id].get(index)
        if local_digest is None or leader_digest is None:
            return False
        return local_digest != leader_digest and self._agreed_at(index) is None

    def _agreed_at(self, index: int) -> bytes | None:
        """Return the digest of a majority of all replicas, or None if there is no majority."""
        counts = Counter(known[index] for known in self._known.values() if index in known)
        if not counts:
            return None
        digest, times = counts.most_common(1)[0]
        if not is_majority(times, len(self._known)):
            return None
        return digest


def _describe_mismatch(index: int, local_digest: bytes, who_differs: str, other: bytes) -> str:
    return (
        f"after entry {index} the state here has the digest {local_digest.hex()}, but "
        f"{who_differs} {other.hex()}"
    )
