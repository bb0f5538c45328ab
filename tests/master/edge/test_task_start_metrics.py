"""Starts of tasks are measured when they are committed, and when they are reported as running."""

from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from master.edge.task_start_metrics import TaskStartMetrics
from master.registry.apply import apply
from master.registry.command import Command, Entry
from master.registry.jobs.starting import AgentAssignment, StartInstances
from master.registry.jobs.submitting import SubmitJob
from master.registry.outcome import Applied
from master.registry.tasks import UpdateTaskStatus
from tests.master.led_cluster import AGENT, FRAMEWORK, TASK, a_cluster_with_agent_and_framework
from tests.master.led_cluster import a_report as report
from trimast.model.ids import TaskKey
from trimast.model.job_text import job_from_fields
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

SUBMITTED_MS = 1_700_000_000_000


def test_only_the_first_report_of_a_running_task_counts() -> None:
    registry = CollectorRegistry()
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    task = cluster.registry.tasks[TaskKey(FRAMEWORK, TASK)]
    metrics = TaskStartMetrics(registry, cluster.registry)
    running = report(TaskState.RUNNING, 2, fence=fence)
    health = replace(running, sequence=3, reason=StatusReason.TASK_HEALTH_CHECK_STATUS_UPDATED)
    for each in (running, health, report(TaskState.FINISHED, 4, fence=fence)):
        metrics.decided(UpdateTaskStatus(each), Applied(task, reports=(each,)))
    name = "trimast_master_task_start_seconds_count"
    assert registry.get_sample_value(name, {"phase": "running"}) == 1


def test_a_job_has_left_the_queue_when_its_first_instance_starts() -> None:
    registry = CollectorRegistry()
    state = a_cluster_with_agent_and_framework().registry
    metrics = TaskStartMetrics(registry, state)

    def decide(command: Command, at_ms: int) -> None:
        outcome = apply(state, at_ms, Entry(state.epoch, at_ms, command))
        assert isinstance(outcome, Applied)
        metrics.decided(command, outcome)

    job = job_from_fields({"name": "j", "command": ["x"], "count": 2})
    decide(SubmitJob(job), SUBMITTED_MS)
    decide(StartInstances(job.name, (AgentAssignment(AGENT, (0,)),)), SUBMITTED_MS + 7_000)
    decide(StartInstances(job.name, (AgentAssignment(AGENT, (1,)),)), SUBMITTED_MS + 9_000)
    assert registry.get_sample_value("trimast_master_job_queue_seconds_sum") == 7
    assert registry.get_sample_value("trimast_master_job_queue_seconds_count") == 1
    committed = {"phase": "committed"}
    assert registry.get_sample_value("trimast_master_task_start_seconds_count", committed) == 2
