"""Leaders change when they must, and only then."""

from collections.abc import Callable

import pytest

from tests.harness.replication.lone_replica import entries, lone_replica
from tests.simulation.raft.world import World, simulated
from tests.simulation.seeds import with_long
from trimast.replication.raft.elections import Elections
from trimast.replication.transport import messages as msg


def test_a_vote_counts_once() -> None:
    """S11."""
    with lone_replica("a", "abcde") as a:
        a.campaign()
        term = a.replica.engine.status().term
        a.receive("b", term, msg.Vote())
        a.receive("b", term, msg.Vote())
        assert not a.replica.is_raft_leader
        a.receive("c", term, msg.Vote())
        assert a.replica.is_raft_leader


def test_a_vote_of_another_term_does_not_count() -> None:
    """S11."""
    with lone_replica("a") as a:
        a.campaign()
        term = a.replica.engine.status().term
        a.receive("b", term - 1, msg.Vote())
        assert not a.replica.is_raft_leader


def test_one_vote_a_term() -> None:
    with lone_replica() as b:
        b.receive("a", 5, msg.VoteRequest(1, 0))
        b.receive("c", 5, msg.VoteRequest(1, 0))
        assert b.sent_to("a") == [msg.Vote()]
        assert b.sent_to("c") == []


def test_the_vote_is_on_disk_before_it_is_given() -> None:
    """R6."""
    with lone_replica() as b:
        b.receive("a", 5, msg.VoteRequest(1, 0))
        b.replica.crash(power=True)
        b.replica.start()
        assert b.replica.wal.getVotedForNodeId() == "a"
        assert b.replica.wal.term == 5


def test_a_candidate_with_an_older_log_gets_no_vote() -> None:
    with lone_replica() as b:
        b.receive_append("a", 1, (1, 0), entries(1, 1))
        b.run(2.0)
        b.sent.clear()
        b.receive("c", 9, msg.VoteRequest(2, 1))
        assert b.sent_to("c") == []
        b.receive("c", 9, msg.PreVoteRequest(10, 2, 1))
        assert b.sent_to("c") == [msg.Stale()]
        b.receive("c", 9, msg.PreVoteRequest(10, 3, 1))
        assert b.sent_to("c") == [msg.Stale(), msg.PreVote(10)]


def test_a_follower_of_a_live_leader_votes_for_no_candidate() -> None:
    """S6: stickiness."""
    with lone_replica() as b:
        b.receive_append("a", 1, (1, 0), ())
        b.sent.clear()
        b.receive("c", 1, msg.PreVoteRequest(2, 9, 1))
        b.receive("c", 2, msg.VoteRequest(9, 1))
        assert b.sent_to("c") == [msg.Stale()]
        assert b.replica.engine.status().term == 1


def test_followers_vote_at_once_after_the_leader_has_closed_its_session() -> None:
    with lone_replica() as b:
        b.receive_append("a", 1, (1, 0), ())
        b.sent.clear()
        b.replica.session_closed("a", by_peer=True)
        b.receive("c", 1, msg.PreVoteRequest(2, 9, 1))
        assert b.sent_to("c") == [msg.PreVote(2)]


def changes_in_30_s(strike: Callable[[World], None]) -> int:
    with simulated(12) as world:
        world.elect("a")
        world.run(1.0)
        before = len(world.ledger.leaders)
        strike(world)
        world.run(30.0)
        leader = world.leader()
        assert leader is not None
        return len(world.ledger.leaders) - before


def deaf_forever(world: World, sender: str, receiver: str) -> None:
    """A link that loses all frames in one direction, also after each reconnect."""
    world.network.lose_one_way(sender, receiver)
    world.at(3.1, lambda: deaf_forever(world, sender, receiver))


def deafen(world: World) -> None:
    deaf_forever(world, "b", "a")
    deaf_forever(world, "c", "a")


@pytest.mark.parametrize(
    ("strike", "changes_max"),
    [
        (deafen, 1),
        (lambda world: world.network.cut("a", "c", at_once=False), 0),
        (lambda world: deaf_forever(world, "a", "c"), 0),
        (lambda world: world.partition("a", "bc"), 1),
        (lambda world: world.partition("c", "ab"), 0),
    ],
    ids=["a hears nobody", "a-c cut", "c does not hear a", "a isolated", "c isolated"],
)
def test_leaders_do_not_flap(strike: Callable[[World], None], changes_max: int) -> None:
    """S6."""
    assert changes_in_30_s(strike) <= changes_max


def test_without_the_defence_leaders_flap(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shows that pysyncobj has S6."""
    monkeypatch.setattr(Elections, "_leader_is_alive", lambda self: False)
    assert changes_in_30_s(lambda world: world.network.cut("a", "c", at_once=False)) > 0


def test_a_killed_leader_is_replaced_without_waiting_for_the_timeout() -> None:
    times = []
    for seed in range(20):
        with simulated(seed) as world:
            world.elect("a").crash(power=False, with_word=True)
            killed_s = world.now_s
            assert world.run(5.0, until=lambda world=world: world.leader() is not None)  # type: ignore[misc]
            times.append(world.now_s - killed_s)
    assert sorted(times)[10] < 0.1
    assert max(times) < 1.0


@pytest.mark.parametrize("names", ["abc", "abcde"])
@pytest.mark.parametrize("seed", with_long(range(20), short=6))
def test_a_frozen_leader_is_replaced_soon_after_the_shortest_timeout(names: str, seed: int) -> None:
    with simulated(seed, names) as world:
        a = world.elect("a")
        world.run(0.5 + world.random.random())
        a.pause(5.0)
        frozen_s = world.now_s
        b = world.replicas["b"]
        assert world.run(5.0, until=lambda: world.leader() is b)
        assert 0.35 < world.now_s - frozen_s < 0.62


def test_a_leader_whose_machine_dies_is_replaced_after_the_timeout() -> None:
    times = []
    for seed in range(20):
        with simulated(seed) as world:
            world.elect("a").crash(power=True, with_word=False)
            gone_s = world.now_s
            for replica in world.replicas.values():
                if replica.is_up:
                    replica.engine._instance.elections.record_leader_contact(term=1)
            assert world.run(10.0, until=lambda world=world: world.leader() is not None)  # type: ignore[misc]
            times.append(world.now_s - gone_s)
    assert sorted(times)[10] < 1.0
    assert max(times) < 4.0


def test_a_session_that_breaks_while_the_leader_lives_changes_nothing() -> None:
    with simulated(7) as world:
        world.elect("a")
        world.run(1.0)
        before = len(world.ledger.leaders)
        for _ in range(20):
            world.network.reset("a", "c")
            world.run(0.7)
        assert len(world.ledger.leaders) == before


def test_a_vote_waits_for_the_disk_and_does_not_outlive_its_term() -> None:
    with lone_replica() as b:
        b.replica.is_disk_frozen = True
        b.receive("a", 1, msg.VoteRequest(1, 0))
        b.receive("c", 2, msg.VoteRequest(1, 0))
        b.run(5.0)
        assert b.sent == []
        b.replica.is_disk_frozen = False
        b.store_ballot()
        assert b.sent == [("c", msg.Envelope(2, 0, msg.Vote()))]
