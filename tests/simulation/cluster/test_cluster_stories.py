"""Leaders fail, links break, reports repeat: every launch finishes once, and no resources leak.

SEEDS=500 runs more seeds than usual; SEED=7 repeats that one.
"""

import pytest

from tests.simulation.cluster.story import Story
from tests.simulation.cluster.verdicts import SEED, check_story, seeds, told
from tests.simulation.seeds import with_long


@pytest.mark.parametrize("seed", with_long(seeds(), short=6, step=3))
def test_every_launch_finishes_once_and_all_resources_are_freed(seed: int) -> None:
    check_story(seed)


@pytest.mark.long
@pytest.mark.skipif(SEED is not None, reason="one story says nothing about all")
def test_the_runs_contain_the_dangerous_cases() -> None:
    """Guards the test above: a simulation without the dangerous cases would prove nothing."""
    stories = [told(seed) for seed in seeds()]
    assert sum(story.elections for story in stories) > 3 * len(stories)
    assert sum(story.deposed_unaware for story in stories) > len(stories)
    assert sum(story.cuts for story in stories) > 2 * len(stories)
    assert sum(agent.crashes for story in stories for agent in story.agents) > 2 * len(stories)
    assert sum(story.framework.kills for story in stories) > len(stories)
    assert sum(story.framework.launched > 25 for story in stories) > 0


def test_a_seed_determines_the_run() -> None:
    once, again = Story(3).tell(), Story(3).tell()
    assert once.world.now_ms == again.world.now_ms
    assert repr(once.masters.registry_log.state) == repr(again.masters.registry_log.state)
