"""Addresses at which the instances of a job can be reached now."""

from typing import NamedTuple

from master.registry.jobs.records import JobRecord
from master.registry.records import AgentState, TaskRecord
from master.registry.state import RegistryState
from trimast.model.addresses import join_host_port
from trimast.model.ids import AgentId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS, task_id_of
from trimast.model.ports import ports_in
from trimast.model.task_lifecycle import TaskState


class InstanceAddress(NamedTuple):
    """The address of one instance.

    Attributes:
        number: The instance number.
        host: The hostname that its agent reports.
        ports: The values of PORT, PORT1, ... in the instance. There is at least one.
    """

    number: int
    host: str
    ports: tuple[int, ...]
    task_id: TaskId
    agent_id: AgentId

    @property
    def first(self) -> str:
        """The address with the first port, as `HOST:PORT`."""
        return join_host_port(self.host, self.ports[0])


def numbers_of(registry: RegistryState, name: JobName) -> list[int]:
    """Return the sorted numbers of the instances that may have an address."""
    job = registry.jobs.records.get(name)
    has_ports = job is not None and job.info.ports
    return sorted(registry.jobs.instances.get(name, ())) if has_ports else []


def address_of(registry: RegistryState, name: JobName, number: int) -> InstanceAddress | None:
    """Return the address of an instance, or None if it cannot serve requests."""
    task = serving_task(registry, name, number)
    ports = () if task is None else ports_in(task.info.resources)
    if task is None or not ports:  # It may run a version of the job that had no ports.
        return None
    hostname = registry.agents[task.agent_id].info.hostname
    return InstanceAddress(number, hostname, ports, task.info.task_id, task.agent_id)


def serving_task(registry: RegistryState, name: JobName, number: int) -> TaskRecord | None:
    """Return the task of an instance, or None if it cannot serve requests.

    It must be running on a reachable agent, not paused or stopping, and healthy if it has a check.
    """
    instance = registry.jobs.instance(name, number)
    if instance is None or not instance.is_running or instance.stopping is not None:
        return None
    task = registry.tasks.get(TaskKey(JOBS, task_id_of(name, number, instance.attempt)))
    if task is None or task.state is not TaskState.RUNNING or task.kill is not None:
        return None
    if task.latest is not None and task.latest.is_paused:
        return None
    if task.info.health_check is not None and not (task.latest and task.latest.healthy):
        return None
    agent = registry.agents.get(task.agent_id)
    return task if agent is not None and agent.state is AgentState.ACTIVE else None


def services_of(registry: RegistryState) -> list[JobRecord]:
    """Return the unfinished services that have ports."""
    records = registry.jobs.records.values()
    return [
        job for job in records if job.info.is_service and job.info.ports and job.ended_at_ms is None
    ]
