"""Compares digests of the replicas' states, and decides which replica must stop if they differ."""

from collections import Counter
from collections.abc import Iterable
from typing import Final

from replication.quorum import is_majority

DIGESTS_KEPT: Final = 16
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

    def note(self, replica_id: str, index: int, digest: bytes) -> bool:
        """Record a digest, and return whether it is new."""
        known = self._known[replica_id]
        is_new = known.pop(index, None) != digest
        known[index] = digest
        if len(known) > DIGESTS_KEPT:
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
        found = {name: known[index] for name, known in self._known.items() if index in known}
        return {} if agreed is None else {name: own != agreed for name, own in found.items()}

    def check(self, index: int, leader_id: str | None) -> None:
        """Raise `StateDiverged` if this replica has diverged and must stop."""
        own = self._known[self._replica_id].get(index)
        if own is None:
            return
        agreed = self._agreed_at(index)
        if agreed is not None and agreed != own:
            differs = _describe_mismatch(index, own, "a majority of the replicas holds", agreed)
            raise StateDiverged(
                f"{differs}. Keep this data directory for examination, and start this replica with"
                " an empty one: it is brought up to date and votes again by itself."
            )
        if leader_id is None or not self._is_disputed(index, leader_id):
            return
        if sum(self._is_disputed(each, leader_id) for each in self._known[leader_id]) > 1:
            leaders = self._known[leader_id][index]
            differs = _describe_mismatch(index, own, f"the leader {leader_id} holds", leaders)
            raise StateDiverged(
                f"{differs}. No majority says which is right, so keep both data directories. Start"
                " the other replicas, and then this one with its data: the wrong one will stop."
            )

    def _is_disputed(self, index: int, leader_id: str) -> bool:
        """Return whether this replica and the leader differ without a majority for either."""
        own, leaders = self._known[self._replica_id].get(index), self._known[leader_id].get(index)
        differ = own is not None and leaders is not None and own != leaders
        return differ and self._agreed_at(index) is None

    def _agreed_at(self, index: int) -> bytes | None:
        """Return the digest of a majority of all replicas, or None if there is no majority."""
        counts = Counter(known[index] for known in self._known.values() if index in known)
        digest, times = counts.most_common(1)[0] if counts else (b"", 0)
        return digest if is_majority(times, len(self._known)) else None


def _describe_mismatch(index: int, own: bytes, who_differs: str, other: bytes) -> str:
    return (
        f"after entry {index} the state here has the digest {own.hex()}, but {who_differs} "
        f"{other.hex()}"
    )
