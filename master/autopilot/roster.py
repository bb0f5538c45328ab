"""Finds the addresses of the voters and the spares in the registry."""

from contextlib import suppress

from trimast.master.registry.cluster.autopilot import list_roster
from trimast.master.registry.state import RegistryState
from trimast.master.server.peers import peers_from_text
from trimast.model.addresses import split_host_port
from trimast.replication.membership import NewMember, PeerAddress


def locate_roster(registry: RegistryState) -> dict[str, NewMember]:
    """Return the masters that may vote, by id, at the addresses that they have last reported."""
    # A later master may have taken over the address of a dead one.
    by_address: dict[str, tuple[str, NewMember]] = {}
    for identity in list_roster(registry):
        with suppress(ValueError):  # A master without addresses cannot be a spare.
            [address] = peers_from_text([f"{identity.name}={identity.addresses}"]).values()
            member = NewMember(PeerAddress(*split_host_port(address.raft)), address.note)
            by_address[address.raft] = (identity.name, member)
    return dict(by_address.values())
