"""Addresses of the instances of a job that start together."""

import pytest

from tests.harness.leader.job_cluster import JobCluster, an_agent
from trimast.master.leader.agents.run_orders import peers_of
from trimast.model.ids import TaskId, TaskKey
from trimast.model.jobs.info import JOBS


@pytest.mark.parametrize(
    ("host", "ports", "peers"),
    [("10.0.0.1", 1, ("10.0.0.1:31000",)), ("fe80::1", 2, ("[fe80::1]:31000",)), ("h", 0, ("h",))],
)
def test_an_address_has_the_first_port(host: str, ports: int, peers: tuple[str, ...]) -> None:
    cluster = JobCluster()
    cluster.connect("a1", an_agent(ports=(31_000, 31_009)))
    cluster.submit(ports=ports)
    assert peers_of(cluster.registry, cluster.job(), 0, lambda _agent: host) == peers


def test_an_instance_that_has_finished_keeps_its_place() -> None:
    cluster = JobCluster()
    cluster.connect("a1", an_agent())
    cluster.submit(count=2)
    cluster.registry.drop_task(cluster.registry.tasks[TaskKey(JOBS, TaskId("job.0.0"))])
    assert peers_of(cluster.registry, cluster.job(), 0, lambda _agent: "h") == ("", "h")
