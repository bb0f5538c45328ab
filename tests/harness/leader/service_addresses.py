"""A leader with a service that has ports."""

from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from trimast.master.registry.services.addresses import InstanceAddress, address_of, numbers_of
from trimast.model.ids import JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS

WEB = JobName("web")


def a_service(**fields: object) -> JobCluster:
    cluster = JobCluster()
    for number in (1, 2):
        agent = replace(an_agent(ports=(31_000, 31_009)), hostname=f"10.0.0.{number}")
        cluster.connect(f"a{number}", agent)
    cluster.submit(name="web", service=True, count=2, ports=2, **fields)
    return cluster


def report(cluster: JobCluster, number: int, *, healthy: bool | None = None) -> None:
    """Report an instance as running, as its agent would."""
    task = cluster.registry.tasks[TaskKey(JOBS, TaskId(f"web.{number}.0"))]
    update = cluster.running_report(task, healthy)
    cluster.report_from(task.agent_id, update)


def addresses(cluster: JobCluster) -> list[InstanceAddress]:
    found = (
        address_of(cluster.registry, WEB, number) for number in numbers_of(cluster.registry, WEB)
    )
    return [address for address in found if address is not None]
