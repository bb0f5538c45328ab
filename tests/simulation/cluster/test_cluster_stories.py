"""Leaders fail, links break, reports repeat: every launch finishes once, and no resources leak.

SEEDS=500 runs more seeds than usual; SEED=7 repeats that one.
"""

import os
from functools import cache

import pytest

from tests.simulation.cluster.framework_actor import NEVER_RAN
from tests.simulation.cluster.story import TOTAL, Story
from tests.simulation.seeds import with_long
from trimast.model.task_lifecycle import TaskState

SEEDS = int(os.environ.get("SEEDS", "60"))
SEED = os.environ.get("SEED")


def seeds() -> list[int]:
    return list(range(SEEDS)) if SEED is None else [int(SEED)]


@cache
def told(seed: int) -> Story:
    return Story(seed).tell()


@pytest.mark.parametrize("seed", with_long(seeds(), short=18, step=3))
def test_every_launch_finishes_once_and_all_resources_are_freed(seed: int) -> None:
    assert_all_finished(told(seed))


def assert_all_finished(story: Story) -> None:
    seed = story.seed
    registry = story.masters.registry_log.state
    # T1: all wanted tasks have finished, and the framework knows the end of every launch.
    assert story.framework.is_content, f"seed {seed}: still open: {story.framework.open}"
    # Each terminal state was reported once, and is correct.
    started = {key.task_id for agent in story.agents for key, _ in agent.processes.starts}
    for task_id, ends in story.framework.ends.items():
        assert len(ends) == 1, f"seed {seed}: {task_id} ended {ends}"
        if ends[0] is TaskState.FINISHED:
            assert task_id in started
        if ends[0] in NEVER_RAN:
            assert task_id not in started, f"seed {seed}: {task_id} ran, and is {ends[0]}"
    # Only committed launches started, and all of them have finished and are acknowledged.
    committed = {(key, fence) for key, fence in registry.completed_tasks}
    for agent in story.agents:
        starts = agent.processes.starts
        assert {((k.framework_id, k.task_id), f) for k, f in starts} <= committed
        assert agent.processes.running == {}
    assert registry.tasks == {}
    # O8: all resources are free again.
    assert all(used.is_empty for used in registry.used.values())
    newest = story.masters.newest
    assert newest is not None
    for account in newest.leader.state.ledger.accounts.values():
        assert account.free + account.offered == TOTAL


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
