"""Faults that stay in place, and the invariant that a healthy majority makes progress anyway."""

from collections.abc import Callable, Collection
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from tests.simulation.raft.disk import failing
from tests.simulation.raft.ledger import Violation
from tests.simulation.raft.replica import Replica
from tests.simulation.raft.world import World
from trimast.master.server.health import validate_follower, validate_ready
from trimast.model.impairment import Impairment
from trimast.replication.replicated_log import Committed, ProposalOutcome

RECOVERY_S: Final = 10.0
"""The time after a fault from which writes are fast and the reported health is true."""
LATENCY_MAX_S: Final = 0.02
_WRITE_INTERVAL_S: Final = 0.1


@dataclass(frozen=True, slots=True)
class LastingFault:
    """A fault of one replica.

    Attributes:
        impairment: What the victim must report about itself, or None if it cannot report.
        gap_max_s: The longest time without a commit, if the cluster was calm before.
    """

    inject: Callable[[Replica], None]
    impairment: Impairment | None
    gap_max_s: float


def freeze_disk(victim: Replica) -> None:
    victim.is_disk_frozen = True


def slow_down_disk(sync_s: float) -> Callable[[Replica], None]:
    def inject(victim: Replica) -> None:
        victim.sync_s = sync_s

    return inject


def break_disk(victim: Replica) -> None:
    victim.disk.fault = failing("sync")


def exhaust_files(victim: Replica) -> None:
    victim.can_open_files = False


def throttle(victim: Replica, *, applies: Callable[[], bool] = lambda: True) -> None:
    """Let a replica run for 3 ms of every 100 ms, as a cgroup's CPU quota does, until it exits."""
    if applies():
        victim.pause(0.097)
    starts = victim.starts

    def begin_period() -> None:
        if victim.starts == starts:
            throttle(victim, applies=applies)

    victim.world.at(0.1, begin_period)


def isolate(victim: Replica) -> None:
    victim.world.partition(victim.name, "".join(_peers_of(victim)), at_once=False)


def deafen(victim: Replica) -> None:
    for peer in _peers_of(victim):
        victim.world.network.link(peer, victim.name).is_held = True


def mute(victim: Replica) -> None:
    for peer in _peers_of(victim):
        victim.world.network.link(victim.name, peer).is_held = True


def _peers_of(victim: Replica) -> list[str]:
    return [name for name in victim.world.replicas if name != victim.name]


LASTING_FAULTS: Final = {
    "kill": LastingFault(lambda victim: victim.crash(power=False), None, 0.5),
    "power_loss": LastingFault(lambda victim: victim.crash(power=True, with_word=False), None, 1.2),
    "sigstop": LastingFault(lambda victim: victim.pause(3600.0), None, 1.2),
    "broken_disk": LastingFault(break_disk, None, 0.5),
    "full_disk": LastingFault(
        lambda victim: victim.engine.space_changed(is_short=True), Impairment.DISK_FULL, 0.3
    ),
    "frozen_disk": LastingFault(freeze_disk, Impairment.DISK_STALLED, 0.3),
    "slow_disk": LastingFault(slow_down_disk(0.3), Impairment.DISK_SLOW, 0.3),
    "very_slow_disk": LastingFault(slow_down_disk(2.0), Impairment.DISK_SLOW, 0.3),
    "throttled": LastingFault(throttle, Impairment.CPU_STARVED, 0.6),
    "no_files": LastingFault(exhaust_files, Impairment.OUT_OF_FILES, 0.3),
    "isolated": LastingFault(isolate, None, 1.2),
    "deaf": LastingFault(deafen, None, 2.0),
    "mute": LastingFault(mute, None, 1.2),
    "orderly_stop": LastingFault(lambda victim: victim.stop(), None, 0.3),
}


@dataclass(slots=True)
class Write:
    """A write, whose time of commit is infinite until it is acknowledged."""

    sent_s: float
    committed_s: float = float("inf")


def write_for(world: World, duration_s: float) -> list[Write]:
    """Send writes to the newest leader at a steady rate."""
    writes: list[Write] = []
    for _ in range(round(duration_s / _WRITE_INTERVAL_S)):
        writes.append(_start_write(world))
        world.run(_WRITE_INTERVAL_S)
    return writes


def _start_write(world: World) -> Write:
    write = Write(world.now_s)

    def on_outcome(outcome: ProposalOutcome) -> None:
        if isinstance(outcome, Committed):
            write.committed_s = world.now_s

    leader = world.leader()
    if leader is not None:
        world.propose(leader, b"steady-%d" % len(world.ledger.proposed), on_outcome)
    return write


def longest_gap_s(writes: list[Write]) -> float:
    """Return the longest time without a commit while these writes were sent."""
    end_s = writes[-1].sent_s
    times_s = sorted(min(write.committed_s, end_s) for write in writes)
    return max(after - before for before, after in pairwise([writes[0].sent_s, *times_s]))


def check_progress(world: World, victims: Collection[Replica], fault: LastingFault) -> None:
    """Check that all writes are fast, and that exactly the victims are reported as unhealthy."""
    for write in write_for(world, 1.0):
        if write.committed_s - write.sent_s > LATENCY_MAX_S:
            raise Violation(f"a healthy majority does not commit in time: {write}")
    leader = world.leader()
    if leader is None or leader in victims:
        raise Violation("no healthy replica leads")
    for name in leader.membership.configuration.members:
        replica = world.replicas[name]
        is_victim = replica in victims
        for error in _verdicts_on(replica, leader):
            if (error is not None) != is_victim:
                raise Violation(f"the health of {name} is reported wrongly: {error}")
        report = leader.engine.peer_status(name).health
        if is_victim and fault.impairment and (report and report.impairment) != fault.impairment:
            raise Violation(f"the leader does not know that {name} has {fault.impairment}")


def _verdicts_on(replica: Replica, leader: Replica) -> list[str | None]:
    """Return the errors that `trimast status` and the replica's own `/ready` would show."""
    verdicts: list[str | None] = []
    if replica is not leader:
        verdicts.append(validate_follower(leader.engine.peer_status(replica.name), learners=()))
    if replica.is_up and not replica.is_paused:
        verdicts.append(validate_ready(replica.engine.status(), is_voter=True))
    return verdicts
