"""Instances that are being stopped do not wait for a dead machine to confirm it."""

from typing import Any

import pytest

from tests.harness.leader.job_cluster import JobCluster, an_agent
from trimast.master.registry.jobs.lifecycle import stop_task
from trimast.master.registry.jobs.records import JobState, StopReason
from trimast.master.registry.jobs.reports import StopInstances
from trimast.master.registry.jobs.submission import ControlJob, JobAction
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.task_lifecycle import TaskState

JOB = JobName("job")
DEAD = AgentId("a1")
LOST_MS = 35_000


def with_a_dead_machine(**fields: Any) -> JobCluster:
    """Instance 0 was there."""
    cluster = JobCluster()
    cluster.connect(DEAD, an_agent(cpus=1))
    cluster.connect("a2", an_agent(cpus=1))
    cluster.submit(**fields)
    cluster.wait(2_000)
    assert list(cluster.running[DEAD]) == ["job.0.0"]
    cluster.connect("a3", an_agent(cpus=4))
    cluster.disconnect(DEAD)
    return cluster


def alive(cluster: JobCluster) -> list[str]:
    return [task_id for task_id in cluster.all_running if task_id not in cluster.running[DEAD]]


def test_instances_start_together_again_though_they_noticed_the_loss_before_the_masters() -> None:
    cluster = with_a_dead_machine(count=2, gang=True, retries=1)
    cluster.end("job.1.0", state=TaskState.FAILED, wait_ms=LOST_MS)
    assert alive(cluster) == ["job.0.1", "job.1.1"]


@pytest.mark.parametrize("why", [StopReason.MOVED, StopReason.RESTARTED])
def test_a_stopped_instance_is_replaced_but_not_sooner_than_others(why: StopReason) -> None:
    cluster = with_a_dead_machine()
    cluster.decide(StopInstances(JOB, (0,), why))
    cluster.wait(LOST_MS // 2)
    assert alive(cluster) == []
    cluster.wait(LOST_MS // 2)
    assert alive(cluster) == ["job.0.1"]


def test_an_update_goes_on() -> None:
    cluster = with_a_dead_machine(service=True)
    cluster.submit(service=True, command=["newer"])
    cluster.wait(LOST_MS)
    assert alive(cluster) == ["job.0.1"]


def test_a_cancelled_job_terminates_and_its_task_is_killed_if_the_agent_returns() -> None:
    cluster = with_a_dead_machine()
    cluster.decide(ControlJob(JOB, JobAction.CANCEL))
    cluster.wait(LOST_MS)
    assert (cluster.state(), alive(cluster)) == (JobState.CANCELLED, [])
    cluster.connect(DEAD, an_agent(cpus=1))
    assert cluster.killed == {"job.0.0"}
    cluster.end("job.0.0", state=TaskState.KILLED)
    assert cluster.registry.tasks == {}


def test_a_task_that_its_user_has_killed_is_not_started_again() -> None:
    cluster = with_a_dead_machine()
    stop_task(cluster.registry, TaskId("job.0.0"))
    cluster.wait(LOST_MS)
    assert (cluster.state(), alive(cluster)) == (JobState.FAILED, [])
