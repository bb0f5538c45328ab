"""The configuration and the seen starts of each peer's disk survive a restart."""

from random import Random

import pytest

from tests.simulation.raft.disk import SimDisk
from trimast.replication.config import PeerAddress
from trimast.replication.membership import BLANK, Configuration, Member
from trimast.replication.reconfiguration.store import MembershipStore
from trimast.replication.storage.checked_file import CheckedFileDamaged
from trimast.replication.storage.configuration_codec import CONFIGURATION_FILE
from trimast.replication.storage.identity import STARTS_FILE, IdentityFile
from trimast.replication.transport.messages import ReplicaInfo

NOWHERE = PeerAddress("", 0)


def opened(disk: SimDisk, *, incarnation: int = 5) -> MembershipStore:
    identity = IdentityFile.open(disk, "blue", "a", new_disk_id=lambda: "a1")
    return MembershipStore(disk, identity, incarnation=incarnation)


def new_disk() -> SimDisk:
    return SimDisk(Random(0))


def configuration(number: int, **disks: str) -> Configuration:
    return Configuration(number, {name: Member(disk, NOWHERE) for name, disk in disks.items()})


def starts(number: int, incarnation: int = 1, disk_id: str = "b1") -> ReplicaInfo:
    return ReplicaInfo(1, disk_id, number, incarnation)


def store_start(store: MembershipStore, info: ReplicaInfo) -> None:
    store.record_start("b", info)
    write = store.take_pending_write()
    assert write is not None
    write()


def test_a_new_directory_knows_nothing_and_votes_nowhere() -> None:
    store = opened(new_disk())
    assert store.configuration == BLANK
    assert not store.is_voter
    assert store.info == ReplicaInfo(0, "a1", 1, 5)


def test_a_configuration_is_known_again_after_a_restart() -> None:
    disk = new_disk()
    opened(disk).adopt(configuration(3, a="a1", b="b1"))
    again = opened(disk, incarnation=6)
    assert again.configuration == configuration(3, a="a1", b="b1")
    assert again.is_voter
    assert again.info == ReplicaInfo(3, "a1", 2, 6)


@pytest.mark.parametrize("number", [1, 2])
def test_an_older_configuration_is_never_adopted(number: int) -> None:
    store = opened(new_disk())
    store.adopt(configuration(2, a="a1"))
    with pytest.raises(AssertionError):
        store.adopt(configuration(number, a="a1"))


def test_another_disk_under_the_same_name_does_not_vote() -> None:
    disk = new_disk()
    store = opened(disk)
    store.adopt(configuration(1, a="a1"))
    store.replace_disk_id("a2")
    assert not store.is_voter
    assert not opened(disk).is_voter
    assert opened(disk).disk_id == "a2"


def test_a_configuration_that_cannot_be_read_is_refused() -> None:
    disk = new_disk()
    opened(disk).adopt(configuration(1, a="a1"))
    disk.overwrite(CONFIGURATION_FILE, b"X")
    with pytest.raises(CheckedFileDamaged, match=CONFIGURATION_FILE):
        opened(disk)


@pytest.mark.parametrize(
    ("met", "newest"),
    [
        (starts(3, 1), None),
        (starts(4, 2), None),
        (starts(2, 1), 3),
        (starts(2, 2), 3),
        # Two copies of a disk were started, so both have the same number of starts.
        (starts(3, 2), 3),
        # Another disk may have fewer starts.
        (starts(1, 1, "b2"), None),
    ],
)
def test_an_older_state_of_a_disk_is_detected(met: ReplicaInfo, newest: int | None) -> None:
    disk = new_disk()
    store_start(opened(disk), starts(3, 1))
    assert opened(disk).newest_start_seen("b", met) == newest


def test_an_unknown_peer_is_not_rolled_back() -> None:
    assert opened(new_disk()).newest_start_seen("b", starts(1)) is None


def test_a_replica_starts_with_a_damaged_file_of_seen_starts() -> None:
    disk = new_disk()
    store_start(opened(disk), starts(3))
    disk.overwrite(STARTS_FILE, b"X")
    again = opened(disk)
    assert again.newest_start_seen("b", starts(1)) is None
    store_start(again, starts(4))
    assert opened(disk).newest_start_seen("b", starts(1)) == 4
