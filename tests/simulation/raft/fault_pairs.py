"""Enumerates combinations of lasting faults and their victims, and runs a cluster under each."""

from collections.abc import Callable, Mapping, Sequence
from functools import cache
from itertools import combinations, permutations
from random import Random
from typing import Final, NamedTuple

from tests.simulation.raft.lasting_faults import LASTING_FAULTS, RECOVERY_S
from tests.simulation.raft.network import Network
from tests.simulation.raft.promise import check_commits, check_nothing_is_lost, write_to_all_leaders
from tests.simulation.raft.world import World, simulated
from trimast.replication.membership import majority_of

_DELAYS_S: Final = (0.0, 0.0, 0.5, 4.0)
"""The next fault comes at once, during an election, or after the previous one was noticed."""
_GAP_MAX_S: Final = 1.5
"""The longest time without a commit after the recovery. It allows for one election."""


def _cut_link(network: Network, one: str, other: str) -> None:
    network.cut(one, other, at_once=False)


def _block_direction(network: Network, sender: str, receiver: str) -> None:
    network.link(sender, receiver).is_held = True


_LINK_FAULTS: Final[Mapping[str, Callable[[Network, str, str], None]]] = {
    "cut_link": _cut_link,
    "one_way_link": _block_direction,
}


class Fault(NamedTuple):
    """A fault of one replica or of the link between two. Replica `a` leads at first."""

    kind: str
    victims: str

    def rename(self, names: Mapping[str, str]) -> Fault:
        victims = [names[victim] for victim in self.victims]
        if self.kind == "cut_link":
            victims.sort()
        return Fault(self.kind, "".join(victims))

    def inject(self, world: World) -> None:
        if self.kind in _LINK_FAULTS:
            _LINK_FAULTS[self.kind](world.network, *self.victims)
        else:
            LASTING_FAULTS[self.kind].inject(world.replicas[self.victims])


def list_faults(names: str) -> list[Fault]:
    faults = [Fault(kind, name) for kind in LASTING_FAULTS for name in names]
    faults += [Fault("cut_link", one + other) for one, other in combinations(names, 2)]
    faults += [Fault("one_way_link", one + other) for one, other in permutations(names, 2)]
    return faults


@cache
def list_pairs(names: str) -> Sequence[tuple[Fault, ...]]:
    """Return all pairs of faults. Pairs that differ only in the names of followers count as one."""
    renamings = [dict(zip(names, ("a", *order), strict=True)) for order in permutations(names[1:])]
    pairs: list[tuple[Fault, ...]] = []
    covered: set[frozenset[Fault]] = set()
    for pair in combinations(list_faults(names), 2):
        if frozenset(pair) in covered:
            continue
        pairs.append(pair)
        for renaming in renamings:
            covered.add(frozenset(fault.rename(renaming) for fault in pair))
    return pairs


def has_healthy_majority(names: str, faults: Sequence[Fault]) -> bool:
    """Return whether some majority has no faulty member, and no faulty link within it."""
    return any(
        not any(set(fault.victims) <= set(majority) for fault in faults)
        for majority in combinations(names, majority_of(len(names)))
    )


def check_faults(names: str, faults: Sequence[Fault], seed: int) -> None:
    """Run a cluster under these faults. The seed chooses their order and timing, and the names."""
    random = Random(f"{seed} {faults}")
    renaming = dict(zip(names, random.sample(names, len(names)), strict=True))
    with simulated(random.getrandbits(32), names) as world:
        world.elect(renaming["a"])
        write_to_all_leaders(world, random.uniform(1.0, 2.5))
        first, *others = random.sample(faults, len(faults))
        first.rename(renaming).inject(world)
        for fault in others:
            write_to_all_leaders(world, random.choice(_DELAYS_S))
            fault.rename(renaming).inject(world)
        write_to_all_leaders(world, RECOVERY_S)
        if has_healthy_majority(names, faults):
            for _ in range(4):
                check_commits(world, within_s=_GAP_MAX_S)
        check_nothing_is_lost(world)
