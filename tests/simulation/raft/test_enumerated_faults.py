"""All pairs of lasting faults, and all interruptions of a change of members.

Each enumeration is split into shards. A seed selects a shard, and determines the timing. So the
long tests run every case, and `make soak` runs them with new seeds.
"""

import os
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import Any, Final

import pytest

from tests.simulation.raft.fault_pairs import (
    check_faults,
    has_healthy_majority,
    list_faults,
    list_pairs,
)
from tests.simulation.raft.interrupted_changes import CHANGES, check_crash, list_crashes
from tests.simulation.seeds import with_long

SHARDS: Final = 157
"""A prime, so that a shard does not fall into step with one dimension of an enumeration."""
SEEDS: Final = int(os.environ.get("SEEDS", SHARDS))
SEED: Final = os.environ.get("SEED")


def seeds(*, short: int) -> list[Any]:
    if SEED is not None:
        return [int(SEED)]
    return with_long(range(SEEDS), short=short)


def check_shard[CaseT](cases: Sequence[CaseT], seed: int, check: Callable[[CaseT], None]) -> None:
    for case in cases[seed % SHARDS :: SHARDS]:
        try:
            check(case)
        except Exception as error:
            error.add_note(f"in {case}")
            raise


@pytest.mark.parametrize("seed", seeds(short=2))
@pytest.mark.parametrize("names", ["abc", "abcde"])
def test_a_healthy_majority_commits_under_any_two_faults(names: str, seed: int) -> None:
    check_shard(list_pairs(names), seed, partial(check_faults, names, seed=seed))


@pytest.mark.parametrize("seed", seeds(short=2))
def test_a_healthy_majority_commits_under_more_faults(seed: int) -> None:
    random = Random(seed)
    candidates = list_faults("abcde")
    faults = random.sample(candidates, 4)
    while not has_healthy_majority("abcde", faults):
        faults = random.sample(candidates, 4)
    check_faults("abcde", faults, seed)


@pytest.mark.parametrize("seed", seeds(short=1))
@pytest.mark.parametrize("change_name", CHANGES)
def test_a_change_of_members_survives_a_crash_at_any_step(change_name: str, seed: int) -> None:
    change = CHANGES[change_name]
    # The steps depend on the timing, so all shards of one enumeration share it.
    timing_seed = seed // SHARDS
    check_shard(
        list_crashes(change, timing_seed), seed, partial(check_crash, change, seed=timing_seed)
    )
