"""Masters with bugs: events and commands raise at random places, and all work goes on.

SEEDS=500 runs more seeds than usual; SEED=7 repeats that one.
"""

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
from tests.simulation.seeds import with_long
from trimast.master.server import registry_log

SHARE = 0.03
"""Of the events and commands. A story has some thousands."""


@pytest.fixture(autouse=True)
def _no_tracebacks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry_log, "log", structlog.wrap_logger(structlog.ReturnLogger(), []))


def with_bugs(seed: int, patch: pytest.MonkeyPatch) -> Bugs:
    bugs = Bugs(Random(seed), SHARE)
    bugs.install(patch)
    return bugs


@pytest.mark.parametrize("seed", with_long(seeds(), short=1))
def test_every_launch_finishes_once(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    story = Story(seed, with_bugs(seed, monkeypatch)).tell()
    assert story.bugs.found
    assert_all_finished(story)


@pytest.mark.parametrize("seed", with_long(seeds()[: SEEDS // 2], short=2))
def test_every_instance_has_one_result(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    story = JobStory(seed, with_bugs(seed, monkeypatch))
    story.tell()
    assert story.bugs.found
    assert_one_result_each(story)
