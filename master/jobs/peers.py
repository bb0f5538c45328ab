"""Lists the addresses of the instances of a job that start together."""

from collections.abc import Callable

from master.registry.jobs.records import JobRecord
from master.registry.records import AgentRecord
from master.registry.state import RegistryState
from trimast.model.ids import TaskKey
from trimast.model.job import JOBS, task_id_of
from trimast.model.ports import ports_in


def peers_of(
    registry: RegistryState, job: JobRecord, attempt: int, host_of: Callable[[AgentRecord], str]
) -> tuple[str, ...]:
    """`HOST:PORT` of each instance by its number, with its first port; `HOST` without ports. "" for
    one that has ended already, which other instances can still learn after a failover.

    Args:
        attempt: all that start together have the same.
    """
    found: list[str] = []
    for number in range(job.info.count):
        task = registry.tasks.get(TaskKey(JOBS, task_id_of(job.info.name, number, attempt)))
        if task is None:
            found.append("")
            continue
        host = host_of(registry.agents[task.agent_id])
        ports = ports_in(task.info.resources) if job.info.ports else ()
        if ports:
            host = f"[{host}]:{ports[0]}" if ":" in host else f"{host}:{ports[0]}"
        found.append(host)
    return tuple(found)
