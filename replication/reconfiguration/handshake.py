"""The handshake between replicas: compares configurations and detects stale disks.

Replicas exchange Raft messages only if they know the same configuration. So a vote or an
acknowledgement is never counted in a configuration that its sender has already left.
"""

from collections.abc import Collection
from typing import Final

import structlog
from msgspec import Struct

from trimast.replication.config import PeerAddress, ReplicationConfig
from trimast.replication.membership import Configuration, Member
from trimast.replication.reconfiguration.store import MembershipStore
from trimast.replication.transport.messages import (
    Envelope,
    Matched,
    NewerConfiguration,
    ReplicaInfo,
    StaleDisk,
    Vote,
)

log = structlog.get_logger(__name__)


def log_foreign_peer(peer: str) -> None:
    log.error(
        "peer_disk_is_of_another_cluster",
        peer=peer,
        remedy="stop all masters, and restore or recover the cluster that you want to keep",
    )


class Handshake:
    """Compares a new peer's configuration and disk with the ones known here.

    Attributes:
        peer_infos: Each connected peer's description from the start of its session, by id.
        command_versions: The command version of each peer that has connected since startup, by id.
    """

    def __init__(self, config: ReplicationConfig, membership: MembershipStore) -> None:
        self._config = config
        self._membership = membership
        self.rollbacks: Final = RollbackDetector(membership.replica_id)
        self.peer_infos: Final[dict[str, ReplicaInfo]] = {}
        self.command_versions: Final[dict[str, int]] = {}
        self._stale_disks: set[str] = set()

    def opened(self, peer: str, info: ReplicaInfo) -> NewerConfiguration | StaleDisk | None:
        """Return the notice that a peer gets instead of Raft messages, or None if it needs none."""
        self.peer_infos[peer] = info
        self.command_versions[peer] = info.command_version
        configuration = self._membership.configuration
        self._stale_disks.discard(peer)
        if self._is_of_another_cluster(peer, info):
            log_foreign_peer(peer)
            return None
        starts = self._membership.newest_start_seen(peer, info)
        if starts is None and self.rollbacks.is_rolled_back(peer, info):
            starts = info.starts
        if starts is not None:
            self._stale_disks.add(peer)
            log.error("peer_disk_is_an_old_copy", peer=peer, starts=info.starts, seen_starts=starts)
            return StaleDisk(info.disk_id, starts)
        if info.configuration < configuration.number:
            return NewerConfiguration(configuration)
        if info.configuration == configuration.number:
            self._membership.record_start(peer, info)
            self.rollbacks.record_info(peer, info)
        return None

    def forget_others(self, contacts: Collection[str]) -> None:
        """Forget former peers, which would pile up as the machines of a cluster are replaced."""
        current = {*contacts, *self.peer_infos, *self._membership.configuration.members}
        for peer in self.command_versions.keys() - current:
            del self.command_versions[peer]
            self._stale_disks.discard(peer)
            self.rollbacks.forget(peer)

    def is_raft_peer(self, peer: str) -> bool:
        info = self.peer_infos.get(peer)
        if info is None or info.configuration == 0 or self._is_of_another_cluster(peer, info):
            return False
        is_old = peer in self._stale_disks
        return not is_old and info.configuration == self._membership.configuration.number

    def is_learner(self, peer: str) -> bool:
        """Return whether the configuration names another disk for this peer, or none."""
        return not self._membership.configuration.is_voter(peer, self.peer_infos[peer].disk_id)

    def first_configuration(self) -> Configuration | None:
        """Return the first configuration if this replica must bootstrap the cluster now.

        The replica with the lowest id bootstraps it, once all future members are connected and none
        of them knows a configuration. So replicas with emptied disks cannot create a second cluster
        beside the one that they belonged to.
        """
        own_id = self._membership.replica_id
        peers = self._config.peers
        if self._membership.configuration.number > 0 or own_id != min({own_id, *peers}):
            return None
        if not self._config.can_bootstrap:
            return None
        if not all(name in self.peer_infos for name in peers):
            return None
        if any(self.peer_infos[name].configuration > 0 for name in peers):
            return None
        members = {
            name: Member(self.peer_infos[name].disk_id, address, self._config.notes.get(name, ""))
            for name, address in peers.items()
        }
        note = self._config.notes.get(own_id, "")
        members[own_id] = Member(self._membership.disk_id, self._own_address(), note)
        return Configuration(1, dict(sorted(members.items())), origin=self._membership.disk_id)

    def can_adopt(self, configuration: Configuration) -> bool:
        """Return whether a peer's configuration may descend from the one known here.

        A replica that followed another cluster would let it overwrite what may be the last copy
        of the log. A restored cluster has no origin, since it must supersede all others.
        """
        known = self._membership.configuration
        return known.number == 0 or configuration.origin in {"", known.origin}

    def contacts(self, learners: dict[str, PeerAddress]) -> dict[str, PeerAddress]:
        """Return the addresses of all replicas to keep a session with."""
        configuration = self._membership.configuration
        known = {**configuration.departed, **configuration.members}
        # Include the configured peers: a replica that was down for long may know no current member.
        found = dict(self._config.peers)
        for name, member in known.items():
            if member.address.port:
                found[name] = member.address
        found.update(learners)
        # A new member may have taken over the address of the one that it replaces.
        current = {name: found.get(name) for name in (*configuration.members, *learners)}
        found.pop(self._membership.replica_id, None)
        return {n: a for n, a in found.items() if n in current or a not in current.values()}

    def _is_of_another_cluster(self, peer: str, info: ReplicaInfo) -> bool:
        """Return whether the peer knows other voters under the number of this configuration.

        Within one cluster, a number has one meaning. The logs of two clusters have equal terms at
        equal indexes, so Raft would splice them, or overwrite the last copy of the older one.
        """
        configuration = self._membership.configuration
        claims_vote = info.is_voter and info.configuration == configuration.number
        return claims_vote and not configuration.is_voter(peer, info.disk_id)

    def _own_address(self) -> PeerAddress:
        listens = PeerAddress(self._config.listen_host, self._config.listen_port)
        return self._config.advertised or listens


class _Seen(Struct):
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
    """Detects peers that run from a stale copy of their disk.

    A replica reports its configuration, its term, its vote and its matched entries only after they
    are on its disk. So none of them ever regresses on a healthy disk. This replica remembers what
    each peer has reported, and compares it when the peer reconnects.
    """

    def __init__(self, replica_id: str) -> None:
        self._replica_id = replica_id
        self._by_peer: dict[str, _Seen] = {}

    def record_info(self, peer: str, info: ReplicaInfo) -> None:
        seen = self._by_peer.get(peer)
        is_same = seen is not None and seen.disk_id == info.disk_id
        if seen is None or not is_same or seen.configuration != info.configuration:
            self._by_peer[peer] = _Seen(info.disk_id, info.configuration, info.term)

    def record(self, peer: str, envelope: Envelope) -> None:
        seen = self._by_peer.get(peer)
        if seen is None or envelope.term < seen.term:
            return
        if envelope.term > seen.term:
            seen.term = envelope.term
            seen.matched_index = 0
            seen.has_voted = False
        if isinstance(envelope.body, Matched):
            matched_index = envelope.body.matched_below - 1
            seen.matched_index = max(seen.matched_index, matched_index)
        elif isinstance(envelope.body, Vote):
            seen.has_voted = True

    def forget(self, peer: str) -> None:
        self._by_peer.pop(peer, None)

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
