"""A fault stays in place. A healthy majority goes on, and the reported health is true."""

import pytest

from tests.simulation.raft.lasting_faults import (
    LASTING_FAULTS,
    RECOVERY_S,
    check_progress,
    freeze_disk,
    longest_gap_s,
    throttle,
    write_for,
)
from tests.simulation.raft.ledger import Violation
from tests.simulation.raft.replica import DISK_SYNC_S, Replica
from tests.simulation.raft.world import World, simulated
from trimast.model.impairment import Impairment
from trimast.replication.health import ElectionCause
from trimast.replication.raft.leader import Replicator
from trimast.replication.raft.leadership_transfer import LeadershipTransfer
from trimast.replication.raft.resignation import Resignation
from trimast.replication.reconfiguration import raft_instance

CLUSTERS = ["abc", pytest.param("abcde", marks=pytest.mark.long)]


def settle(world: World) -> Replica:
    """Elect a, and wait until all replicas have exchanged reports."""
    leader = world.elect("a")
    world.run(1.5 + world.random.random())
    return leader


def count_elections(world: World) -> int:
    return len(world.ledger.leaders) - 1


def impairments(world: World) -> dict[str, Impairment]:
    reports = {name: replica.engine.status().health for name, replica in world.replicas.items()}
    return {name: report.impairment for name, report in reports.items() if report.impairment}


def last_cause(world: World) -> ElectionCause:
    leader = world.leader()
    assert leader is not None
    return leader.engine.status().election_cause


@pytest.mark.parametrize("fault_name", LASTING_FAULTS)
@pytest.mark.parametrize(
    ("names", "victim_names"),
    [
        ("abc", "a"),
        ("abc", "b"),
        pytest.param("abcde", "ab", marks=pytest.mark.long),
        pytest.param("abcde", "bc", marks=pytest.mark.long),
    ],
)
def test_a_healthy_majority_goes_on(names: str, victim_names: str, fault_name: str) -> None:
    fault = LASTING_FAULTS[fault_name]
    with simulated(1, names) as world:
        settle(world)
        victims = [world.replicas[name] for name in victim_names]
        for victim in victims:
            fault.inject(victim)
        writes = write_for(world, RECOVERY_S)
        check_progress(world, victims, fault)
        assert longest_gap_s(writes) <= fault.gap_max_s * len(victims)
        if (victim_names, fault_name) == ("ab", "no_files"):
            # Unlike a delay, this fault is not in the reports until it is confirmed. If a confirms
            # it first, it may choose b, which then gives way too.
            assert list(world.ledger.leaders.values())[:-1] in (["a"], ["a", "b"])
        else:
            assert count_elections(world) == ("a" in victim_names)


@pytest.mark.parametrize(
    ("fault_name", "cause"),
    [
        ("kill", ElectionCause.CONNECTION_CLOSED),
        ("sigstop", ElectionCause.HEARTBEAT_TIMEOUT),
        ("full_disk", ElectionCause.DISK_FULL),
        ("frozen_disk", ElectionCause.DISK_STALLED),
        ("slow_disk", ElectionCause.DISK_SLOW),
        ("throttled", ElectionCause.CPU_STARVED),
    ],
)
def test_an_idle_cluster_replaces_its_leader_and_knows_why(
    fault_name: str, cause: ElectionCause
) -> None:
    with simulated(2) as world:
        LASTING_FAULTS[fault_name].inject(settle(world))
        world.run(RECOVERY_S)
        assert last_cause(world) is cause


@pytest.mark.parametrize(
    ("fault_name", "documented_s"),
    [("frozen_disk", 4), ("slow_disk", 7), ("throttled", 7), ("no_files", 4)],
)
def test_an_impairment_is_noticed_in_the_documented_time(
    fault_name: str, documented_s: float
) -> None:
    """The times are those of docs/explanations/failover.md."""
    fault = LASTING_FAULTS[fault_name]
    with simulated(1) as world:
        fault.inject(settle(world))
        write_for(world, documented_s)
        assert impairments(world) == {"a": fault.impairment}


