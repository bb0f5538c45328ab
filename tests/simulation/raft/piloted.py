"""A simulated cluster whose replicas run the real autopilot, and the checks of its promises.

The checks know which faults were injected. They never ask a replica who is healthy.
"""

import math
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import combinations
from typing import Final

from msgspec.structs import replace

from tests.simulation.raft.clients import Clients
from tests.simulation.raft.fault_pairs import Fault
from tests.simulation.raft.lasting_faults import RECOVERY_S
from tests.simulation.raft.ledger import Violation
from tests.simulation.raft.promise import check_commits, check_nothing_is_lost, write_to_all_leaders
from tests.simulation.raft.replica import DISK_SYNC_S, Replica
from tests.simulation.raft.world import World, address_of, simulated
from trimast.master.autopilot.pilot import HANDOVER_MAX_S, STEP_S, Autopilot, Fleet
from trimast.master.autopilot.policy import Goal
from trimast.model.releases import COMMAND_VERSION
from trimast.replication.config import ReplicationConfig
from trimast.replication.membership import Configuration, NewMember, is_majority

HEALING_S: Final = 90.0
"""The time in which the quorum must heal. It allows for some backoff."""
_TICK_S: Final = 0.25
_ROSTER: Final = b"roster"


class PilotedReplica(Replica):
    """A replica that reads the roster from its own state, which may be stale, as a master does."""

    def __init__(self, world: World, config: ReplicationConfig, *, size: int, zones: str) -> None:
        position = ord(config.replica_id) - ord("a")
        super().__init__(world, replace(config, zone=zones[position : position + 1]))
        self.goal = Goal(size=size, may_forget=False)
        self.on_seal: Callable[[Configuration], None] = lambda _sealed: None

    def _start(self) -> None:
        super()._start()
        self.autopilot = Autopilot(self.engine, lambda _change, _outcome: None)
        self._later(STEP_S * self.world.random.random(), self.steer)

    def steer(self) -> None:
        names = self.latest.get(_ROSTER, b"").decode().rpartition(":")[2]
        fleet = Fleet(roster={name: NewMember(address_of(name)) for name in names})
        self.autopilot.step(self.goal, fleet, self.world.now_s)
        self._after()
        self._later(STEP_S, self.steer)

    def finish_stop(self) -> None:
        """Wait for a swap first, like `AutopilotDriver.hand_over`."""
        end_s = self.world.now_s + HANDOVER_MAX_S

        def wait() -> None:
            if self.autopilot.is_handing_over() and self.world.now_s < end_s:
                self._later(STEP_S, wait)
            else:
                Replica.finish_stop(self)

        wait()

    def _step(self) -> None:
        super()._step()
        sealed = self.engine._instance.replicator.seal
        if sealed is not None:
            self.on_seal(sealed)


@dataclass(slots=True)
class _Outage:
    fault: Fault
    start_s: float
    end_s: float = math.inf


def count_healthy(names: Collection[str], faults: Sequence[Fault]) -> int:
    """Return the size of the largest group that has no faulty member and no faulty link."""
    return max(
        size
        for size in range(len(names) + 1)
        for group in combinations(names, size)
        if not any(set(fault.victims) <= set(group) for fault in faults)
    )


