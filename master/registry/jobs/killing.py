"""Kills single tasks of jobs."""

from msgspec.structs import replace

from master.registry.records import KillRequest, TaskRecord
from master.registry.state import RegistryState
from trimast.model.ids import TaskId, TaskKey
from trimast.model.job import JOBS


def stop_task(state: RegistryState, task_id: TaskId) -> TaskRecord:
    """Request that a task be killed. Every leader repeats the order until it terminates."""
    task = state.tasks[TaskKey(JOBS, task_id)]
    if task.kill is None:
        task = replace(task, kill=KillRequest(None))
        state.replace_task(task)
    return task
