"""Lists the addresses of the instances of a gang."""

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
    """Return `HOST:PORT` with the first port of each instance, in order of their numbers.

    The address is `HOST` if the job has no ports. It is "" for an instance that has already
    finished, which its peers may see after a failover.

    Args:
        attempt: The attempt number, which all instances of a gang share.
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
