"""Enumerates the pairs of faults, and decides under which of them the masters must commit."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import combinations
from random import Random
from typing import Final

LEADER: Final = 0
"""A role is a position at the start of a round: the leader, its followers, and then the spare."""


class Kind(StrEnum):
    PAUSE = "pause"
    KILL = "kill"
    ISOLATE = "isolate"
    CUT = "cut the link between"
    FREEZE = "freeze the disk of"
    CLOCK = "shift the clock of"
    REPLACE = "replace"
    REMOVE = "remove"


_DISABLING: Final = (Kind.PAUSE, Kind.KILL, Kind.ISOLATE, Kind.FREEZE)
_MEMBER_CHANGES: Final = (Kind.REPLACE, Kind.REMOVE)


@dataclass(frozen=True, slots=True, order=True)
class Fault:
    """A fault with the roles of its victims, in ascending order. Only a cut has two victims."""

    kind: Kind
    victims: tuple[int, ...]

    def describe(self, names: Sequence[str]) -> str:
        return f"{self.kind} {' and '.join(names[role] for role in self.victims)}"


def list_pairs() -> list[tuple[Fault, ...]]:
    """Return all pairs of faults of the leader and two followers, which are interchangeable."""
    faults: list[Fault] = []
    for kind in Kind:
        victim_count = 2 if kind is Kind.CUT else 1
        faults += [Fault(kind, victims) for victims in combinations(range(3), victim_count)]
    pairs: list[tuple[Fault, ...]] = []
    for pair in combinations(sorted(faults), 2):
        # There is only one spare, and the masters run one change at a time.
        if all(fault.kind in _MEMBER_CHANGES for fault in pair):
            continue
        if tuple(sorted(map(_swap_followers, pair))) not in pairs:
            pairs.append(pair)
    return pairs


def cycle_pairs(random: Random) -> Iterator[list[Fault]]:
    """Yield every pair once in each cycle, with its two faults in a random order."""

    def draw_position(pair: Sequence[Fault]) -> float:
        # Two faults of the leader disturb a cluster most, so even a short run should have them all.
        if all(LEADER in fault.victims for fault in pair):
            return random.uniform(0, 0.1)
        # Without a majority, little happens until the repair.
        if find_healthy_majority(pair, size=3):
            return random.uniform(0, 0.4)
        return random.uniform(0, 1)

    while True:
        for pair in sorted(list_pairs(), key=draw_position):
            yield random.sample(pair, 2)


def find_healthy_majority(faults: Sequence[Fault], size: int) -> set[int]:
    """Return the roles in all healthy, connected majorities, or none if commits may stop.

    A change of members may or may not have been made, so both memberships need such a majority.
    """
    members = set(range(size))
    memberships = [members]
    for fault in faults:
        staying = members - set(fault.victims)
        if fault.kind is Kind.REMOVE:
            memberships.append(staying)
        elif fault.kind is Kind.REPLACE:
            memberships.append(staying | {size})
    roles: set[int] = set()
    for membership in memberships:
        majorities = combinations(membership, len(membership) // 2 + 1)
        healthy = [majority for majority in majorities if _is_healthy(set(majority), faults)]
        if not healthy:
            return set()
        roles.update(*healthy)
    return roles


def _is_healthy(roles: set[int], faults: Sequence[Fault]) -> bool:
    harmful = (fault for fault in faults if fault.kind in (*_DISABLING, Kind.CUT))
    return not any(roles.issuperset(fault.victims) for fault in harmful)


def _swap_followers(fault: Fault) -> Fault:
    swapped = {LEADER: LEADER, 1: 2, 2: 1}
    return Fault(fault.kind, tuple(sorted(swapped[role] for role in fault.victims)))
