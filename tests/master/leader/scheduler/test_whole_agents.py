"""An exclusive job gets whole agents, is charged for them, and does not starve."""

from typing import Any

import pytest

from tests.harness.leader.job_cluster import JobCluster, an_agent
from trimast.master.leader.scheduler.reservations import RESERVE_AFTER_MS
from trimast.master.views.jobs.explanations import explanation
from trimast.model.jobs.additions import find_required_version
from trimast.model.jobs.parser import job_from_fields
from trimast.model.releases import FeatureGate
from trimast.model.task_lifecycle import TaskState


def with_agents(*sizes: int) -> JobCluster:
    cluster = JobCluster()
    connect(cluster, *sizes)
    return cluster


def connect(cluster: JobCluster, *sizes: int) -> None:
    for number, cpus in enumerate(sizes, 1):
        cluster.connect(f"a{number}", an_agent(cpus=cpus, mem_mib=1024 * cpus))


def fail_over(cluster: JobCluster, *sizes: int) -> None:
    cluster.elect()
    cluster.wait(1_500)
    connect(cluster, *sizes)
    cluster.wait(1_500)


def skip(cluster: JobCluster, skipped_ms: int) -> None:
    cluster.now_ms += skipped_ms
    cluster.leader.state.clock.uncounted_ms += skipped_ms
    cluster.wait(1_200)


def sizes_of(cluster: JobCluster, job: str = "job") -> list[str]:
    tasks = (run.task for run in cluster.started if run.task.name.startswith(f"{job}."))
    return sorted(str(task.resources) for task in tasks)


def explain(cluster: JobCluster) -> str:
    return "\n".join(explanation(cluster.leader.state, cluster.job()))


@pytest.mark.parametrize("is_gang", [False, True])
def test_instances_take_the_smallest_agents_that_meet_their_requests(is_gang: bool) -> None:
    cluster = with_agents(16, 1, 4, 8)
    cluster.submit(exclusive=True, count=2, cpus=2, gang=is_gang)
    cluster.wait(500)
    assert sizes_of(cluster) == ["cpus:4;mem:4096", "cpus:8;mem:8192"]
    cluster.end("job.0.0", "job.1.0")
    assert all(each.free == each.total for each in cluster.leader.state.ledger.accounts.values())


@pytest.mark.parametrize("has_failover", [False, True])
def test_it_starts_among_small_jobs_and_stays_alone(has_failover: bool) -> None:
    cluster = with_agents(4, 4)
    cluster.submit(name="small", count=1000, at_most_once=True)
    cluster.submit(exclusive=True)
    assert "all the rest of its agent" in explain(cluster)
    skip(cluster, RESERVE_AFTER_MS)
    [agent_id] = cluster.leader.state.jobs.reservations.by_job[cluster.job().info.name].agents
    for position, task_id in enumerate(list(cluster.running[agent_id])):
        if has_failover and position == 2:
            fail_over(cluster, 4, 4)
        cluster.end(task_id, wait_ms=500)
    assert list(cluster.running[agent_id]) == ["job.0.0"]
    if has_failover:
        fail_over(cluster, 4, 4)
    cluster.submit(name="tiny", cpus=0.001, memory=1, priority=100)
    assert list(cluster.running[agent_id]) == ["job.0.0"]


def test_the_whole_agent_counts_against_a_quota() -> None:
    cluster = with_agents(4, 4, 16)
    cluster.set_role("*", limit="cpus:6")
    cluster.submit(exclusive=True, count=2)
    cluster.wait(500)
    assert sizes_of(cluster) == ["cpus:4;mem:4096"]
    cluster.end("job.0.0", wait_ms=500)
    assert sizes_of(cluster) == ["cpus:4;mem:4096"] * 2


def test_an_agent_above_the_quota_is_never_taken() -> None:
    cluster = with_agents(4, 16)
    cluster.set_role("*", limit="cpus:6")
    cluster.submit(name="first", exclusive=True, role="other")
    cluster.submit(exclusive=True)
    cluster.wait(500)
    assert not sizes_of(cluster)
    assert "larger than the limits of this exclusive job" in explain(cluster)


def test_a_service_on_every_agent_keeps_its_part_also_while_it_restarts() -> None:
    cluster = with_agents(4)
    cluster.deploy(count=None, every_agent=True, cpus=1, memory=96)
    cluster.settle(2_000)
    cluster.submit(exclusive=True)
    assert sizes_of(cluster) == ["cpus:3;mem:4000"]
    cluster.submit(name="small", memory=1)
    cluster.end("web.0.0", state=TaskState.FAILED)
    cluster.wait(5_000)
    assert sorted(cluster.all_running) == ["job.0.0", "web.0.1"]


@pytest.mark.parametrize(
    "fields", [{"gpus": 0.5}, {"max_per_agent": 2}, {"service": True, "every_agent": True}]
)
def test_fields_that_share_an_agent_are_refused(fields: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match="exclusive: "):
        job_from_fields({"name": "job", "command": "true", "exclusive": True, **fields})


def test_all_masters_must_know_the_field() -> None:
    job = job_from_fields({"name": "job", "command": "true", "exclusive": True})
    assert find_required_version(job) == FeatureGate.EXCLUSIVE_AGENTS
