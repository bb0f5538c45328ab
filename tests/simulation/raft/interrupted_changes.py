"""Enumerates a crash at each disk operation of a change of members, with snapshots nearby."""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from enum import StrEnum, auto
from functools import cache, partial
from itertools import count, product
from typing import Final, NamedTuple

from tests.simulation.raft.disk import PowerLoss
from tests.simulation.raft.forgetful_disk import commit
from tests.simulation.raft.lasting_faults import RECOVERY_S
from tests.simulation.raft.promise import check_commits, check_nothing_is_lost, write_to_all_leaders
from tests.simulation.raft.world import World, simulated
from trimast.replication.membership import is_majority

_MEMBERS: Final = "abc"
_SNAPSHOT_OFFSETS: Final = range(-2, 3)
_NEVER: Final = 1_000_000
_PADDING: Final = bytes(25_000)
"""Makes the log span several segments, so that a snapshot removes entries from the disk."""
_ONSET_S: Final = 0.5
_PARTITION_S: Final = 1.5


class Change(NamedTuple):
    """A change of the members a, b and c. Replica `a` leads, and `down` is dead meanwhile."""

    add: str = ""
    remove: str = ""
    down: str = ""

    @property
    def names(self) -> str:
        return _MEMBERS + self.add


CHANGES: Final = {
    "add": Change(add="d"),
    "remove_follower": Change(remove="c"),
    "remove_leader": Change(remove="a"),
    "replace_dead": Change(add="d", remove="b", down="b"),
    "replace_follower": Change(add="d", remove="c"),
}


class Onset(StrEnum):
    """What happens to the victim at the chosen operation. It loses power later in any case."""

    POWER_LOSS = auto()
    HUNG_LOG = auto()
    PARTITION = auto()


class Crash(NamedTuple):
    """One interruption of a change.

    Attributes:
        operation: The number of the victim's disk operations in the change that come before it.
        companion: The only replica that the victim reaches when it restarts.
    """

    snapshot_index: int
    victim: str
    operation: int
    onset: Onset
    companion: str


@contextmanager
def _begin_change(change: Change, snapshot_index: int, seed: int) -> Iterator[World]:
    # Entries are applied one at a time, so that every snapshot has exactly this index.
    with simulated(
        seed,
        _MEMBERS,
        snapshot_after_entries=snapshot_index - 1,
        apply_batch_commands_max=1,
        trailing_entries=0,
    ) as world:
        leader = world.elect("a")
        for name in change.down:
            world.replicas[name].crash(power=False)
        for number in range(5):
            commit(world, b"before-%d" % number + _PADDING)
        world.add_spares(change.add)
        world.change_members(leader, add=change.add, remove=change.remove)
        yield world


def _rehearse(change: Change, snapshot_index: int, seed: int) -> tuple[int, Counter[str]]:
    """Return the seal's index, and each replica's disk operations until the next leader leads."""
    operations = Counter[str]()

    def record(name: str, _operation: str) -> None:
        operations[name] += 1

    with _begin_change(change, snapshot_index, seed) as world:
        for name, replica in world.replicas.items():
            replica.disk.fault = partial(record, name)
        assert world.run(RECOVERY_S, until=lambda: 2 in world.ledger.configurations)
        assert world.run(RECOVERY_S, until=lambda: world.leader() is not None)
        return world.ledger.configurations[2].base_index, operations


@cache
def list_crashes(change: Change, seed: int) -> Sequence[Crash]:
    seal_index, _ = _rehearse(change, _NEVER, seed)
    crashes = []
    for offset in _SNAPSHOT_OFFSETS:
        snapshot_index = seal_index + offset
        _, operations = _rehearse(change, snapshot_index, seed)
        for victim, total in operations.items():
            companions = change.names.replace(victim, "")
            for operation, onset, companion in product(range(total), Onset, companions):
                crashes.append(Crash(snapshot_index, victim, operation, onset, companion))
    return crashes


def check_crash(change: Change, crash: Crash, seed: int) -> None:
    """Interrupt the change, write on both sides of a partition, and go on without the victim."""
    with _begin_change(change, crash.snapshot_index, seed) as world:
        victim = world.replicas[crash.victim]
        _interrupt(world, crash)
        victim.crash(power=True)
        victim.is_disk_frozen = False
        _partition(world, crash)
        for replica in world.replicas.values():
            if not replica.is_up:
                replica.start()
        write_to_all_leaders(world, _PARTITION_S)
        victim.crash(power=True)
        world.network.mend_all()
        next_members = set(change.names) - set(change.remove)
        if is_majority(len(next_members - {victim.name}), len(next_members)):
            check_commits(world, within_s=RECOVERY_S)
        check_nothing_is_lost(world)


def _interrupt(world: World, crash: Crash) -> None:
    victim = world.replicas[crash.victim]
    operations = count()

    def before_operation(name: str) -> None:
        if next(operations) != crash.operation:
            return
        victim.disk.fault = None
        match crash.onset:
            case Onset.POWER_LOSS:
                raise PowerLoss(name)
            case Onset.HUNG_LOG:
                victim.is_disk_frozen = True
            case Onset.PARTITION:
                _partition(world, crash)

    victim.disk.fault = before_operation
    assert world.run(RECOVERY_S, until=lambda: victim.disk.fault is None)
    world.run(_ONSET_S)


def _partition(world: World, crash: Crash) -> None:
    side = crash.victim + crash.companion
    world.partition(side, "".join(name for name in world.replicas if name not in side))
