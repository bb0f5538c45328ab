"""The finished tasks of a job are found among its attempt records."""

import pytest

from tests.harness.leader.recorded_attempts import a_job_with, an_attempt
from trimast.master.views.jobs.finished_tasks import find_finished_task, seek_tasks
from trimast.model.task_lifecycle import TaskState

ATTEMPTS = (an_attempt(0, exit_code=1), an_attempt(0, attempt=1), an_attempt(1))


@pytest.mark.parametrize("task_id", ["job.0.0", "job.0.1", "job.1.0"])
def test_a_task_is_found_unless_its_fence_is_older_than_the_job(task_id: str) -> None:
    registry, job = a_job_with(*ATTEMPTS)
    for fence in (0, job.index, job.index + 1):
        task = find_finished_task(registry, task_id, fence)
        assert task is not None
        assert task.id == task_id
    assert find_finished_task(registry, task_id, job.index - 1) is None


@pytest.mark.parametrize("task_id", ["other.0.0", "job.0.2", "job.2.0"])
def test_a_task_that_never_ran_is_not_found(task_id: str) -> None:
    registry, _ = a_job_with(*ATTEMPTS)
    assert find_finished_task(registry, task_id, fence=1) is None
    assert find_finished_task(registry, task_id, fence=0) is None


@pytest.mark.parametrize(
    ("search", "state", "expected"),
    [
        ("job.1", None, ["job.1.0"]),
        ("job.x", None, []),
        ("", TaskState.RUNNING, []),
        ("", TaskState.FAILED, ["job.0.0", "job.0.1"]),
    ],
)
def test_a_search_skips_instances_that_cannot_match(
    search: str, state: TaskState | None, expected: list[str]
) -> None:
    registry, job = a_job_with(*ATTEMPTS)
    assert [task.id for task in seek_tasks(registry, job, search, state)] == expected
