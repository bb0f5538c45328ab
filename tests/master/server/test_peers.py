"""Addresses of masters come from the configuration, or from the settings before there is one."""

import pytest

from trimast.master.server.peers import MasterAddress, PeerDirectory, peers_from_text
from trimast.model.ids import MasterId
from trimast.replication.config import PeerAddress
from trimast.replication.membership import BLANK, Configuration, Member

M1, M2, M3 = (MasterId(name) for name in ("m1", "m2", "m3"))


def address(host: str) -> MasterAddress:
    return MasterAddress(f"{host}:5053", f"{host}:5052", f"{host}:5050")


def member(host: str) -> Member:
    return Member("disk", PeerAddress(host, 5053), address(host).note)


class Known:
    """Master m1, whose settings name m1 and m2."""

    def __init__(self, configuration: Configuration = BLANK) -> None:
        self.configuration = configuration
        named = {M1: address("one"), M2: address("two")}
        self.directory = PeerDirectory(M1, named, lambda: self.configuration)


def test_the_settings_are_used_before_the_first_configuration() -> None:
    assert Known().directory.masters == {M1: address("one"), M2: address("two")}


def test_the_newest_configuration_is_used() -> None:
    known = Known()
    known.configuration = Configuration(2, {"m1": member("one"), "m3": member("three")})
    assert known.directory.masters == {M1: address("one"), M3: address("three")}
    assert known.directory.find("m2") is None
    assert known.directory.find("m3") == address("three")
    assert known.directory.find(None) is None


def test_a_master_outside_the_configuration_knows_its_own_address() -> None:
    known = Known(Configuration(2, {"m2": member("two"), "m3": member("three")}))
    assert list(known.directory.masters) == [M2, M3, M1]
    assert known.directory.masters[M1] == address("one")


def test_a_masters_own_address_comes_from_its_settings() -> None:
    known = Known(Configuration(2, {"m1": member("elsewhere")}))
    assert known.directory.masters == {M1: address("one")}


def test_picked_ports_are_in_the_directory() -> None:
    known = Known()
    known.directory.set_own_ports(grpc=7, http=8)
    assert known.directory.own == MasterAddress("one:5053", "one:7", "one:8")


def test_members_without_addresses_are_looked_up_in_the_settings() -> None:
    nowhere = Member("", PeerAddress("", 0))
    known = Known(Configuration(1, {"m1": nowhere, "m2": nowhere, "m3": nowhere}))
    assert known.directory.masters == {
        M1: address("one"),
        M2: address("two"),
        M3: MasterAddress("", "", ""),
    }


def test_the_host_names_are_those_of_all_masters() -> None:
    known = Known(Configuration(2, {"m1": member("one"), "m3": member("m3.example")}))
    assert known.directory.host_names() == {"one", "m3.example"}


def test_every_master_has_three_addresses() -> None:
    peers = ["m1=a:1/a:2/a:3", "m2=b:1/b:2/b:3"]
    assert peers_from_text(peers) == {
        "m1": MasterAddress("a:1", "a:2", "a:3"),
        "m2": MasterAddress("b:1", "b:2", "b:3"),
    }


@pytest.mark.parametrize(
    ("peer", "fault"),
    [
        ("m1", "id=raft/grpc/http"),
        ("m1=a:1/a:2", "id=raft/grpc/http"),
        ("=a:1/a:2/a:3", "id=raft/grpc/http"),
        ("m1=a:1/a:2/a:x", "'a:x' should be host:port"),
        ("m1=a:1/a:2/a:70000", "'a:70000' should be host:port"),
    ],
)
def test_invalid_entries_are_named(peer: str, fault: str) -> None:
    with pytest.raises(ValueError, match=fault):
        peers_from_text([peer])


def test_duplicate_masters_are_refused() -> None:
    with pytest.raises(ValueError, match="lists m1 twice"):
        peers_from_text(["m1=a:1/a:2/a:3"] * 2)
