"""Clients get only addresses at which something responds."""

from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.service_addresses import WEB, a_service, addresses, report
from trimast.master.registry.job_commands.submission import JobAction
from trimast.master.registry.jobs.lifecycle import stop_task
from trimast.master.registry.records import AgentState
from trimast.master.registry.services.addresses import numbers_of, services_of
from trimast.model.ids import AgentId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.task_lifecycle import TaskState


def hosts(cluster: JobCluster) -> list[str]:
    return [each.first for each in addresses(cluster)]


def test_an_instance_has_an_address_as_long_as_it_runs() -> None:
    cluster = a_service()
    assert hosts(cluster) == []
    report(cluster, 0)
    report(cluster, 1)
    [first, second] = addresses(cluster)
    assert (first.number, len(first.ports)) == (0, 2)
    assert {first.host, second.host} == {"10.0.0.1", "10.0.0.2"}
    cluster.end("web.0.0", state=TaskState.FAILED)
    assert hosts(cluster) == [second.first]


def test_an_unhealthy_instance_has_none() -> None:
    cluster = a_service(health={"http": "/"})
    report(cluster, 0)
    assert hosts(cluster) == []
    report(cluster, 0, healthy=True)
    assert len(hosts(cluster)) == 1
    report(cluster, 0, healthy=False)
    assert hosts(cluster) == []


def test_a_paused_instance_has_none() -> None:
    cluster = a_service()
    for is_paused in (False, True, False):
        task = cluster.registry.tasks[TaskKey(JOBS, TaskId("web.0.0"))]
        update = replace(cluster.running_report(task, None), is_paused=is_paused)
        cluster.report_from(task.agent_id, update)
        assert bool(hosts(cluster)) is not is_paused


def test_an_unreachable_agent_has_none() -> None:
    cluster = a_service()
    report(cluster, 0)
    agent_id = cluster.registry.tasks[TaskKey(JOBS, TaskId("web.0.0"))].agent_id
    agent = cluster.registry.agents[AgentId(agent_id)]
    cluster.registry.agents[agent_id] = replace(agent, state=AgentState.UNREACHABLE)
    assert hosts(cluster) == []


def test_services_without_ports_are_not_listed() -> None:
    cluster = a_service()
    cluster.submit(name="worker", service=True)
    assert [job.info.name for job in services_of(cluster.registry)] == [WEB]


def test_instances_of_a_version_without_ports_are_not_listed() -> None:
    cluster = JobCluster()
    cluster.connect("a1", an_agent(ports=(31_000, 31_009)))
    cluster.submit(name="web", service=True)
    report(cluster, 0)
    cluster.submit(name="web", service=True, ports=1, update={"min_healthy_time": "1h"})
    assert hosts(cluster) == []


def test_an_instance_that_is_being_killed_has_none() -> None:
    cluster = a_service()
    report(cluster, 0)
    stop_task(cluster.registry, TaskId("web.0.0"))
    assert hosts(cluster) == []


def test_unknown_jobs_and_jobs_without_ports_have_no_candidates() -> None:
    cluster = a_service()
    assert numbers_of(cluster.registry, JobName("worker")) == []
    name = cluster.submit(name="worker", service=True)
    assert numbers_of(cluster.registry, name) == []


def test_batch_jobs_and_finished_services_are_not_listed() -> None:
    cluster = JobCluster()
    cluster.submit(name="batch", ports=1)
    cluster.order(cluster.submit(service=True, ports=1), JobAction.CANCEL)
    assert services_of(cluster.registry) == []
