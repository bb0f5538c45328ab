"""The conditions under which the rollout of a service is complete or has failed."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.leader.recorded_attempts import an_attempt
from tests.harness.leader.service_addresses import WEB, report
from trimast.master.registry.jobs.attempts import Attempt, EndReason
from trimast.master.registry.jobs.records import Instance, Outgoing, StopReason
from trimast.master.views.services.rollouts import describe_rollout
from trimast.model.status_update import EXITED_LABEL, ExitStage

HEALTHY_MS = 10_000
UPDATE = {"min_healthy_time": "10s"}


@pytest.fixture
def cluster() -> JobCluster:
    cluster = JobCluster()
    cluster.connect("a1")
    cluster.submit(name=WEB, service=True, update=UPDATE)
    report(cluster, 0)
    return cluster


def state_after(cluster: JobCluster, age_ms: int, **changes: Any) -> str:
    [task] = cluster.registry.tasks.values()
    job = replace(cluster.job(WEB), **changes)
    return describe_rollout(cluster.registry, job, task.running_since_ms + age_ms).state


def test_a_rollout_is_complete_after_the_healthy_time(cluster: JobCluster) -> None:
    assert state_after(cluster, HEALTHY_MS - 1) == "progressing"
    assert state_after(cluster, HEALTHY_MS) == "complete"


def test_a_slow_start_does_not_count_as_healthy_time() -> None:
    cluster = JobCluster()
    cluster.connect("a1")
    cluster.submit(name=WEB, service=True, update=UPDATE)
    cluster.wait(HEALTHY_MS)
    report(cluster, 0)
    now_ms = cluster.leader.state.wall_ms(cluster.now_ms)
    assert describe_rollout(cluster.registry, cluster.job(WEB), now_ms).state == "progressing"


@pytest.mark.parametrize("stage", ExitStage)
def test_an_instance_that_has_exited_completes_no_rollout(
    cluster: JobCluster, stage: ExitStage
) -> None:
    [task] = cluster.registry.tasks.values()
    labels = ((EXITED_LABEL, stage.value),)
    cluster.report_from(task.agent_id, replace(cluster.running_report(task), labels=labels))
    assert state_after(cluster, HEALTHY_MS) == "progressing"


def test_a_rollout_waits_for_a_restart(cluster: JobCluster) -> None:
    [task] = cluster.registry.tasks.values()
    assert state_after(cluster, HEALTHY_MS, restart_before=task.fence) == "progressing"


@pytest.mark.parametrize(
    ("number", "instance"),
    [
        (1, Instance(0)),
        (0, Instance(1, is_running=False, outgoing=Outgoing(0, 1, StopReason.DRAINED))),
    ],
)
def test_a_rollout_waits_for_surplus_and_outgoing_tasks(
    cluster: JobCluster, number: int, instance: Instance
) -> None:
    cluster.registry.jobs.set_instance(WEB, number, instance)
    assert state_after(cluster, HEALTHY_MS) == "progressing"


@pytest.mark.parametrize(("number", "state"), [(0, "failed"), (1, "complete")])
def test_a_final_exit_code_matters_only_below_the_count(
    cluster: JobCluster, number: int, state: str
) -> None:
    assert state_after(cluster, HEALTHY_MS, failures=(an_attempt(number, exit_code=3),)) == state


@pytest.mark.parametrize(
    ("number", "is_running", "state"),
    [(0, False, "failed"), (0, True, "complete"), (1, False, "progressing")],
)
def test_a_failure_matters_while_a_wanted_instance_is_down(
    cluster: JobCluster, number: int, is_running: bool, state: str
) -> None:
    instance = Instance(0, is_running=is_running, failures=1, last_failure="crashed")
    cluster.registry.jobs.set_instance(WEB, number, instance)
    assert state_after(cluster, HEALTHY_MS) == state


@pytest.mark.parametrize(
    ("last", "state"),
    [
        (an_attempt(attempt=1, run_ms=HEALTHY_MS - 1), "failed"),
        (an_attempt(attempt=1, run_ms=HEALTHY_MS), "progressing"),
        (an_attempt(attempt=1, reason=EndReason.DRAINED), "progressing"),
        (an_attempt(attempt=0), "progressing"),
        (an_attempt(number=1, attempt=1), "progressing"),
    ],
)
def test_an_early_exit_of_the_newest_attempt_fails_a_rollout(
    cluster: JobCluster, last: Attempt, state: str
) -> None:
    cluster.registry.jobs.attempts.add(WEB, last)
    cluster.registry.jobs.set_instance(WEB, last.number, Instance(1, is_running=False))
    assert state_after(cluster, HEALTHY_MS) == state
