"""S1: a response from an older term does not count, even if the same replica leads again.

This needs five replicas: of three, the leader and one response are a majority anyway. Random faults
almost never cause this sequence, so the test goes through it step by step.
"""

from contextlib import suppress
from itertools import product

import pytest

from tests.simulation.raft.ledger import Violation
from tests.simulation.raft.world import World, simulated
from trimast.replication.reconfiguration.raft_instance import RaftInstance
from trimast.replication.replicated_log import Committed, ProposalOutcome
from trimast.replication.transport.messages import Envelope, Matched

PRECIOUS = b"precious"


def told_too_late(world: World) -> list[ProposalOutcome]:
    """Return the outcomes of `PRECIOUS` after b's responses from two terms earlier have arrived."""
    network = world.network
    a = world.elect("a")
    world.run(0.5)
    # b receives an entry that a could never commit, but its responses are delayed.
    world.partition("ab", "cde")
    network.links["b", "a"].is_held = True
    for number in range(12):
        world.propose(a, b"never-%d" % number)
        world.run(0.005)
    world.run(0.1)
    assert len(network.links["b", "a"].queue) >= 5
    # c leads, and replaces these entries on a and b.
    world.elect("c")
    for near, far in product("ab", "cde"):
        network.mend(near, far)
        network.dial(near, far)
    world.run(1.0)
    # a leads again. Its messages do not reach b, and later only e.
    world.partition("c", "abde")
    network.links["a", "b"].is_held = True
    a = world.elect("a")
    network.links["a", "d"].is_held = True
    outcomes = world.propose(a, PRECIOUS)
    world.run(0.05)
    assert outcomes == []
    network.let_go("b", "a")
    world.run(0.1)
    return outcomes


def lose_a_minority(world: World) -> None:
    """Crash the only two replicas that have the entry. The others continue."""
    world.partition("ae", "bcd")
    for name in "ae":
        world.replicas[name].crash(power=False)
    world.network.mend_all()
    world.run(1.0)  # A deposed leader may not have noticed yet.
    assert world.run(10.0, until=lambda: world.leader() is not None)
    leader = world.leader()
    assert leader is not None
    world.propose(leader, b"other")
    world.run(1.0)
    for name in "ae":
        world.replicas[name].start()
    world.run(3.0)


def test_a_response_from_an_older_term_acknowledges_nothing() -> None:
    with simulated(1, "abcde", inflight_entries_max=64) as world:
        assert told_too_late(world) == []
        lose_a_minority(world)
        states = [replica.state for replica in world.replicas.values()]
        assert all(state == states[0] for state in states)
        assert b"other" in states[0]


def test_responses_without_their_term_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the defence, the same sequence acknowledges an entry that is then lost."""
    received = RaftInstance._received_response

    def without_term(self: RaftInstance, peer: str, envelope: Envelope) -> None:
        if isinstance(envelope.body, Matched) and self.core.is_leader:
            self.replicator.on_matched(peer, envelope.echo, envelope.body.matched_below)
        else:
            received(self, peer, envelope)

    monkeypatch.setattr(RaftInstance, "_received_response", without_term)
    with simulated(1, "abcde", inflight_entries_max=64) as world:
        assert [type(outcome) for outcome in told_too_late(world)] == [Committed]
        with suppress(Violation):  # R5: another command is applied where this one was.
            lose_a_minority(world)
        assert all(PRECIOUS not in world.replicas[name].state for name in "bcd")
