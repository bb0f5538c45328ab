"""The scheduler keeps its rules on a real cluster."""

import asyncio
import signal
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from tests.harness.cluster.local_cluster import StartCluster
from trimast.jobs import submit
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import bring_down, bring_up
from trimast.local.processes import send
from trimast.net.client.api_client import ApiClient

pytestmark = pytest.mark.long


def api_of(cluster: ClusterFile) -> ApiClient:
    return ApiClient([each.http for each in cluster.masters], 30)


def wait_for(cluster: ClusterFile, name: str, **at_least: int) -> Any:
    """Return the details of a job once it has this many instances in these states."""
    with api_of(cluster) as api:
        for details in api.watch(f"/v1/jobs/{name}"):
            if all(details["job"][state] >= count for state, count in at_least.items()):
                return details
    raise AssertionError


def test_replicas_are_limited_and_spread_while_another_role_waits(
    start_cluster: StartCluster,
) -> None:
    cluster = start_cluster(masters=1, agents=2, resources="cpus:4;mem:4096")
    masters = tuple(cluster.master_addresses)
    submit(["sleep", "600"], name="limited", count=6, max_per_agent=1, masters=masters)
    submit(["sleep", "600"], name="busy", role="ml", cpus=4, masters=masters)
    submit(["sleep", "600"], name="web", service=True, count=2, masters=masters)
    for name in ("web", "limited"):
        instances = wait_for(cluster, name, running=2)["instances"]
        assert list(Counter(each["agent_id"] for each in instances).values()) == [1, 1]


def test_stopping_the_cluster_fails_no_instance_that_never_started(
    start_cluster: StartCluster,
) -> None:
    cluster = start_cluster(masters=1, agents=2, resources="cpus:1;mem:2048")
    masters = tuple(cluster.master_addresses)
    submit(["sleep", "0.02"], name="short", count=400, cpus=0.5, masters=masters)
    wait_for(cluster, "short", done=100)
    bring_down(cluster.directory, grace_s=5)
    cluster = asyncio.run(bring_up(cluster.directory))
    job = submit(["true"], name="end", after=["short:any"], masters=tuple(cluster.master_addresses))
    job.wait()
    assert wait_for(cluster, "short")["failures"] == []


def test_an_instance_that_may_start_only_once_fails_with_its_agent(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster, starts = start_cluster(masters=1, agents=2), tmp_path / "starts"
    command = f"echo start >> {starts}; exec sleep 600"
    submit(command, name="once", at_most_once=True, masters=tuple(cluster.master_addresses))
    with api_of(cluster) as api:
        rows = (row for each in api.watch("/v1/jobs/once") for row in each["instances"])
        agent_id = next(row["agent_id"] for row in rows if row["state"] == "running")
    [agent] = (each for each in cluster.agents if each.agent_id == agent_id)
    assert agent.process is not None
    send(agent.process, signal.SIGUSR1)
    assert "agent was stopped" in wait_for(cluster, "once", failed=1)["failures"][0]["message"]
    assert not starts.exists() or starts.read_text() == "start\n"
