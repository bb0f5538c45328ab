"""A run meets every pair of faults, and expects commits only from a healthy majority."""

from itertools import islice
from random import Random

import pytest

from tests.consistency.faults import Fault, Kind, cycle_pairs, find_healthy_majority, list_pairs


def test_each_cycle_has_every_pair_once() -> None:
    pairs = list_pairs()
    rounds = cycle_pairs(Random(1))
    for _ in range(2):
        assert sorted(tuple(sorted(pair)) for pair in islice(rounds, len(pairs))) == pairs


def test_two_kinds_meet_in_every_distinct_choice_of_victims() -> None:
    victims = [
        first.victims + second.victims
        for first, second in list_pairs()
        if (first.kind, second.kind) == (Kind.KILL, Kind.PAUSE)
    ]
    assert victims == [(0, 0), (0, 1), (1, 0), (1, 1), (1, 2)]


@pytest.mark.parametrize(
    ("other", "size", "healthy"),
    [
        (Fault(Kind.CUT, (0, 1)), 3, {1, 2}),
        (Fault(Kind.CUT, (1, 2)), 3, set()),
        (Fault(Kind.CLOCK, (1,)), 3, {1, 2}),
        (Fault(Kind.PAUSE, (1,)), 3, set()),
        (Fault(Kind.PAUSE, (1,)), 5, {2, 3, 4}),
        (Fault(Kind.REPLACE, (1,)), 3, {1, 2, 3}),
        (Fault(Kind.REMOVE, (0,)), 3, {1, 2}),
        (Fault(Kind.REMOVE, (1,)), 3, set()),
    ],
)
def test_the_majority_beside_a_dead_leader_depends_on_the_other_fault(
    other: Fault, size: int, healthy: set[int]
) -> None:
    assert find_healthy_majority([Fault(Kind.KILL, (0,)), other], size) == healthy
