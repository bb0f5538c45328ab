"""Addresses at which the instances of a job can be reached now."""

from typing import NamedTuple

from trimast.master.registry.jobs.records import JobRecord, Survivor
from trimast.master.registry.services.readiness import serving_task
from trimast.master.registry.state import RegistryState
from trimast.model.addresses import join_host_port
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.jobs.info import ports_of, task_id_of


class InstanceAddress(NamedTuple):
    """The address of one instance.

    Attributes:
        number: The instance number.
        host: The hostname that its agent reports.
        ports: The ports of its agent that lead to its PORT, PORT1, ... There is at least one.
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
    if job is None or not job.info.port_count:
        return []
    jobs = registry.jobs
    return sorted({*jobs.instances.get(name, ()), *jobs.survivors_of.get(name, ())})


def address_of(registry: RegistryState, name: JobName, number: int) -> InstanceAddress | None:
    """Return the address of an instance, or None if it cannot serve requests."""
    task = serving_task(registry, name, number)
    survivor = _find_survivor(registry, name, number)
    if survivor is not None and (task is None or task.instance_id.attempt < survivor.attempt):
        hostname = registry.agents[survivor.agent_id].info.hostname
        task_id = task_id_of(name, number, survivor.attempt)
        return InstanceAddress(number, hostname, survivor.ports, task_id, survivor.agent_id)
    if task is None:
        return None
    ports = ports_of(task.info)
    if not ports:  # It may run a version of the job that had no ports.
        return None
    hostname = registry.agents[task.agent_id].info.hostname
    return InstanceAddress(number, hostname, ports, task.info.task_id, task.agent_id)


def _find_survivor(registry: RegistryState, name: JobName, number: int) -> Survivor | None:
    """Return the newest reachable attempt of an instance that a restored backup does not know."""
    if name not in registry.jobs.survivors_of:
        return None
    for survivor in sorted(registry.jobs.survivors_of[name].get(number, ()), reverse=True):
        agent = registry.agents.get(survivor.agent_id)
        if agent is not None and agent.rules.is_discoverable:
            return survivor
    return None


def services_of(registry: RegistryState) -> list[JobRecord]:
    """Return the unfinished services that have ports."""
    jobs = registry.jobs
    return [job for job in jobs.select(jobs.census.services) if job.info.port_count]
