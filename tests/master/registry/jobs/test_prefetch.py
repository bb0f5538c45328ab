"""Rules for instances that wait on their agent, behind others of their job."""

import pytest

from tests.harness.registry.job_story import (
    A1,
    JOB,
    job_info,
    job_of,
    report,
    running_story,
    started,
    story,
)
from tests.harness.registry.story import Story
from trimast.master.registry.cluster.agents import DrainAgent
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.job_commands.starts import (
    AgentAssignment,
    PrefetchInstances,
    PrefetchQueue,
    StartInstances,
    can_prefetch,
)
from trimast.master.registry.job_commands.submission import ControlJob, JobAction, SubmitJob
from trimast.master.registry.jobs.records import JobState, StopReason
from trimast.master.registry.outcome import Applied
from trimast.master.registry.records import Drain
from trimast.model.ids import TaskId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.jobs.parser import job_from_fields
from trimast.model.refusal import Refused
from trimast.model.task_lifecycle import TaskState


def prefetched(told: Story, behind: str, *numbers: int) -> list[str]:
    outcome = told.decide(PrefetchInstances(JOB, (PrefetchQueue(TaskId(behind), numbers),)))
    assert isinstance(outcome, Applied)
    return [task.info.task_id for task in outcome.tasks]


def used(told: Story) -> int:
    return told.state.used_on(A1).scalar_milli("cpus")


def test_an_instance_gets_the_resources_of_the_one_before_it() -> None:
    told = story()
    started(told, (A1, (0, 1)))
    assert prefetched(told, "job.0.0", 2, 3) == ["job.2.0", "job.3.0"]
    assert used(told) == 2_000
    outcome = report(told, "job.0.0")
    assert outcome.freed_on == ()
    assert (used(told), told.state.jobs.number_running(JOB)) == (2_000, 2)
    report(told, "job.2.0")
    outcome = report(told, "job.3.0")
    assert [freed.scalar_milli("cpus") for _, _, freed in outcome.freed_on] == [1_000]
    assert used(told) == 1_000


def test_reports_may_arrive_in_any_order() -> None:
    told = story()
    started(told, (A1, (0,)))
    prefetched(told, "job.0.0", 1, 2)
    report(told, "job.1.0")
    assert told.state.next_of == {"job.0.0": "job.2.0"}
    assert used(told) == 1_000
    report(told, "job.0.0")
    assert told.state.next_of == {}
    assert used(told) == 1_000
    report(told, "job.2.0")
    assert used(told) == 0


def test_one_report_may_contain_a_whole_line() -> None:
    told = story(count=4)
    started(told, (A1, (0,)))
    prefetched(told, "job.0.0", 1, 2, 3)
    report(told, "job.0.0", "job.1.0", "job.2.0", "job.3.0")
    assert used(told) == 0
    assert told.state.jobs.state_of(told.state.jobs.records[JOB]) is JobState.DONE


def test_an_instance_that_the_agent_returns_has_lost_nothing() -> None:
    told = story()
    started(told, (A1, (0,)))
    prefetched(told, "job.0.0", 1, 2)
    report(told, "job.0.0", state=TaskState.FAILED)
    report(told, "job.2.0", "job.1.0", state=TaskState.DROPPED)
    assert used(told) == 0
    for number in (1, 2):
        instance = told.state.jobs.instances[JOB][number]
        assert (instance.is_running, instance.losses, instance.avoid) == (False, 0, ())
    assert started(told, (A1, (1, 2))) == ["job.1.1", "job.2.1"]


def test_only_the_last_of_a_line_can_get_another_one_behind_it() -> None:
    told = story()
    started(told, (A1, (0,)))
    assert prefetched(told, "job.0.0", 1) == ["job.1.0"]
    assert prefetched(told, "job.0.0", 2) == []
    assert prefetched(told, "job.9.0", 2) == []
    assert prefetched(told, "job.1.0", 1, 2) == []
    assert prefetched(told, "job.1.0", 2) == ["job.2.0"]


def test_nothing_is_prefetched_on_an_agent_that_is_drained() -> None:
    told = story()
    started(told, (A1, (0,)))
    told.decide(DrainAgent(A1, Drain(None)))
    assert prefetched(told, "job.0.0", 1) == []


def test_a_held_job_starts_nothing() -> None:
    told = story()
    started(told, (A1, (0,)))
    told.decide(ControlJob(JOB, JobAction.HOLD))
    line = PrefetchQueue(TaskId("job.0.0"), (1,))
    assert isinstance(told.decide(PrefetchInstances(JOB, (line,))), Refused)


def test_usage_is_counted_from_the_start_and_not_while_it_waits() -> None:
    told = story()
    started(told, (A1, (0,)))
    prefetched(told, "job.0.0", 1)
    report(told, "job.0.0", at_ms=500)
    assert told.state.tasks[TaskKey(JOBS, TaskId("job.1.0"))].launched_at_ms == 500


@pytest.mark.parametrize(
    "more",
    [
        {"service": True},
        {"gang": True},
        {"ports": 1},
        {"image": "busybox"},
        {"gpus": 1},
        {"secrets": ["KEY"]},
        {"at_most_once": True},
    ],
    ids=lambda more: next(iter(more)),
)
def test_some_jobs_cannot_take_over_resources(more: dict[str, object]) -> None:
    assert not can_prefetch(job_from_fields({"name": JOB, "command": "x", "count": 2, **more}))


def test_a_job_prefetches_at_its_limits_but_not_above_them() -> None:
    told = story(max_parallel=2, max_per_agent=2)
    started(told, (A1, (0, 1)))
    assert prefetched(told, "job.0.0", 2) == ["job.2.0"]
    told.decide(SubmitJob(job_of(told).info.with_policy(max_parallel=1)))
    line = PrefetchQueue(TaskId("job.1.0"), (3,))
    assert isinstance(told.decide(PrefetchInstances(JOB, (line,))), Refused)


def test_a_service_prefetches_nothing() -> None:
    assert isinstance(story(service=True).decide(PrefetchInstances(JOB, ())), Refused)


def test_nothing_waits_behind_a_stopped_task_or_one_of_another_job() -> None:
    told = story()
    started(told, (A1, (0,)))
    told.decide(StopInstances(JOB, (0,), StopReason.PREEMPTED))
    assert prefetched(told, "job.0.0", 1) == []
    other = job_info(name="other")
    told.decide(SubmitJob(other))
    told.decide(StartInstances(other.name, (AgentAssignment(A1, (0,)),)))
    assert prefetched(told, "other.0.0", 1) == []


def test_a_report_of_a_lost_attempt_does_not_begin_its_replacement() -> None:
    told = running_story(2)
    told.decide(StopInstances(JOB, (0,), StopReason.LOST))
    assert prefetched(told, "job.1.0", 0) == ["job.0.1"]
    report(told, "job.0.0", state=TaskState.RUNNING)
    assert told.state.jobs.instances[JOB][0].is_prefetched


def test_a_prefetched_instance_runs_once_its_agent_says_so() -> None:
    told = story()
    started(told, (A1, (0,)))
    prefetched(told, "job.0.0", 1)
    report(told, "job.1.0", state=TaskState.RUNNING)
    assert not told.state.jobs.instances[JOB][1].is_prefetched
