"""Decides whether an instance of a service is up, for rolling updates, drains and surges."""

from trimast.master.registry.state import RegistryState
from trimast.model.ids import JobName, TaskKey
from trimast.model.jobs.info import JOBS, task_id_of
from trimast.model.task_lifecycle import TaskState


def is_instance_up(registry: RegistryState, name: JobName, number: int) -> bool:
    """Return whether the newest attempt of an open instance is running and healthy."""
    instance = registry.jobs.instances[name][number]
    task = registry.tasks.get(TaskKey(JOBS, task_id_of(name, number, instance.attempt)))
    if task is None or not instance.is_running or instance.stopping is not None:
        return False
    if task.info.health_check is not None and not (task.latest and task.latest.healthy):
        return False
    return registry.state_of(task) is TaskState.RUNNING
