"""Leadership is transferred at once, and no proposal is lost."""

import pytest

from tests.harness.replication.lone_replica import lone_replica
from tests.simulation.raft.replica import Replica
from tests.simulation.raft.world import World, simulated
from tests.simulation.seeds import with_long
from trimast.replication.raft.elections import Elections
from trimast.replication.replicated_log import (
    Committed,
    ProposalOutcome,
    ProposalRefused,
    RefusalCause,
    TransferOutcome,
)
from trimast.replication.transport.messages import TimeoutNow, Vote, VoteRequest


def hand_over(replica: Replica, to: str | None = None) -> list[TransferOutcome]:
    """The list will hold the outcome."""
    outcomes: list[TransferOutcome] = []
    replica.engine.transfer_leadership(to, outcomes.append)
    assert outcomes == []
    return outcomes


def wait_for(world: World, outcomes: list[TransferOutcome]) -> TransferOutcome:
    assert world.run(2.0, until=lambda: bool(outcomes))
    return outcomes[0]


@pytest.mark.parametrize("seed", with_long(range(30), short=6))
def test_the_named_replica_leads_within_milliseconds(seed: int) -> None:
    with simulated(seed, "abcde" if seed % 2 else "abc") as world:
        a = world.elect("a")
        world.run(1.0)
        term, began_s = a.engine.status().term, world.now_s
        outcomes = hand_over(a, "c")
        assert world.run(2.0, until=lambda: world.leader() is world.replicas["c"])
        assert world.now_s - began_s < 0.02
        assert wait_for(world, outcomes) is TransferOutcome.TRANSFERRED
        assert world.ledger.leaders[1, term + 1] == "c"
        world.run(3.0)
        assert max(world.ledger.leaders) == (1, term + 1)


def test_the_most_up_to_date_follower_becomes_leader() -> None:
    with simulated(3) as world:
        a = world.elect("a")
        world.network.hold("a", "b", 5.0)
        world.propose(a, b"x")
        world.run(0.1)
        assert wait_for(world, hand_over(a)) is TransferOutcome.TRANSFERRED
        assert world.run(0.1, until=lambda: world.leader() is world.replicas["c"])


def test_a_replica_short_of_space_is_no_target_of_a_transfer() -> None:
    with simulated(3) as world:
        a = world.elect("a")
        world.replicas["b"].engine.space_changed(is_short=True)
        world.run(0.3)
        assert wait_for(world, hand_over(a, "b")) is TransferOutcome.SHORT_OF_SPACE
        assert wait_for(world, hand_over(a)) is TransferOutcome.TRANSFERRED
        assert world.run(0.1, until=lambda: world.leader() is world.replicas["c"])


def test_there_is_no_transfer_while_all_others_are_short_of_space() -> None:
    with simulated(3) as world:
        a = world.elect("a")
        for name in "bc":
            world.replicas[name].engine.space_changed(is_short=True)
        world.run(0.3)
        assert wait_for(world, hand_over(a)) is TransferOutcome.SHORT_OF_SPACE
        assert world.leader() is a


def test_a_transfer_commits_earlier_proposals_and_refuses_later_ones() -> None:
    with simulated(4) as world:
        a = world.elect("a")
        before = world.propose(a, b"before")
        world.run(0.001)
        transfer = hand_over(a)
        meanwhile = world.propose(a, b"meanwhile")
        world.run(0.5)
        assert transfer == [TransferOutcome.TRANSFERRED]
        assert [type(outcome) for outcome in before] == [Committed]
        assert meanwhile == [ProposalRefused(RefusalCause.NOT_LEADING)]
        assert all(replica.state == [b"before"] for replica in world.replicas.values())


