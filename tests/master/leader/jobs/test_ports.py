"""A port that was just given back is not used again at once, also by the next leader."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from trimast.model.agent import AgentInfo
from trimast.model.ports import ports_in

LOW, HIGH = an_agent(9, ports=(31_000, 31_499)), an_agent(9, ports=(31_500, 31_999))


def ports_of_new_job(cluster: JobCluster, name: str, count: int = 1) -> list[int]:
    cluster.submit(name=name, count=count, ports=1, strategy="spread")
    return sorted(ports_in(run.task.resources)[0] for run in cluster.started[-count:])


@pytest.mark.parametrize("other", [HIGH, replace(LOW, hostname="other")])
def test_each_agent_goes_on_in_its_own_range(other: AgentInfo) -> None:
    cluster = JobCluster()
    cluster.connect("a1", LOW)
    cluster.connect("a2", other)
    before = ports_of_new_job(cluster, "job", 2)
    cluster.end("job.0.0", "job.1.0")
    assert ports_of_new_job(cluster, "next", 2) == [port + 1 for port in before]


@pytest.mark.parametrize("ended", [["job.0.0"], ["job.1.0"], ["job.0.0", "job.1.0"]])
def test_the_next_leader_goes_on_after_ports_that_were_given_back(ended: list[str]) -> None:
    cluster = JobCluster()
    cluster.connect("a1", LOW)
    assert ports_of_new_job(cluster, "job", 2) == [31_000, 31_001]
    cluster.end(*ended)
    cluster.elect("m2")
    cluster.connect("a1", LOW)
    assert ports_of_new_job(cluster, "next") == [31_002]


@pytest.mark.parametrize("first", ["a1", "a2"])
def test_the_next_leader_gives_no_port_twice_to_agents_with_the_same_range(first: str) -> None:
    cluster = JobCluster()
    cluster.connect("a1", LOW)
    cluster.connect("a2", LOW)
    assert ports_of_new_job(cluster, "job", 3) == [31_000, 31_001, 31_002]
    cluster.elect("m2")
    cluster.connect(first, LOW)
    assert ports_of_new_job(cluster, "next") == [31_003]


def test_the_last_port_is_kept_when_an_agent_registers_again() -> None:
    cluster = JobCluster()
    agent_id = cluster.connect("a1", LOW)
    ports_of_new_job(cluster, "job")
    cluster.connect("a1", replace(LOW, version="newer"))
    assert cluster.registry.agents[agent_id].last_port == 31_000
