"""Replicas whose event loops were blocked read waiting messages before a timeout counts."""

import pytest

from tests.simulation.raft.world import World, simulated
from trimast.replication.node.listening_clock import ListeningClock
from trimast.replication.raft.timeouts import ElectionTimeouts


def leaderships(seed: int) -> list[str]:
    """The new leaders while the machine of all replicas is blocked again and again."""
    with simulated(seed) as world:
        world.elect("a")
        for _ in range(20):
            for_s = world.random.uniform(0.1, 2.0)
            for replica in world.replicas.values():
                replica.hold_up(for_s + world.random.uniform(0.0, 0.05))
            world.run(for_s + world.random.uniform(0.1, 0.5))
        return [name for _, name, what, _ in world.ledger.leadership if what == "gained"]


def hold_up_a_leader(world: World) -> None:
    """Stall a leader for longer than it may go without responses."""
    a = world.elect("a")
    world.run(1.0)
    for name in "bc":
        world.replicas[name].engine._instance.elections.deadline_s += 5.0
    a.hold_up(4.0)
    world.run(4.3)


@pytest.mark.parametrize("seed", range(20))
def test_a_busy_machine_costs_no_leader(seed: int) -> None:
    assert leaderships(seed) == ["a"]


def test_a_leader_reads_its_responses_before_it_steps_down() -> None:
    with simulated(1) as world:
        hold_up_a_leader(world)
        assert [what for _, _, what, _ in world.ledger.leadership] == ["gained"]


def test_timeouts_that_ignore_unread_messages_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the clock, a leader steps down and followers start elections before reading."""

    def real_s(self: ListeningClock) -> float:
        self._polled_s = self._now_s()
        return self._polled_s

    monkeypatch.setattr(ListeningClock, "__call__", real_s)
    monkeypatch.setattr(ElectionTimeouts, "_update_scale", lambda self: None)
    assert all(len(leaderships(seed)) > 1 for seed in range(5))
    with simulated(1) as world:
        hold_up_a_leader(world)
        assert "lost" in [what for _, _, what, _ in world.ledger.leadership]
