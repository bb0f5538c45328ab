"""Checks what the log promises to its clients, without knowing how it keeps the promise."""

from typing import Final

from tests.simulation.raft.disk import PowerLoss
from tests.simulation.raft.ledger import Violation
from tests.simulation.raft.replica import DISK_SYNC_S
from tests.simulation.raft.world import World

_WRITE_INTERVAL_S: Final = 0.25
_PADDING: Final = bytes(1_000)
"""Makes writes so large that they soon exhaust the reserve of a full disk."""
_CONVERGENCE_S: Final = 30.0


def write_to_all_leaders(world: World, duration_s: float) -> list[bytes]:
    """Keep writing to every replica that takes itself for the leader, and return the commands."""
    commands = []
    for _ in range(round(duration_s / _WRITE_INTERVAL_S)):
        for replica in world.replicas.values():
            if replica.is_raft_leader and not replica.is_paused:
                commands.append(b"write-%d-" % len(world.ledger.proposed) + _PADDING)
                world.propose(replica, commands[-1])
        world.run(_WRITE_INTERVAL_S)
        _check_only_faults_were_fatal(world)
    return commands


def _check_only_faults_were_fatal(world: World) -> None:
    """A failed assertion stops only its replica, and a restart would hide it."""
    for name, fatal in world.ledger.fatal:
        if not isinstance(fatal.error, OSError | PowerLoss):
            raise Violation(f"{name} has stopped: {fatal.error!r}")


def check_commits(world: World, *, within_s: float) -> None:
    """Check that a new write is acknowledged in time."""
    end_s = world.now_s + within_s
    commands: set[bytes] = set()
    while commands.isdisjoint(world.ledger.acknowledged):
        if world.now_s >= end_s:
            raise Violation("a healthy, connected majority does not commit")
        commands.update(write_to_all_leaders(world, _WRITE_INTERVAL_S))


def check_nothing_is_lost(world: World) -> None:
    """Cut the power, repair the faults, and check that all members have the acknowledged writes."""
    for replica in world.replicas.values():
        replica.crash(power=True)
        replica.disk.fault = None
        replica.is_disk_frozen = False
        replica.can_open_files = True
        replica.sync_s = DISK_SYNC_S
    world.network.mend_all()
    for replica in world.replicas.values():
        replica.start()
    check_commits(world, within_s=_CONVERGENCE_S)
    end_s = world.now_s + _CONVERGENCE_S
    while not _have_members_converged(world):
        if world.now_s >= end_s:
            raise Violation("a member lacks an acknowledged write")
        world.run(_WRITE_INTERVAL_S)


def _have_members_converged(world: World) -> bool:
    states = [replica.state for replica in world.replicas.values() if replica.is_member]
    if any(state != states[0] for state in states):
        return False
    if not world.ledger.refused.isdisjoint(states[0]):
        raise Violation("a refused write was applied")
    return set(world.ledger.acknowledged) <= set(states[0])
