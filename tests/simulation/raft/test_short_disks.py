"""A replica that is short of disk space does not stop the writes of the others."""

import pytest
from msgspec.structs import replace

from tests.simulation.raft.replica import Replica
from tests.simulation.raft.world import World, simulated
from trimast.replication.raft.health_monitor import HealthMonitor
from trimast.replication.raft.resignation import Resignation
from trimast.replication.reconfiguration.raft_instance import RaftInstance
from trimast.replication.replicated_log import Committed

ROOM_NEEDED = bytes(10_000)
"""A command larger than a leader short of space accepts."""


def writes_go_on(world: World) -> bool:
    """Whether some leader commits a large command within 3 s."""
    end_s = world.now_s + 3.0
    while world.now_s < end_s:
        leader = world.leader()
        if leader is not None:
            outcomes = world.propose(leader, b"%f" % world.now_s + ROOM_NEEDED)
            world.run(0.5, until=lambda outcomes=outcomes: bool(outcomes))  # type: ignore[misc]
            if outcomes and isinstance(outcomes[0], Committed):
                return True
        world.run(0.05)
    return False


def restart_the_leader(world: World) -> None:
    leader = world.leader()
    assert leader is not None
    leader.crash(power=False)
    world.run(world.random.uniform(0.0, 1.0))
    leader.start()
    leader.engine.space_changed(is_short=leader.name == "b")


def restarts_survived(seed: int) -> int:
    """How many of 12 restarts of the leader leave a writable cluster, while b is short of space."""
    with simulated(seed) as world:
        world.elect("b")
        world.replicas["b"].engine.space_changed(is_short=True)
        for restarts in range(12):
            if not writes_go_on(world):
                return restarts
            restart_the_leader(world)
            world.run(0.5)
        return 12


@pytest.mark.parametrize("seed", range(12))
def test_writes_go_on_however_often_the_leader_is_restarted(seed: int) -> None:
    assert restarts_survived(seed) == 12


def test_a_candidate_without_disk_space_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Without the defence, only the growth of the log stops."""

    def only_stop_growing(self: RaftInstance, *, is_short: bool) -> None:
        self._follower.is_short_of_space = is_short
        self.transfer.is_short_of_space = is_short

    monkeypatch.setattr(RaftInstance, "space_changed", only_stop_growing)
    monkeypatch.setattr(Resignation, "run", lambda self, is_leading: None)
    monkeypatch.setattr(HealthMonitor, "_publish", lambda self, report: None)
    assert all(restarts_survived(seed) < 12 for seed in range(3))


def test_if_all_disks_are_nearly_full_a_leader_is_still_elected() -> None:
    with simulated(1) as world:
        leader = world.elect("a")
        for replica in world.replicas.values():
            replica.engine.space_changed(is_short=True)
        world.run(3.0)
        assert world.leader() is leader, "there is nobody better"
        leader.crash(power=False)
        assert world.run(5.0, until=lambda: world.leader() is not None)


def test_the_only_replica_with_all_entries_leads_until_another_has_them() -> None:
    with simulated(1) as world:
        a, b, c = (world.replicas[name] for name in "abc")
        world.elect("a")
        c.crash(power=False)
        b_missed = world.propose(a, b"before")
        assert world.run(1.0, until=lambda: bool(b_missed))
        b.crash(power=False)
        c.start()
        a.engine.space_changed(is_short=True)

        def leads_with_room(replica: Replica) -> bool:
            return world.leader() is replica and b"before" in replica.state

        assert world.run(8.0, until=lambda: leads_with_room(c))
        b.start()
        assert writes_go_on(world)


@pytest.mark.parametrize(("cold", "successors"), [("b", "c"), ("c", "b"), ("bc", "bc")])
def test_a_cold_replica_leads_last_like_a_full_one(cold: str, successors: str) -> None:
    with simulated(1) as world:
        leader = world.elect("a")
        for name in cold:
            replica = world.replicas[name]
            replica.crash(power=False)
            replica.config = replace(replica.config, is_cold=lambda: True)
            replica.start()
            world.run(2.0)
        leader.crash(power=False)
        assert world.run(5.0, until=lambda: world.leader() is not None)
        assert world.leader() in [world.replicas[name] for name in successors]