def test_a_leader_goes_on_after_a_transfer_that_timed_out() -> None:
    with simulated(5) as world:
        a = world.elect("a")
        world.run(0.5)
        leaders = len(world.ledger.leaders)
        world.replicas["b"].sync_s = 30.0
        world.run(0.1)
        outcomes = world.propose(a, b"one")
        world.run(0.1)
        assert [type(outcome) for outcome in outcomes] == [Committed]
        transfer = hand_over(a, "b")
        world.run(0.01)
        meanwhile = world.propose(a, b"two")
        world.run(0.3)
        assert meanwhile == []
        assert wait_for(world, transfer) is TransferOutcome.TIMED_OUT
        world.run(0.1)
        assert [type(outcome) for outcome in meanwhile] == [Committed]
        assert len(world.ledger.leaders) == leaders


def test_a_transfer_is_aborted_when_its_target_disconnects() -> None:
    with simulated(6) as world:
        a = world.elect("a")
        world.run(0.5)
        world.network.hold("b", "a", 1.0)
        world.network.hold("a", "b", 1.0)
        world.propose(a, b"x")
        transfer = hand_over(a, "b")
        world.run(0.05)
        world.network.reset("a", "b")
        assert world.run(0.1, until=lambda: bool(transfer))
        assert transfer == [TransferOutcome.UNREACHABLE]
        assert a.engine.is_leading


def test_another_replica_leads_if_the_target_of_a_transfer_dies() -> None:
    with simulated(7) as world:
        a = world.elect("a")
        world.run(0.5)
        hand_over(a, "b")
        world.run(0.0015)
        world.replicas["b"].crash(power=True)
        assert world.run(3.0, until=lambda: world.leader() is not None)
        outcomes: list[ProposalOutcome] = []
        leader = world.leader()
        assert leader is not None
        outcomes = world.propose(leader, b"x")
        world.run(2.0)
        assert outcomes


def test_an_impossible_transfer_is_refused() -> None:
    with simulated(8) as world:
        a = world.elect("a")
        world.run(0.5)
        assert wait_for(world, hand_over(world.replicas["b"])) is TransferOutcome.NOT_LEADING
        assert wait_for(world, hand_over(a, "z")) is TransferOutcome.UNKNOWN_REPLICA
        first, second = hand_over(a, "b"), hand_over(a, "c")
        assert wait_for(world, second) is TransferOutcome.IN_PROGRESS
        assert wait_for(world, first) is TransferOutcome.TRANSFERRED


def test_a_single_replica_cannot_transfer_leadership() -> None:
    with simulated(9, "a") as world:
        a = world.elect("a")
        assert wait_for(world, hand_over(a)) is TransferOutcome.UNREACHABLE


def test_pending_transfers_are_answered_when_the_replica_stops() -> None:
    with simulated(10) as world:
        a = world.elect("a")
        world.run(0.5)
        transfer = hand_over(a)
        a.engine.stop()
        assert transfer == [TransferOutcome.TIMED_OUT]


def test_only_a_transfer_wins_votes_from_followers_of_a_live_leader() -> None:
    with lone_replica() as b:
        b.receive_append("a", 3, (1, 0), ())
        b.sent.clear()
        b.receive("c", 5, VoteRequest(9, 3, is_transfer=True))
        b.receive("c", 4, VoteRequest(9, 3))
        assert b.sent_to("c") == []
        b.receive("c", 4, VoteRequest(9, 3, is_transfer=True))
        assert b.sent_to("c") == [Vote()]


@pytest.mark.parametrize(("peer", "term"), [("c", 3), ("a", 2), ("a", 4)])
def test_only_its_own_leader_can_make_a_replica_start_an_election(peer: str, term: int) -> None:
    with lone_replica() as b:
        b.receive_append("a", 3, (1, 0), ())
        b.sent.clear()
        b.receive(peer, term, TimeoutNow())
        assert b.sent == []
        b.receive("a", 3, TimeoutNow())
        assert b.sent_to("c") == [VoteRequest(1, 0, is_transfer=True)]


def test_later_elections_are_not_marked_as_transfers() -> None:
    with lone_replica() as b:
        b.receive_append("a", 3, (1, 0), ())
        b.receive("a", 3, TimeoutNow())
        b.sent.clear()
        elections: Elections = b.replica.engine._instance.elections
        elections._campaign()
        b.store_ballot()
        assert b.sent_to("c") == [VoteRequest(1, 0)]
