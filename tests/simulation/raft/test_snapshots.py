"""Clusters under random faults that constantly write snapshots and send them to each other.

SNAPSHOT_SEEDS=500 runs more seeds than usual; SEED=7 runs that one alone.
"""

import os

import pytest

from tests.simulation.raft.frequent_snapshots import SETTINGS
from tests.simulation.raft.nemesis import Story
from tests.simulation.raft.profiles import PROFILES
from tests.simulation.raft.world import simulated
from tests.simulation.seeds import with_long

SEEDS = int(os.environ.get("SNAPSHOT_SEEDS", "80"))
SEED = os.environ.get("SEED")
runs: list[tuple[int, int]] = []


def seeds() -> list[int]:
    return list(range(SEEDS)) if SEED is None else [int(SEED)]


@pytest.mark.parametrize("seed", with_long(seeds(), short=12, step=3))
def test_a_cluster_with_frequent_snapshots_keeps_every_guarantee(seed: int) -> None:
    names = "abcde" if seed % 12 == 11 else "abc"
    under_way = 1 if seed % 2 else 64
    profile = {3: "members", 4: "reorder"}.get(seed % 5, "mixed")
    with simulated(seed, names, inflight_entries_max=under_way, **SETTINGS) as world:
        if profile == "members":
            world.add_spares("de" if len(names) == 3 else "f")
        faults = ("full_disk", "rot") if profile == "members" else ("full_disk", "full_disk")
        Story(world, trouble_s=15.0, profile=PROFILES[profile], more_faults=faults).tell()
    runs.append((world.ledger.captures, len(world.ledger.installs)))


@pytest.mark.parametrize("seed", [21, 36])
def test_a_snapshot_transfer_resumes_after_lost_messages(seed: int) -> None:
    """The leader does not learn that the receiver has discarded its file."""
    under_way = 1 if seed % 2 else 64
    with simulated(seed, inflight_entries_max=under_way, **SETTINGS) as world:
        faults = ("full_disk", "full_disk")
        Story(world, trouble_s=15.0, profile=PROFILES["reorder"], more_faults=faults).tell()


@pytest.mark.skipif(SEED is not None, reason="one run says nothing about all")
def test_the_runs_had_enough_faults_and_writes() -> None:
    captures, installs = map(sum, zip(*runs, strict=True))
    assert captures > 5 * len(runs)
    assert installs > len(runs)
