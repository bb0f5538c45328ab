"""Measures how long tasks take to start, and how long jobs wait in the queue."""

from collections.abc import Iterator
from typing import Final

from prometheus_client import CollectorRegistry, Histogram

from master.registry.command import Command
from master.registry.jobs.reporting import UpdateInstanceStatuses
from master.registry.jobs.starting import StartInstances
from master.registry.launches import LaunchTask
from master.registry.outcome import Applied
from master.registry.records import TaskRecord
from master.registry.state import RegistryState
from master.registry.tasks import UpdateTaskStatus
from trimast.edge.clock import wall_ms
from trimast.model.ids import TaskKey
from trimast.model.task_lifecycle import TaskState

_START_BUCKETS_S: Final = (
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0,
)  # fmt: skip
_QUEUE_BUCKETS_S: Final = (0.1, 1.0, 10.0, 60.0, 300.0, 1_800.0, 3_600.0, 14_400.0, 86_400.0)


class TaskStartMetrics:
    """Histograms of task start latency and job queue time.

    Args:
        state: The registry after the latest command.
    """

    def __init__(self, registry: CollectorRegistry, state: RegistryState) -> None:
        self._state = state
        self._starts = Histogram(
            "trimast_master_task_start_seconds",
            "Time from the launch of a task until it is committed, and until it is "
            "reported as running. Job tasks that finish before their first report are "
            "excluded.",
            ["phase"],
            buckets=_START_BUCKETS_S,
            registry=registry,
        )
        self._committed = self._starts.labels("committed")
        self._running = self._starts.labels("running")
        self._queue = Histogram(
            "trimast_master_job_queue_seconds",
            "Time from the submission of a job until its first instance starts. Jobs "
            "with dependencies are excluded.",
            buckets=_QUEUE_BUCKETS_S,
            registry=registry,
        )

    def decided(self, command: Command, outcome: Applied) -> None:
        match command:
            case LaunchTask() if outcome.task is not None:
                self._observe(self._committed, outcome.task)
            case StartInstances():
                for task in outcome.tasks:
                    self._observe(self._committed, task)
                    self._observe_queue(task)
            case UpdateTaskStatus() | UpdateInstanceStatuses():
                for task in self._started(outcome):
                    self._observe(self._running, task)
            case _:
                pass

    def _observe_queue(self, task: TaskRecord) -> None:
        instance_id = task.instance_id
        job, number, attempt = instance_id.job, instance_id.number, instance_id.attempt
        # Instances are started in the order of their numbers.
        record = self._state.jobs.records.get(job) if number == attempt == 0 else None
        if record is not None and not record.info.after:
            self._queue.observe(max(0, task.launched_at_ms - record.submitted_at_ms) / 1000)

    def _started(self, outcome: Applied) -> Iterator[TaskRecord]:
        for report in outcome.reports:
            # Later reports concern the task's health or a pause.
            is_first = report.sequence <= 2 and report.reason is None
            if report.state is TaskState.RUNNING and is_first:
                key = TaskKey(report.framework_id, report.task_id)
                task = outcome.task or self._state.tasks.get(key)
                if task is not None:
                    yield task

    def _observe(self, phase: Histogram, task: TaskRecord) -> None:
        # An earlier leader may have launched the task, and its clock may be ahead.
        phase.observe(max(0, wall_ms() - task.launched_at_ms) / 1000)
