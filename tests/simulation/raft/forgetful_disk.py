"""The scenario in which a disk forgets an acknowledged write."""

from collections.abc import Callable

from tests.simulation.raft.replica import Replica
from tests.simulation.raft.world import World, simulated
from trimast.replication.replicated_log import Committed


def leader_of(world: World) -> Replica:
    assert world.run(10.0, until=lambda: world.leader() is not None), "nobody leads"
    leader = world.leader()
    assert leader is not None
    return leader


def commit(world: World, command: bytes) -> None:
    for _ in range(20):
        outcomes = world.propose(leader_of(world), command)
        assert world.run(15.0, until=lambda outcomes=outcomes: bool(outcomes))  # type: ignore[misc]
        if isinstance(outcomes[0], Committed):
            return
    raise AssertionError("nothing can be committed")


def have_all(world: World, names: str) -> Callable[[], bool]:
    return lambda: all(
        world.replicas[n].is_up and world.ledger.acknowledged == world.replicas[n].state
        for n in names
    )


def check_forgetful_disk(old_copy: bool) -> None:
    """A disk is emptied or rolled back, and the only other replica with the last write
    dies."""
    with simulated(8, "abc") as world:
        commit(world, b"before")
        leader = leader_of(world)
        victim, other = (world.replicas[n] for n in sorted({*"abc"} - {leader.name}))
        copy = victim.disk.copy() if old_copy else {}
        victim.crash(power=False)
        victim.start()
        leader_of(world)
        world.run(1.0)
        other.crash(power=False)
        commit(world, b"kept by two")
        victim.crash(power=True)
        victim.get_another_disk(copy)
        world.run(1.0)
        leader.crash(power=True)
        other.start()
        victim.start()
        world.run(20.0)
        # Only a stopped replica has the write, so these two must not elect a leader.
        assert world.leader() is None
        assert b"kept by two" not in other.state
        leader.start()
        commit(world, b"after")
        assert world.run(20.0, until=have_all(world, "abc"))
        assert world.ledger.acknowledged == [b"before", b"kept by two", b"after"]
        assert world.run(20.0, until=lambda: victim.engine.membership().is_voter)
        assert victim.membership.configuration.number > 1
