"""Detects peers that run from a stale copy of their disk.

A replica reports its configuration, its term, its vote and its matched entries only after they are
on its disk. So none of them ever regresses on a healthy disk. This replica remembers what each peer
has reported, and compares it when the peer reconnects.
"""

from dataclasses import dataclass

from replication.engine.link.messages import Envelope, Matched, ReplicaInfo, Vote


@dataclass(slots=True)
class _Seen:
    """The state of a peer's disk when it was last connected.

    Attributes:
        matched_index: The last index that the peer acknowledged, if this replica led in `term`.
        has_voted: Whether the peer voted for this replica in `term`.
    """

    disk_id: str
    configuration: int
    term: int
    matched_index: int = 0
    has_voted: bool = False


class RollbackDetector:
    def __init__(self, replica_id: str) -> None:
        self._replica_id = replica_id
        self._by_peer: dict[str, _Seen] = {}

    def note_info(self, peer: str, info: ReplicaInfo) -> None:
        seen = self._by_peer.get(peer)
        is_same = seen is not None and seen.disk_id == info.disk_id
        if seen is None or not is_same or seen.configuration != info.configuration:
            self._by_peer[peer] = _Seen(info.disk_id, info.configuration, info.term)

    def note(self, peer: str, envelope: Envelope) -> None:
        seen = self._by_peer.get(peer)
        if seen is None or envelope.term < seen.term:
            return
        if envelope.term > seen.term:
            seen.term, seen.matched_index, seen.has_voted = envelope.term, 0, False
        if isinstance(envelope.body, Matched):
            matched_index = envelope.body.matched_below - 1
            seen.matched_index = max(seen.matched_index, matched_index)
        elif isinstance(envelope.body, Vote):
            seen.has_voted = True

    def is_rolled_back(self, peer: str, info: ReplicaInfo) -> bool:
        seen = self._by_peer.get(peer)
        if seen is None or seen.disk_id != info.disk_id:
            return False
        if info.configuration != seen.configuration:
            return info.configuration < seen.configuration
        if info.term != seen.term:
            return info.term < seen.term
        is_vote_forgotten = seen.has_voted and info.voted_for != self._replica_id
        return is_vote_forgotten or info.last_index < seen.matched_index