def test_a_slow_leader_that_cannot_transfer_stops_its_heartbeats(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(LeadershipTransfer, "_has_caught_up", lambda *_: False)
    with simulated(1) as world:
        freeze_disk(settle(world))
        world.run(RECOVERY_S)
        assert last_cause(world) is ElectionCause.DISK_STALLED


@pytest.mark.parametrize("passive", ["none", "leader", "followers"])
def test_a_leader_with_a_hung_disk_and_a_cut_link_is_replaced(
    passive: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader resigns and the followers campaign, and either suffices."""
    if passive == "leader":
        monkeypatch.setattr(Resignation, "run", lambda self, is_leading: None)
    elif passive != "none":
        monkeypatch.setattr(
            "trimast.replication.raft.loyalty.Loyalty._is_commit_due", lambda self: False
        )
    with simulated(1) as world:
        freeze_disk(settle(world))
        world.partition("a", "c", at_once=False)
        gap_max_s = 3.0 if passive in ("none", "leader") else 8.0
        assert longest_gap_s(write_for(world, RECOVERY_S)) < gap_max_s
        assert count_elections(world) == 1


def test_a_slow_leader_that_stays_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Resignation, "run", lambda self, is_leading: None)
    with simulated(1) as world:
        leader = settle(world)
        throttle(leader)
        world.run(RECOVERY_S)
        with pytest.raises(Violation, match="does not commit in time"):
            check_progress(world, [leader], LASTING_FAULTS["throttled"])


@pytest.mark.parametrize("victim", "ab")
def test_a_distant_replica_follows_and_is_healthy(victim: str) -> None:
    with simulated(1) as world:
        settle(world)
        for ends, link in world.network.links.items():
            if victim in ends:
                link.latency_s = 0.15
        write_for(world, RECOVERY_S + 2)
        check_progress(world, [], LASTING_FAULTS["isolated"])
        assert (last_cause(world) is ElectionCause.LINKS_SLOW) == (victim == "a")


def test_a_leader_that_is_only_busy_stays() -> None:
    with simulated(1) as world:
        leader = settle(world)
        leader.is_busy = True
        for _ in range(100):
            leader.hold_up(0.25)
            world.run(0.251)
        assert count_elections(world) == 0


def test_a_slow_replica_leads_last() -> None:
    with simulated(1) as world:
        leader = settle(world)
        world.replicas["b"].sync_s = 0.2
        world.run(RECOVERY_S)
        leader.crash(power=False)
        world.run(2.0)
        assert world.leader() is world.replicas["c"]


@pytest.mark.parametrize(("names", "frozen"), [("a", "a"), ("abc", "ab"), ("abc", "bc")])
def test_all_know_when_no_write_can_commit_and_recover_by_themselves(
    names: str, frozen: str
) -> None:
    with simulated(1, names) as world:
        settle(world)
        for name in frozen:
            freeze_disk(world.replicas[name])
        world.run(RECOVERY_S)
        assert impairments(world) == dict.fromkeys(frozen, Impairment.DISK_STALLED)
        assert not any(replica.engine.status().can_commit for replica in world.replicas.values())
        for name in frozen:
            world.replicas[name].is_disk_frozen = False
        world.run(3.0)
        check_progress(world, [], LASTING_FAULTS["frozen_disk"])
        assert count_elections(world) == 0


@pytest.mark.parametrize("victim", "ab")
@pytest.mark.parametrize("seed", range(3))
def test_the_survivors_tell_each_other_at_once_that_a_replica_has_died(
    victim: str, seed: int
) -> None:
    """Until then, a follower would blame its own link, and would not be ready."""
    with simulated(seed) as world:
        settle(world)
        world.run(2.0)  # The first reports list the peers that had not reported yet.
        world.replicas[victim].crash(power=False)
        world.run(0.05)
        [other] = set("ab") - {victim}
        report = world.replicas["c"].engine.peer_status(other).health
        assert report is not None
        assert report.unreachable == (victim,)


def test_a_broken_link_between_followers_costs_one_member() -> None:
    with simulated(1) as world:
        settle(world)
        world.partition("b", "c", at_once=False)
        assert longest_gap_s(write_for(world, RECOVERY_S)) < 0.2
        assert impairments(world) == {"c": Impairment.LINK_DOWN}


@pytest.mark.parametrize("victim", "ab")
@pytest.mark.parametrize("period_s", [0.1, 0.4, 2.0])
def test_flapping_links_of_one_replica_cost_at_most_one_election(
    victim: str, period_s: float
) -> None:
    with simulated(1) as world:
        settle(world)
        writes = []
        for _ in range(round(5 / period_s)):
            world.partition(victim, "abc".replace(victim, ""))
            writes += write_for(world, period_s)
            world.network.mend_all()
            writes += write_for(world, period_s)
        assert longest_gap_s(writes) < 1.5
        assert count_elections(world) <= 1


@pytest.mark.parametrize("names", CLUSTERS)
@pytest.mark.parametrize("duration_s", [20.0, pytest.param(300.0, marks=pytest.mark.long)])
@pytest.mark.parametrize(
    ("sync_s", "latency_s"), [(0.3, 0.0005), (2.0, 0.0005), (DISK_SYNC_S, 0.1), (0.3, 0.2)]
)
def test_equally_slow_replicas_keep_their_leader_and_can_still_elect_one(
    names: str, duration_s: float, sync_s: float, latency_s: float
) -> None:
    with simulated(1, names) as world:
        leader = settle(world)
        for replica in world.replicas.values():
            replica.sync_s = sync_s
        for link in world.network.links.values():
            link.latency_s = latency_s
        world.run(duration_s / 2)
        write_for(world, duration_s / 2)
        assert count_elections(world) == 0
        assert impairments(world) == {}
        leader.crash(power=False)
        assert world.run(1 + 20 * (sync_s + latency_s), until=lambda: world.leader() is not None)


@pytest.mark.parametrize("names", CLUSTERS)
@pytest.mark.parametrize("seed", range(5))
def test_timeouts_grow_while_all_are_starved_and_return_afterwards(names: str, seed: int) -> None:
    with simulated(seed, names) as world:
        leader = settle(world)
        end_s = world.now_s + 45.0

        def starve(replica: Replica) -> None:
            if world.now_s < end_s:
                wait_s = world.random.expovariate(2.0)
                replica.hold_up(wait_s)
                world.at(wait_s + 0.004, lambda: starve(replica))

        for replica in world.replicas.values():
            starve(replica)
        world.run(45.0)
        assert count_elections(world) == 0
        assert leader.engine.status().election_timeout_s > 1.0
        world.run(35.0)
        assert leader.engine.status().election_timeout_s == 0.45


def test_a_leader_stays_if_its_followers_are_starved_too() -> None:
    with simulated(1) as world:
        settle(world).sync_s = 1.0
        for replica in world.replicas.values():
            throttle(replica)
        world.run(2 * RECOVERY_S)
        assert count_elections(world) == 0


def test_a_successor_that_was_fast_gives_way_too() -> None:
    with simulated(1, "abcde") as world:
        settle(world)
        for _ in range(2):
            leader = world.leader()
            assert leader is not None
            throttle(leader)
            world.run(2 * RECOVERY_S)
        assert count_elections(world) == 2


def test_leadership_does_not_circle_if_every_leader_is_throttled() -> None:
    with simulated(1) as world:
        settle(world)
        for replica in world.replicas.values():
            throttle(replica, applies=lambda replica=replica: replica.is_raft_leader)  # type: ignore[misc]
        world.run(60.0)
        assert count_elections(world) == 1


def test_the_log_of_a_leader_runs_only_so_far_ahead_of_its_disk(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(raft_instance, "UNSYNCED_BYTES_MAX", 500)
    with simulated(1) as world:
        leader = settle(world)
        freeze_disk(leader)
        write_for(world, 2.0)
        assert 500 < leader.wal.unsynced_bytes < 600


def lose_power_behind_the_commit_index(world: World) -> list[bytes]:
    """Return the acknowledged writes that are lost after the leader and one follower fail."""
    leader = settle(world)
    freeze_disk(leader)
    write_for(world, 1.0)
    assert leader.wal.durable_index < leader.engine.status().commit_index
    world.partition("ab", "c")
    write_for(world, 0.3)  # These writes reach only the disk of b.
    leader.crash(power=True)
    world.replicas["b"].crash(power=True)
    leader.is_disk_frozen = False
    leader.start()
    world.network.mend_all()
    world.run(3.0)
    assert leader.engine.membership().is_voter, "a disk that is behind is no stale copy"
    return [command for command in world.ledger.acknowledged if command not in leader.state]


@pytest.mark.parametrize("snapshot_after_entries", [4, 500_000])
def test_nothing_is_lost_if_a_leader_loses_power_with_its_disk_behind(
    snapshot_after_entries: int,
) -> None:
    with simulated(1, snapshot_after_entries=snapshot_after_entries, trailing_entries=0) as world:
        assert lose_power_behind_the_commit_index(world) == []


def test_a_disk_that_is_counted_too_early_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Replicator, "_countable_index", lambda self: self._wal.last_index)
    with simulated(1) as world:
        assert lose_power_behind_the_commit_index(world) != []
