"""The simulator notices an engine without one of its defences."""

from collections.abc import Iterator
from typing import Any

import pytest

from tests.simulation.raft.forgetful_disk import check_forgetful_disk
from tests.simulation.raft.frequent_snapshots import SETTINGS
from tests.simulation.raft.ledger import Violation
from tests.simulation.raft.nemesis import Story
from tests.simulation.raft.profiles import PROFILES, Profile
from tests.simulation.raft.world import simulated
from trimast.replication.membership import Configuration
from trimast.replication.node.engine import Engine
from trimast.replication.node.fail_stop import FatalCause
from trimast.replication.raft.applier import Applier
from trimast.replication.raft.follower import Follower
from trimast.replication.raft.leader import Replicator
from trimast.replication.raft.snapshot_receiver import SnapshotReceiver
from trimast.replication.raft.snapshot_sender import SnapshotSender
from trimast.replication.reconfiguration.handshake import RollbackDetector
from trimast.replication.reconfiguration.store import MembershipStore
from trimast.replication.state_machine import Restoration
from trimast.replication.storage import wal
from trimast.replication.storage.snapshot_file import SnapshotInfo, SnapshotReader
from trimast.replication.storage.snapshot_store import SnapshotStore
from trimast.replication.storage.wal import Wal

pytestmark = pytest.mark.long

SEEDS_MAX = 80


BALLOTS = Profile(
    ("power", "power_in_write", "start", "start", "start", "transfer", "transfer"),
    strikes_per_s=12.0,
)
"""Repeated elections with power failures in between."""

UNSYNCED_MAJORITY = Profile(("slow_disk",) * 4 + ("hold", "hold", "blackout"), strikes_per_s=6.0)
"""Power failures of all replicas while an entry is often on the disk of only one follower."""


def is_noticed(profile: Profile = PROFILES["mixed"], **settings: Any) -> bool:
    return is_noticed_in(SEEDS_MAX, profile, **settings)


def is_noticed_in(seeds: int, profile: Profile = PROFILES["mixed"], **settings: Any) -> bool:
    for seed in range(seeds):
        with simulated(seed, **settings) as world:
            try:
                Story(world, trouble_s=15.0, profile=profile).tell()
            except Exception:  # Any failure counts, also a refused start.
                return True
    return False


def test_disks_that_do_not_sync_are_noticed() -> None:
    def told(seed: int) -> str:
        with simulated(seed) as world:
            for replica in world.replicas.values():
                replica.disk.is_lying = True
            try:
                Story(world, trouble_s=15.0).tell()
            except Exception as error:
                return str(error)
        return ""

    # Not every seed has the power failure that shows it.
    words = ("damaged", "continues in", "lost", "nobody leads")
    assert any(word in told(seed) for seed in range(10) for word in words)


def forget_votes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Wal, "add_small_write", lambda self, key, write: None)
    monkeypatch.setattr(Wal, "is_ballot_durable", True)


def test_a_forgotten_vote_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    forget_votes(monkeypatch)
    assert is_noticed(BALLOTS)


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_a_vote_that_is_given_again_after_a_restart(
    monkeypatch: pytest.MonkeyPatch, is_forgotten: bool
) -> None:
    """The same, step by step: b leads by the vote of c. c loses power, and a asks for its vote."""
    if is_forgotten:
        forget_votes(monkeypatch)
    with simulated(1) as world:
        a, b, c = world.replicas.values()
        world.run(0.01)
        world.partition("a", "bc")
        b.engine._instance.elections.deadline_s = world.now_s
        b._wake()
        assert world.run(1.0, until=lambda: b.is_raft_leader)
        world.partition("b", "ac")
        c.crash(power=True)
        c.start()
        world.network.mend("a", "c")
        world.network.dial("a", "c")
        if is_forgotten:
            with pytest.raises(Violation, match="b and a both lead in term 1"):
                world.elect("a")
        else:
            assert world.elect("a").engine.status().term > 1
        assert a.is_raft_leader


def test_acknowledgements_before_the_sync_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Wal, "durable_index", property(lambda self: self.last_index))
    assert is_noticed()


def test_a_leader_that_counts_itself_before_its_sync_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """R7: about every second seed loses a committed entry."""
    assert not is_noticed_in(10, UNSYNCED_MAJORITY), "a correct leader loses nothing"
    monkeypatch.setattr(Replicator, "_countable_index", lambda self: self._wal.last_index)
    assert is_noticed_in(10, UNSYNCED_MAJORITY)


