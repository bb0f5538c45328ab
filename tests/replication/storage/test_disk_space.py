"""A disk that fills up stops writes before it stops the process. Reads and elections continue."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import structlog

from tests.simulation.raft.replica import Replica
from tests.simulation.raft.world import World, simulated
from trimast.replication.observer import NullObserver
from trimast.replication.replicated_log import Committed, ProposalRefused, ReadReady, RefusalCause
from trimast.replication.storage.disk_space import DiskSpaceMonitor


@contextmanager
def led() -> Iterator[tuple[World, Replica]]:
    with simulated(1) as world:
        world.run(0.01)
        yield world, world.elect("a")


def committed(world: World, replica: Replica, command: bytes) -> object:
    outcomes = world.propose(replica, command)
    assert world.run(15.0, until=lambda: bool(outcomes))
    return outcomes[0]


def test_a_shortage_of_space_ends_when_twice_the_reserve_is_free() -> None:
    told: list[bool] = []
    space = DiskSpaceMonitor(
        Path("."), reserve_bytes=100, observer=NullObserver(), on_change=told.append
    )
    for free_bytes in (500, 100, 99, 0, 150, 199, 200, 120, 99):
        space.update(free_bytes)
    assert told == [True, False, True]


def test_a_disk_without_inodes_is_short_of_space() -> None:
    changes: list[bool] = []
    space = DiskSpaceMonitor(
        Path("."), reserve_bytes=100, observer=NullObserver(), on_change=changes.append
    )
    for free_inodes in (100, 99, 199, 99, 200):
        space.update(10**9, free_inodes)
    assert changes == [True, False]


def test_a_nearly_full_disk_is_logged_with_its_path_and_a_remedy() -> None:
    space = DiskSpaceMonitor(
        Path("/data"), reserve_bytes=100, observer=NullObserver(), on_change=lambda is_short: None
    )
    with structlog.testing.capture_logs() as logs:
        space.update(99)
    [line] = logs
    assert (line["event"], line["path"], line["needed_bytes"]) == (
        "disk_space_low",
        "/data",
        200,
    )
    assert "free space" in line["hint"]


def test_a_leader_short_of_space_transfers_leadership() -> None:
    with led() as (world, a):
        a.engine.space_changed(is_short=True)
        assert world.run(1.0, until=lambda: world.leader() not in (None, a))
        leader = world.leader()
        assert leader is not None
        assert isinstance(committed(world, leader, b"x"), Committed)


def test_a_leader_that_is_short_hands_over_as_soon_as_most_have_room() -> None:
    with led() as (world, a):
        for replica in world.replicas.values():
            replica.engine.space_changed(is_short=True)
        world.run(2.0)
        assert world.leader() is a
        for name in "bc":
            world.replicas[name].engine.space_changed(is_short=False)
        assert world.run(1.5, until=lambda: world.leader() not in (None, a))


def test_if_most_are_short_writes_are_refused_instead_of_left_waiting() -> None:
    """The leader stays, because no other one could commit, either."""
    with led() as (world, a):
        for name in "ab":
            world.replicas[name].engine.space_changed(is_short=True)
        world.run(3.0)
        assert world.leader() is a
        c = world.replicas["c"]
        a.engine.transfer_leadership("c", lambda outcome: None)
        assert world.run(1.0, until=lambda: world.leader() is c)
        world.run(0.5)
        outcomes = [committed(world, c, bytes(3_000)) for _ in range(3)]
        assert outcomes[-1] == ProposalRefused(RefusalCause.DISK_FULL)
        world.replicas["b"].engine.space_changed(is_short=False)
        world.run(0.5)
        assert isinstance(committed(world, c, bytes(10_000)), Committed)


def test_if_all_are_short_nothing_is_written_but_all_can_be_read() -> None:
    with led() as (world, _):
        for replica in world.replicas.values():
            replica.engine.space_changed(is_short=True)
        world.run(5.0)
        leader = world.leader()
        assert leader is not None
        outcomes = [committed(world, leader, bytes(1000)) for _ in range(10)]
        assert outcomes[-1] == ProposalRefused(RefusalCause.DISK_FULL)
        ready: list[object] = []
        leader.read(ready.append)
        assert world.run(1.0, until=lambda: bool(ready))
        assert isinstance(ready[0], ReadReady)
        assert all(r.is_up for r in world.replicas.values())
        for replica in world.replicas.values():
            replica.engine.space_changed(is_short=False)
        world.run(0.3)
        assert isinstance(committed(world, leader, b"again"), Committed)


def test_a_single_replica_leads_even_without_disk_space() -> None:
    with simulated(1, "a") as world:
        world.replicas["a"].engine.space_changed(is_short=True)
        assert world.run(1.0, until=lambda: world.leader() is not None)


def test_a_follower_that_was_short_of_space_catches_up() -> None:
    with led() as (world, a):
        b = world.replicas["b"]
        b.engine.space_changed(is_short=True)
        for number in range(50):
            assert isinstance(committed(world, a, b"%d-" % number + bytes(1000)), Committed)
        world.run(5.0)
        assert len(b.state) < 10
        assert b.engine.status().leader_id == "a", "it is not dead, only full"
        b.engine.space_changed(is_short=False)
        assert world.run(3.0, until=lambda: len(b.state) == 50)
