"""The cluster stories also hold if everything that is done in batches is done one by one.

With the real limits, a run is too short to have a second batch of anything.
"""

from collections.abc import Iterator

import pytest

from tests.simulation.cluster.verdicts import check_story, told
from tests.simulation.seeds import with_long
from trimast.master.leader.frameworks import accept_steps, paced_responses, subscription

SEEDS = range(1_000, 1_015)


@pytest.fixture(autouse=True)
def one_by_one(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(paced_responses, "BATCH_EFFECTS_MAX", 1)
    monkeypatch.setattr(accept_steps, "STEPS_MAX", 1)
    monkeypatch.setattr(subscription, "RETIRED_MAX", 1)
    told.cache_clear()
    yield
    told.cache_clear()


@pytest.mark.parametrize("seed", with_long(SEEDS, short=SEEDS[2]))
def test_every_launch_finishes_once_with_the_smallest_batches(seed: int) -> None:
    check_story(seed)
