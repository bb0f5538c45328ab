"""Users see why an instance waits on its agent, and the wait costs it nothing."""

from msgspec.structs import replace

from tests.harness.clients.job_output import EVE
from tests.harness.leader.job_cluster import JobCluster
from trimast.auth.principal import acting_for
from trimast.master.api.access.redaction import redact_job
from trimast.master.registry.state import RegistryState
from trimast.master.views.jobs.explanations import explanation
from trimast.master.views.jobs.rows import job_row
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

REASON = "waiting to start: the store is away"


def cluster_with_postponed_instance() -> JobCluster:
    cluster = JobCluster()
    agent_id = cluster.connect("a1")
    cluster.submit(at_most_once=True)
    [task] = cluster.registry.tasks.values()
    report = replace(cluster.running_report(task), state=TaskState.STARTING, message=REASON)
    cluster.report_from(agent_id, report)
    return cluster


def test_the_reason_is_shown_until_the_instance_runs() -> None:
    cluster = cluster_with_postponed_instance()
    assert explanation(cluster.leader.state, cluster.job())[1:] == [
        f"  {REASON} (instance 0 on a1)",
        "  this wait uses neither a retry nor the time limit",
    ]
    assert REASON in job_row(cluster.registry, cluster.job()).reason
    [task] = cluster.registry.tasks.values()
    restored = RegistryState()
    restored.restore_tasks([task])
    assert restored.jobs.postponed == cluster.registry.jobs.postponed
    cluster.report_from(task.agent_id, cluster.running_report(task))
    assert job_row(cluster.registry, cluster.job()).reason == ""


def test_other_users_do_not_see_the_reason() -> None:
    cluster = cluster_with_postponed_instance()
    job = cluster.job()
    assert "store" not in str(explanation(cluster.leader.state, job, with_messages=False))
    with acting_for(EVE):
        assert (
            redact_job(cluster.registry, job, job_row(cluster.registry, job)).reason
            == "waiting to start"
        )


def test_an_instance_returns_to_the_queue_any_number_of_times() -> None:
    cluster = cluster_with_postponed_instance()
    for _ in range(6):
        [task] = cluster.registry.tasks.values()
        report = cluster.ended(task.info.task_id, TaskState.DROPPED, task.agent_id)
        report = replace(report, reason=StatusReason.CONTAINER_LAUNCH_FAILED, message=REASON)
        cluster.report_from(task.agent_id, report)
        assert REASON in job_row(cluster.registry, cluster.job()).reason
        cluster.wait(2_500)
    assert cluster.all_running == ["job.0.6"]
