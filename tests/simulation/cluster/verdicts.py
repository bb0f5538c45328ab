"""Selects the seeds of simulations, and checks the state in which each one finishes."""

import os
from functools import cache

from tests.simulation.cluster.framework_actor import NEVER_RAN
from tests.simulation.cluster.job_story import (
    FLAKY,
    GANG,
    LAST,
    ONCE,
    QUICK,
    SCHEDULE,
    SERVICE,
    SURE,
    JobStory,
)
from tests.simulation.cluster.story import TOTAL, Story
from trimast.master.registry.jobs.records import JobState
from trimast.model.task_lifecycle import TaskState

SEEDS = int(os.environ.get("SEEDS", "60"))
SEED = os.environ.get("SEED")


def seeds() -> list[int]:
    return list(range(SEEDS)) if SEED is None else [int(SEED)]


@cache
def told(seed: int) -> Story:
    return Story(seed).tell()


def check_story(seed: int) -> None:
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


def assert_one_result_each(story: JobStory) -> None:
    seed = story.seed
    jobs = story.masters.registry_log.state.jobs
    states = {name: jobs.state_of(job) for name, job in jobs.records.items()}
    assert states[SURE] is JobState.DONE, f"seed {seed}: {story.job(SURE)}"
    assert states[GANG] is JobState.DONE, f"seed {seed}: {story.job(GANG)}"
    assert states[SERVICE] is JobState.CANCELLED, f"seed {seed}: {story.job(SERVICE)}"
    updated = story.service_at_end
    assert updated is not None
    assert updated.info.run.template.command.value == LAST, f"seed {seed}: {updated}"
    assert not updated.is_updating, f"seed {seed}: {updated}"
    assert story.versions_at_end == [updated.version] * 2, f"seed {seed}"
    runs = [name for name in jobs.records if name.startswith(f"{SCHEDULE}@")]
    assert [states[name] for name in runs] == [JobState.DONE], f"seed {seed}: {runs}"
    for name in (SURE, FLAKY, ONCE, QUICK, *runs):
        job, codes = story.job(name), story.exit_codes(name)
        assert job.done + job.number_failed == job.info.count, f"seed {seed}: {job}"
        succeeded = {number for number, ended in codes.items() if 0 in ended}
        assert job.done <= len(succeeded), f"seed {seed}: {name} counts more than has succeeded"
    for name in (ONCE, QUICK):
        assert all(len(codes) == 1 for codes in story.exit_codes(name).values()), f"seed {seed}"
    assert [agent.processes.running for agent in story.agents] == [{}, {}], f"seed {seed}"
    assert story.masters.registry_log.state.tasks == {}