def test_truncation_on_match_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """S2: without the defence on both sides."""
    send_append = Replicator.send_append

    def says_all_again(self: Replicator, peer: str, **words: Any) -> None:
        self._followers[peer].sent_index = None
        send_append(self, peer, **words)

    monkeypatch.setattr(Replicator, "send_append", says_all_again)
    monkeypatch.setattr(Follower, "_count_known", lambda self, entries: 0)
    assert is_noticed()


def test_a_snapshot_that_moves_a_replica_backwards_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """S4f, N7: a leader sends its snapshot to all replicas, and they install it."""
    send_append = Replicator.send_append

    def offers_too(self: Replicator, peer: str, **words: Any) -> None:
        send_append(self, peer, **words)
        newest = self.snapshot_sender._store.newest
        if newest is not None:
            self.snapshot_sender.begin(peer)

    begin = SnapshotSender.begin

    def begin_once(self: SnapshotSender, peer: str) -> None:
        if not self.is_sending_to(peer):
            begin(self, peer)

    def install(self: Engine, snapshot: SnapshotInfo, restoration: Restoration) -> None:
        restoration.install()
        self._applier.applied_index = snapshot.index

    monkeypatch.setattr(SnapshotSender, "begin", begin_once)
    monkeypatch.setattr(Replicator, "send_append", offers_too)
    assert not is_noticed_in(5, **SETTINGS), "whoever knows better takes no harm"
    monkeypatch.setattr(SnapshotReceiver, "_is_known", lambda self, snapshot: False)
    monkeypatch.setattr(Engine, "_install", install)
    assert is_noticed(**SETTINGS)


def test_a_snapshot_that_is_used_unchecked_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """S4c, N3: data changes in transit, which only the check of the whole file would notice."""
    read = SnapshotSender._read
    damages_left = 3

    def changed(self: SnapshotSender, snapshot: SnapshotInfo, start: int) -> bytes:
        nonlocal damages_left
        data = bytearray(read(self, snapshot, start))
        if start > 0 and data and damages_left > 0:
            damages_left -= 1
            data[-1] ^= 1
        return bytes(data)

    def believe(self: SnapshotStore, expected: SnapshotInfo) -> Iterator[bytes]:
        yield from self.incoming_chunks()

    monkeypatch.setattr(SnapshotSender, "_read", changed)
    assert not is_noticed_in(5, **SETTINGS), "the check of the whole keeps damage out"
    assert damages_left == 0
    damages_left = 1_000_000
    monkeypatch.setattr(SnapshotStore, "check_incoming", believe)
    monkeypatch.setattr(SnapshotReader, "_is_intact", lambda self, crc, expected: True)
    assert is_noticed(**SETTINGS)


def test_reads_without_a_majority_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """C2: a leader that only trusts a lease serves old state after a transfer of leadership."""
    monkeypatch.setattr(Replicator, "has_quorum_acked", lambda self, sequence: True)
    assert is_noticed(PROFILES["links"])


def test_reads_before_all_is_applied_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """A leader whose first entry is not committed does not know earlier commits."""
    monkeypatch.setattr(Applier, "applied_term", property(lambda self: self._wal.term))
    assert is_noticed()


@pytest.mark.parametrize("profile", ["mixed", "links", "stale"])
@pytest.mark.parametrize("seed", [3, 4, 6])
def test_replicas_notice_a_state_that_differs(profile: str, seed: int) -> None:
    """R12: the replica whose state differs stops in every run, and no other.

    Not for all seeds: if that replica leads one other for long while the third is
    disconnected, the other one stops too. That happens with one seed in nine, but not with these.
    """
    with simulated(seed) as world:
        world.replicas["c"].is_astray = True
        with pytest.raises(Violation):
            Story(world, trouble_s=15.0, profile=PROFILES[profile]).tell()
        ends = {name: fatal.cause for name, fatal in world.ledger.fatal}
    assert ends.pop("c") is FatalCause.STATE_DIVERGED
    assert FatalCause.STATE_DIVERGED not in ends.values()


def test_rot_that_is_taken_for_a_torn_write_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wal, "check_torn_write", lambda *args, **words: None)
    assert is_noticed(PROFILES["rot"])


def test_a_vote_by_name_instead_of_by_disk_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """N13: if an emptied disk votes, one crash loses an acknowledged write."""
    monkeypatch.setattr(Configuration, "is_voter", lambda self, name, disk_id: name in self.members)
    with pytest.raises(AssertionError):
        check_forgetful_disk(old_copy=False)


def test_an_undetected_old_copy_of_a_disk_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(MembershipStore, "newest_start_seen", lambda self, peer, info: None)
    monkeypatch.setattr(RollbackDetector, "is_rolled_back", lambda self, peer, info: False)
    with pytest.raises(AssertionError):
        check_forgetful_disk(old_copy=True)
