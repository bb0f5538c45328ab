"""pysyncobj without our engine loses writes under the same faults.

This also shows that the simulator would find such a loss in our engine.
"""

import pytest

from tests.simulation.raft.ledger import Violation
from tests.simulation.raft.nemesis import Story
from tests.simulation.raft.plain_pysyncobj import plain_world
from tests.simulation.raft.profiles import PROFILES

BROKEN = ("are lost", "applied another entry", "differ in the end")
"""Counts only broken guarantees, and not replicas that fail to agree in time."""


def is_broken(profile: str, seed: int) -> str | None:
    with plain_world(seed) as world:
        try:
            Story(world, trouble_s=15.0, profile=PROFILES[profile]).tell()
        except Violation as violation:
            text = str(violation)
            return text if any(words in text for words in BROKEN) else None
    return None


@pytest.mark.parametrize(
    ("profile", "seeds"),
    [
        ("blackouts", range(10)),
        pytest.param("power", range(25, 45), marks=pytest.mark.long),
        pytest.param("reorder", range(10), marks=pytest.mark.long),
    ],
)
def test_pysyncobj_alone_loses_what_it_acknowledged(profile: str, seeds: range) -> None:
    assert any(is_broken(profile, seed) for seed in seeds)
