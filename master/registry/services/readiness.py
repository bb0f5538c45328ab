"""Decides whether a task can serve requests, for service discovery and rollouts alike."""

from trimast.master.registry.records import Absence, TaskRecord
from trimast.master.registry.services.surges import outgoing_task
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JobName, TaskKey
from trimast.model.jobs.info import JOBS, task_id_of
from trimast.model.status_update import is_ready_status


def is_ready(registry: RegistryState, task: TaskRecord) -> bool:
    """Return whether a task runs on a reachable agent, is healthy, and not paused or stopping."""
    agent = registry.agents.get(task.agent_id)
    if agent is None or not agent.rules.is_discoverable or task.kill is not None:
        return False
    if agent.absence is not None and _is_overdue(registry, task, agent.absence):
        return False
    latest = task.latest
    if latest is not None and latest.exit_stage is not None:
        return False  # It is RUNNING only because it still holds its resources.
    return is_ready_status(
        task.state,
        is_paused=latest is not None and latest.is_paused,
        is_checked=task.info.health_check is not None,
        healthy=None if latest is None else latest.healthy,
    )


def serving_task(registry: RegistryState, name: JobName, number: int) -> TaskRecord | None:
    """Return the task that serves the requests of an instance, or None.

    During a surge, this is the outgoing task until the new one can serve.
    """
    instance = registry.jobs.instance(name, number)
    if instance is None:
        return None
    newest: TaskRecord | None = None
    if instance.is_running and instance.stopping is None:
        newest = registry.tasks.get(TaskKey(JOBS, task_id_of(name, number, instance.attempt)))
    tasks = (newest, outgoing_task(registry, name, number))
    return next((task for task in tasks if task is not None and is_ready(registry, task)), None)


def _is_overdue(registry: RegistryState, task: TaskRecord, absence: Absence) -> bool:
    job = registry.jobs.records.get(task.instance_id.job)
    lost_after_ms = None if job is None else job.info.policy.lost_after_ms
    if lost_after_ms is None or absence.overdue_ms is None:
        return False
    return lost_after_ms <= absence.overdue_ms
