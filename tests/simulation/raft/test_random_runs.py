"""Whole clusters under random faults: no acknowledged write is lost, and all replicas agree.

SEEDS=500 runs more seeds than usual; SEED=7 runs that one alone; PROFILE=rot only that kind of
fault. Without PROFILE the seeds are spread over all profiles.
"""

import os

import pytest

from tests.simulation.raft.nemesis import Story
from tests.simulation.raft.profiles import PROFILES
from tests.simulation.raft.world import simulated
from tests.simulation.seeds import with_long

SEEDS = int(os.environ.get("SEEDS", "220"))
SEED = os.environ.get("SEED")
PROFILE = os.environ.get("PROFILE") or None
FIVE_EVERY = 12
runs: list[tuple[int, int, int, int]] = []


def seeds() -> list[int]:
    return list(range(SEEDS)) if SEED is None else [int(SEED)]


def profile_of(seed: int) -> str:
    # Independent of the other choices that depend on the seed.
    return PROFILE or list(PROFILES)[seed // 12 % len(PROFILES)]


@pytest.mark.parametrize("seed", with_long(seeds(), short=7 * len(PROFILES), step=11))
def test_a_cluster_under_random_faults_keeps_every_guarantee(seed: int) -> None:
    names = "abcde" if seed % FIVE_EVERY == FIVE_EVERY - 1 else "abc"
    # Half of the runs with a long pipeline, where more can go wrong.
    under_way = 1 if seed % 2 else 64
    profile = profile_of(seed)
    with simulated(seed, names, inflight_entries_max=under_way) as world:
        if profile == "members":
            world.add_spares("de" if len(names) == 3 else "f")
        story = Story(world, trouble_s=15.0, profile=PROFILES[profile])
        story.tell()
        leaders = len(world.ledger.leaders)
        acknowledged = len(world.ledger.acknowledged)
        story.check_lasting_fault()
    runs.append((story.faults.total(), leaders, acknowledged, story.clients.reads_told))


@pytest.mark.skipif(SEED is not None, reason="one run says nothing about all")
def test_the_runs_had_enough_faults_and_writes() -> None:
    faults, leaders, acknowledged, reads = map(sum, zip(*runs, strict=True))
    assert faults > 15 * len(runs)
    assert leaders > 2 * len(runs)
    assert acknowledged > 100 * len(runs)
    assert reads > 100 * len(runs)


def test_a_seed_determines_the_run() -> None:
    fingerprints = set()
    for _ in range(2):
        with simulated(3, "abcde") as world:
            Story(world, trouble_s=5.0).tell()
            fingerprints.add(world.fingerprint())
    assert len(fingerprints) == 1
