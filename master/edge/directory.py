"""Addresses of all masters of the cluster, by id."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from replication.membership import Configuration, Member
from trimast.edge.http_peer import HttpPeer
from trimast.model.identity import IdentityKind
from trimast.model.ids import MasterId

if TYPE_CHECKING:  # See `access/guarding.py`.
    from trimast.edge.tls.own_identity import OwnIdentity


@dataclass(frozen=True, slots=True)
class MasterAddress:
    """Each is `host:port`."""

    raft: str
    grpc: str
    http: str

    @property
    def note(self) -> str:
        """Stored in the log's configuration, next to the Raft address."""
        return f"{self.grpc}/{self.http}"


class Directory:
    """
    Args:
        named: masters in the settings; used until the log has a configuration.
        configuration: returns the newest one that this master knows.
        identity: of this master, for connections to the others; None if they use no certificates.
    """

    def __init__(
        self,
        own_id: MasterId,
        named: Mapping[MasterId, MasterAddress],
        configuration: Callable[[], Configuration],
        identity: "OwnIdentity | None" = None,
    ) -> None:
        self.identity: Final = identity
        self.own_id: Final = own_id
        self._named = dict(named)
        self._configuration = configuration

    @property
    def masters(self) -> Mapping[MasterId, MasterAddress]:
        """All members, and always this master."""
        members = self._configuration().members
        if not members:
            return self._named
        found = {MasterId(name): self.address_of(name, m) for name, m in members.items()}
        return {**found, self.own_id: self.own}

    @property
    def own(self) -> MasterAddress:
        return self._named[self.own_id]

    def find(self, master_id: str | None) -> MasterAddress | None:
        return self.masters.get(MasterId(master_id)) if master_id is not None else None

    def master_at(self, http: str) -> HttpPeer:
        """To connect to another master."""
        return HttpPeer(http, self.identity, IdentityKind.MASTER)

    def host_names(self) -> set[str]:
        """Host names in the addresses of all masters."""
        return {
            address.rpartition(":")[0]
            for master in self.masters.values()
            for address in (master.raft, master.grpc, master.http)
        }

    def listens(self, *, grpc: str, http: str) -> None:
        """Set the ports that the system picked for this master."""
        self._named[self.own_id] = replace(self.own, grpc=grpc, http=http)

    def address_of(self, name: str, member: Member) -> MasterAddress:
        grpc, slash, http = member.note.partition("/")
        if not slash:
            # Older configurations have no addresses.
            return self._named.get(MasterId(name), MasterAddress("", "", ""))
        host, port = member.address
        return MasterAddress(f"{host}:{port}", grpc, http)
