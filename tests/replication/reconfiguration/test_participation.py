"""Entries after a seal are dropped, and then the next configuration begins."""

from random import Random

import pytest

from tests.simulation.raft.disk import SimDisk
from trimast.replication.config import PeerAddress
from trimast.replication.membership import Configuration, Member
from trimast.replication.reconfiguration.participation import ConfigurationSwitch
from trimast.replication.reconfiguration.store import MembershipStore
from trimast.replication.storage.identity import IdentityFile
from trimast.replication.storage.wal import Wal
from trimast.replication.storage.wal_segments import flush_now


class Disk:
    """A replica's disk with configuration 1 and six entries, which all count as committed."""

    def __init__(self) -> None:
        self.disk = SimDisk(Random(0))
        self.open()
        self.membership.adopt(configuration(1))
        for index in range(1, 7):
            self.wal.add(b"\x01%d" % index, index, 1)
        self.wal.setRaftCommitIndex(6)
        self.flush()

    def open(self) -> None:
        identity = IdentityFile.open(self.disk, "blue", "a", new_disk_id=lambda: "a1")
        self.membership = MembershipStore(self.disk, identity, incarnation=1)
        self.wal = Wal(self.disk, segment_bytes_max=65_536)
        self.reconfiguring = ConfigurationSwitch(self.membership, self.wal)

    def flush(self) -> None:
        assert not self.wal.is_flushed
        flush_now(self.wal)


def configuration(number: int, *, base_index: int = 1) -> Configuration:
    member = Member("a1", PeerAddress("", 0))
    return Configuration(number, {"a": member}, {}, base_index, base_term=1)


def test_entries_after_a_seal_are_dropped() -> None:
    here = Disk()
    assert here.reconfiguring.begin(configuration(2, base_index=4), applied_index=4)
    assert (here.wal.last_index, here.wal.getRaftCommitIndex()) == (4, 4)
    assert here.reconfiguring.is_in_progress


def test_the_next_configuration_begins_once_dropped_entries_are_off_the_disk() -> None:
    here = Disk()
    here.reconfiguring.begin(configuration(2, base_index=4), applied_index=4)
    assert not here.reconfiguring.run()
    assert here.membership.configuration.number == 1
    here.flush()
    assert here.reconfiguring.run()
    assert here.membership.configuration.number == 2
    assert not here.reconfiguring.is_in_progress
    here.open()
    assert (here.membership.configuration.number, here.wal.last_index) == (2, 4)


@pytest.mark.parametrize("number", [0, 1])
def test_an_older_configuration_is_ignored(number: int) -> None:
    here = Disk()
    assert not here.reconfiguring.begin(configuration(number), applied_index=6)
    assert (here.reconfiguring.is_in_progress, here.wal.last_index) == (False, 6)


def test_a_configuration_that_is_about_to_begin_is_not_new() -> None:
    here = Disk()
    assert here.reconfiguring.begin(configuration(2, base_index=4), applied_index=4)
    assert not here.reconfiguring.begin(configuration(2, base_index=4), applied_index=4)
    assert here.reconfiguring.begin(configuration(3, base_index=9), applied_index=4)


def test_after_a_missed_configuration_only_applied_entries_are_kept() -> None:
    here = Disk()
    assert here.reconfiguring.begin(configuration(3, base_index=5), applied_index=3)
    assert here.wal.last_index == 3


def test_an_interrupted_change_is_repeated() -> None:
    here = Disk()
    here.reconfiguring.begin(configuration(2, base_index=4), applied_index=4)
    here.disk.lose_power()
    here.open()
    assert (here.membership.configuration.number, here.wal.last_index) == (1, 6)
    assert here.reconfiguring.begin(configuration(2, base_index=4), applied_index=1)
    here.flush()
    assert here.reconfiguring.run()
    assert here.wal.last_index == 4


def test_a_log_that_ends_before_the_seal_is_kept() -> None:
    here = Disk()
    assert here.reconfiguring.begin(configuration(2, base_index=40), applied_index=2)
    assert here.wal.last_index == 6
    assert here.reconfiguring.run()
