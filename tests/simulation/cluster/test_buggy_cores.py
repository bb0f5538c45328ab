"""Masters with bugs: events and commands raise at random places, and all work goes on.

SEEDS=500 runs more seeds than usual; SEED=7 repeats that one.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from random import Random

import pytest
import structlog

from tests.simulation.cluster.bugs import Bugs
from tests.simulation.cluster.job_story import JobStory
from tests.simulation.cluster.story import Story
from tests.simulation.cluster.verdicts import (
    SEEDS,
    assert_all_finished,
    assert_one_result_each,
    seeds,
)
from tests.simulation.seeds import seeds_from, with_long
from trimast.master.server import registry_log

SHARE = 0.03
"""Of the events and commands. A story has some thousands."""


@pytest.fixture(autouse=True)
def _no_tracebacks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry_log, "log", structlog.wrap_logger(structlog.ReturnLogger(), []))


@contextmanager
def inject_bugs(seed: int) -> Iterator[Bugs]:
    bugs = Bugs(Random(seed), SHARE)
    with pytest.MonkeyPatch.context() as patch:
        bugs.install(patch)
        yield bugs


@pytest.mark.parametrize("first_seed", with_long(seeds(), short=1))
def test_every_launch_finishes_once(first_seed: int) -> None:
    for seed in seeds_from(first_seed, until="a bug"):
        with inject_bugs(seed) as bugs:
            story = Story(seed, bugs).tell()
        assert_all_finished(story)
        if bugs.found:
            break


@pytest.mark.parametrize("first_seed", with_long(seeds()[: SEEDS // 2], short=2))
def test_every_instance_has_one_result(first_seed: int) -> None:
    for seed in seeds_from(first_seed, until="a bug"):
        with inject_bugs(seed) as bugs:
            story = JobStory(seed, bugs)
            story.tell()
        assert_one_result_each(story)
        if bugs.found:
            break
