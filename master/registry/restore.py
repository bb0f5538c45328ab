"""Prepares the registry of a backup for a restored cluster.

The lost cluster may have committed commands after the backup, which agents and frameworks have
seen. The restored cluster must be newer than anything they know, or they would take it for an old
leader.
"""

import dataclasses
from typing import Final

from msgspec.structs import replace

from master.registry.jobs.records import JobRecord
from master.registry.records import TaskRecord
from master.registry.snapshot import RegistrySnapshot
from trimast.model.task_lifecycle import TaskState

EPOCHS_SKIPPED: Final = 1_000_000
"""Agents refuse leaders of an epoch lower than the highest they have seen. At one failover a
second, the lost cluster would have needed eleven days to get this far."""

ATTEMPTS_SKIPPED: Final = 1_000
"""The lost cluster may have made more attempts to run instances of jobs. New ones get higher
numbers, so that storage can refuse the old ones."""


def begin_restored_cluster(kept: RegistrySnapshot) -> RegistrySnapshot:
    """Return the snapshot advanced to an epoch that no agent has seen yet."""
    return dataclasses.replace(
        kept,
        epoch=kept.epoch + EPOCHS_SKIPPED,
        leader_id=None,
        tasks=[_restore_task(task) for task in kept.tasks],
        jobs=[(_with_new_attempts(job), instances) for job, instances in kept.jobs],
    )


def _with_new_attempts(job: JobRecord) -> JobRecord:
    return replace(job, first_attempt=job.highest_attempt + ATTEMPTS_SKIPPED)


def _restore_task(task: TaskRecord) -> TaskRecord:
    if task.state.is_terminal:
        return task
    # Whether the agent received this launch is unknown, and it may have run the task to its end. In
    # STAGING the launch would be repeated forever, to an agent that ignores a known fence. In
    # STARTING a task that the agent does not have is reported to the framework as ended.
    state = TaskState.STARTING if task.state is TaskState.STAGING else task.state
    return replace(task, state=state, may_lack_reports=True)