class PilotedQuorum:
    """Injects and ends faults under load, and checks each change of the voters at its seal."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.clients = Clients(world)
        self._size = len(world.replicas)
        self._outages: list[_Outage] = []
        self._checked_seals: list[Configuration] = []

    @property
    def voters(self) -> str:
        configurations = self.world.ledger.configurations
        return "".join(configurations[max(configurations)].members)

    @property
    def faults(self) -> list[Fault]:
        return [outage.fault for outage in self._outages if outage.end_s == math.inf]

    def join(self, names: str, *, command_version: int = COMMAND_VERSION) -> None:
        """Start new masters that know only the present voters, and put them on the roster."""
        world = self.world
        for name in names:
            joiner = world.add(name, self.voters)
            joiner.config = replace(joiner.config, command_version=command_version)
            joiner.start()
        for replica in world.replicas.values():
            assert isinstance(replica, PilotedReplica)
            replica.on_seal = self._check_seal
        self._wait_until(self._try_to_store_roster, "the roster is not stored")

    def run(self, duration_s: float) -> None:
        """Write to and read from the replicas that take themselves for the leader."""
        for _ in range(round(duration_s / _TICK_S)):
            self.clients.write()
            self.clients.read()
            write_to_all_leaders(self.world, _TICK_S)

    def inject(self, fault: Fault) -> None:
        self._outages.append(_Outage(fault, self.world.now_s))
        fault.inject(self.world)

    def end_faults(self) -> None:
        """Repair everything. Processes keep running if they can, with all that they believe."""
        for fault in self.faults:
            if fault.kind in ("throttled", "broken_disk", "orderly_stop"):
                self.world.replicas[fault.victims].crash(power=False)
        for outage in self._outages:
            outage.end_s = min(outage.end_s, self.world.now_s)
        for replica in self.world.replicas.values():
            replica.disk.fault = None
            replica.is_disk_frozen = False
            replica.can_open_files = True
            replica.sync_s = DISK_SYNC_S
            if not replica.is_up:
                replica.start()
            replica.resume()
            replica.engine.space_changed(is_short=False)
        self.world.network.mend_all()

    def check_heals(self) -> None:
        """Check that faulty voters are replaced, as far as a majority and flawless spares exist."""
        self._wait_until(self._is_healed, "the quorum does not heal")
        if self._has_majority():
            check_commits(self.world, within_s=2 * RECOVERY_S)

    def check_all_follow(self) -> None:
        """Check that every master, whether it votes or not, receives a new write."""
        check_commits(self.world, within_s=RECOVERY_S)
        command = self.world.ledger.acknowledged[-1]
        replicas = self.world.replicas.values()
        self._wait_until(
            lambda: all(command in replica.state for replica in replicas),
            "a master does not follow the log",
        )

    def _try_to_store_roster(self) -> bool:
        world = self.world
        leader = world.leader()
        if leader is None or leader.is_paused:
            return False
        names = "".join(world.replicas).encode()
        command = b"%s:%d:%s" % (_ROSTER, len(world.ledger.proposed), names)
        world.propose(leader, command)
        self.run(_TICK_S)
        return command in world.ledger.acknowledged

    def _has_majority(self) -> bool:
        """Return whether a majority is healthy. A change counts once a healthy master knows it."""
        known = [
            replica.membership.configuration
            for name, replica in self.world.replicas.items()
            if count_healthy(name, self.faults)
        ]
        newest = max(known, key=lambda configuration: configuration.number)
        return is_majority(count_healthy(newest.members, self.faults), self._size)

    def _is_healed(self) -> bool:
        victims = "".join(fault.victims for fault in self.faults)
        flawless_spares = set(self.world.replicas).difference(self.voters, victims)
        if not flawless_spares or not self._has_majority():
            return True
        return count_healthy(self.voters, self.faults) == self._size

    def _wait_until(self, condition: Callable[[], bool], problem: str) -> None:
        end_s = self.world.now_s + HEALING_S
        while not condition():
            if self.world.now_s >= end_s:
                raise Violation(f"{problem}: {self.voters} vote under {self.faults}")
            self.run(_TICK_S)

    def _check_seal(self, sealed: Configuration) -> None:
        if sealed in self._checked_seals:
            return
        self._checked_seals.append(sealed)
        if len(sealed.members) != self._size:
            raise Violation(f"{sorted(sealed.members)} are not the wanted number of voters")
        previous = self.world.ledger.configurations[sealed.number - 1]
        # No leader can know of a fault, or of its end, at once. The change must be right under
        # some assumption about those that are recent.
        horizon_s = self.world.now_s - RECOVERY_S
        certain: list[Fault] = []
        uncertain: list[Fault] = []
        for outage in self._outages:
            if outage.start_s <= horizon_s and outage.end_s == math.inf:
                certain.append(outage.fault)
            elif outage.end_s > horizon_s:
                uncertain.append(outage.fault)
        added = sorted(sealed.members.keys() - previous.members.keys())
        is_faulty = count_healthy(added, certain) < len(added)
        # Slowness is relative, so only a healthy majority can notice it.
        judges = count_healthy(previous.members, [*certain, *uncertain])
        if is_faulty and is_majority(judges, self._size):
            raise Violation(f"a faulty spare gets a vote: {added} under {certain}")
        for count in range(len(uncertain) + 1):
            for assumed in combinations(uncertain, count):
                faults = [*certain, *assumed]
                if count_healthy(sealed.members, faults) >= count_healthy(previous.members, faults):
                    return
        change = f"{''.join(previous.members)} to {''.join(sealed.members)}"
        raise Violation(f"the change from {change} lowers the healthy voters under {certain}")


@contextmanager
def piloted(seed: int, voters: str, spares: str, *, zones: str = "") -> Iterator[PilotedQuorum]:
    """Yield a cluster that `a` leads. Afterwards, end its faults and check that it recovers.

    Args:
        zones: One character for each master, from `a` on.
    """
    replica_type = partial(PilotedReplica, size=len(voters), zones=zones)
    with simulated(
        seed,
        voters,
        replica_type=replica_type,
        snapshot_after_entries=100,
        trailing_entries=10,
        command_version=COMMAND_VERSION,
    ) as world:
        world.elect("a")
        quorum = PilotedQuorum(world)
        quorum.join(spares)
        quorum.run(world.random.uniform(0.5, 2.5))
        yield quorum
        quorum.end_faults()
        quorum.check_all_follow()
        quorum.clients.check()
        check_nothing_is_lost(world)
