"""A read sees every write that was acknowledged before it began."""

import pytest

from tests.harness.replication.lone_replica import body_of
from tests.simulation.raft.replica import Replica
from tests.simulation.raft.world import World, simulated
from tests.simulation.seeds import with_long
from trimast.replication.replicated_log import ReadOutcome, ReadReady, ReadRefusalCause, ReadRefused
from trimast.replication.transport.messages import Heartbeat

NOT_LEADING = ReadRefused(ReadRefusalCause.NOT_LEADING)


def ask(replica: Replica) -> list[ReadOutcome]:
    """The list will hold the outcome."""
    outcomes: list[ReadOutcome] = []
    replica.engine.read(outcomes.append)
    assert outcomes == []
    return outcomes


def led(world: World) -> Replica:
    leader = world.elect("a")
    world.run(1.0)
    return leader


def test_a_leader_is_ready_after_one_round_trip() -> None:
    with simulated(1) as world:
        a = led(world)
        world.propose(a, b"x")
        world.run(0.05)
        before = a.engine.status()
        asked_s = world.now_s
        outcomes = ask(a)
        assert world.run(1.0, until=lambda: bool(outcomes))
        assert outcomes == [ReadReady(before.commit_index)]
        assert world.now_s - asked_s < 0.003
        assert a.engine.status().last_index == before.last_index


def test_a_follower_refuses_reads() -> None:
    with simulated(2) as world:
        led(world)
        outcomes = ask(world.replicas["b"])
        world.run(0.01)
        assert outcomes == [NOT_LEADING]


def test_a_single_replica_reads_at_once() -> None:
    with simulated(3, "a") as world:
        a = led(world)
        outcomes = ask(a)
        world.run(0.001)
        assert outcomes == [ReadReady(a.engine.status().applied_index)]


def test_reads_of_one_iteration_share_a_round_of_heartbeats() -> None:
    with simulated(4) as world:
        a = led(world)
        questions: list[str] = []

        def note(sender: str, receiver: str, frame: bytes) -> None:
            if isinstance(body_of(frame), Heartbeat):
                questions.append(receiver)

        world.network.on_send = note
        first = [ask(a) for _ in range(100)]
        world.run(0.0003)
        second = [ask(a) for _ in range(100)]
        assert world.run(0.01, until=lambda: all(second))
        assert all(first)
        assert sorted(questions) == ["b", "b", "c", "c"]


def test_a_leader_without_responses_serves_no_reads() -> None:
    for is_cut in (True, False):
        with simulated(5) as world:
            a = led(world)
            if is_cut:
                world.partition("a", "bc")
            else:
                for other in "bc":
                    world.network.hold(other, "a", 5.0)
            outcomes = ask(a)
            assert world.run(1.0, until=lambda outcomes=outcomes: bool(outcomes))  # type: ignore[misc]
            assert outcomes == [NOT_LEADING]


def test_responses_to_messages_from_before_the_read_do_not_count() -> None:
    """S6a: old responses wait in the sockets, and the peers have since elected another leader."""
    with simulated(6) as world:
        a = led(world)
        for other in "bc":
            world.network.hold(other, "a", 10.0)
        world.run(0.15)
        for other in "bc":
            world.network.link("a", other).is_held = True
        outcomes = ask(a)
        world.run(0.05)
        for other in "bc":
            world.network.let_go(other, "a")
        world.run(0.05)
        assert a.is_raft_leader
        assert outcomes == []


@pytest.mark.parametrize("seed", with_long(range(20), short=6))
def test_a_leader_that_was_frozen_serves_no_old_state(seed: int) -> None:
    with simulated(seed) as world:
        a = led(world)
        asked_before = ask(a) if seed % 2 else []
        a.pause(3.0)
        assert world.run(2.5, until=lambda: world.leader() not in (None, a))
        successor = world.leader()
        assert successor is not None
        world.propose(successor, b"new")
        world.run(0.2)
        assert world.ledger.acknowledged == [b"new"]
        asked_asleep = ask(a)
        world.run(5.0)
        assert asked_asleep == [NOT_LEADING]
        assert asked_before in ([], [NOT_LEADING])


def test_a_read_waits_until_committed_entries_are_applied() -> None:
    with simulated(7, apply_batch_commands_max=1) as world:
        a = led(world)
        a.engine._apply, apply = (lambda: None), a.engine._apply  # type: ignore[method-assign]
        world.propose(a, b"x")
        world.run(0.1)
        assert a.engine.status().commit_index > a.engine.status().applied_index
        outcomes = ask(a)
        world.run(0.1)
        assert outcomes == []
        a.engine._apply = apply  # type: ignore[method-assign]
        world.run(0.2)
        assert outcomes == [ReadReady(a.engine.status().commit_index)]


def test_a_read_without_responses_is_refused_after_its_deadline() -> None:
    with simulated(8, proposal_deadline_ms=200) as world:
        a = led(world)
        for other in "bc":
            world.network.hold(other, "a", 0.3)
        outcomes = ask(a)
        world.run(0.25)
        assert outcomes == [ReadRefused(ReadRefusalCause.TIMED_OUT)]
        assert a.engine.is_leading


def test_too_many_pending_reads_are_refused() -> None:
    with simulated(9, pending_proposals_max=10) as world:
        a = led(world)
        asked = [ask(a) for _ in range(12)]
        world.run(0.05)
        refused = [ReadRefused(ReadRefusalCause.OVERLOADED)]
        assert [outcomes == refused for outcomes in asked] == [False] * 10 + [True] * 2


def test_pending_reads_are_answered_when_the_replica_stops() -> None:
    with simulated(10) as world:
        a = led(world)
        outcomes = ask(a)
        a.engine.stop()
        assert outcomes == [NOT_LEADING]
