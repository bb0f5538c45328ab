"""A job takes the results of another from the agents, completely or not at all."""

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.harness.agent.job_tasks import over_the_link
from tests.harness.agent.packs import download_input
from tests.harness.clients.job_output import A1, A2, NAME
from tests.harness.clients.served_cluster import ServedCluster
from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.led_cluster import SETTINGS
from trimast.agent.sandbox.fetcher.settings import FetchFailed, Unavailable
from trimast.master.leader.results.inputs import find_readable_input
from trimast.master.registry.cluster.agents import RemoveAgent
from trimast.master.registry.job_commands.submission import ControlJob, JobAction
from trimast.master.views.jobs.explanations import explanation
from trimast.model.jobs.results import InputRead
from trimast.model.task_lifecycle import TaskState


@pytest.fixture
def sandbox(served: ServedCluster) -> Path:
    """The sandbox of instance 0, on a1. Instance 1 has succeeded in its second attempt, on a2."""
    served.core.submit(count=2, retries=1, strategy="pack")
    sandbox = served.finish("job.0.0", a="zero")
    served.finish("job.1.0", TaskState.FAILED, a="wrong")
    served.core.wait(2_000)
    served.finish("job.1.1", a="one")
    served.core.submit(name="sum", input_from=["job"])
    return sandbox


def download(served: ServedCluster, target: Path) -> None:
    [order] = over_the_link(served.core.started[-1:])
    download_input(order.inputs[0], target)


def test_a_download_continues_when_an_agent_returns(
    served: ServedCluster, sandbox: Path, tmp_path: Path
) -> None:
    (sandbox / "a").chmod(0o700)
    (sandbox / "link").symlink_to("a")
    served.down = {A2}
    with pytest.raises(Unavailable, match=r"instance 1: agent a2 .* retry --lost job"):
        download(served, tmp_path)
    served.down = set()
    download(served, tmp_path)
    assert (tmp_path / "inputs/job/0/link").read_text() == "zero"
    assert os.access(tmp_path / "inputs/job/0/a", os.X_OK)
    assert (tmp_path / "inputs/job/1/a").read_text() == "one"


def test_a_link_that_leaves_the_sandbox_arrives_as_it_was_written(
    served: ServedCluster, sandbox: Path, tmp_path: Path
) -> None:
    (sandbox / "python").symlink_to("/usr/bin/python3")
    download(served, tmp_path)
    assert (tmp_path / "inputs/job/0/python").readlink() == Path("/usr/bin/python3")


def test_a_deleted_sandbox_is_an_error(
    served: ServedCluster, sandbox: Path, tmp_path: Path
) -> None:
    served.collect_garbage(A1, sandbox)
    with pytest.raises(FetchFailed, match=r"instance 0: .* no longer has .* --lost job") as raised:
        download(served, tmp_path)
    assert raised.type is FetchFailed


def cluster_with_reader() -> JobCluster:
    """Return a cluster in which a2 runs one of two instances that read a result on a1."""
    cluster = JobCluster()
    cluster.connect(A1, an_agent(cpus=1))
    cluster.submit()
    cluster.end("job.0.0")
    cluster.connect(A2, an_agent(cpus=2))
    cluster.submit(
        name="sum", input_from=["job"], cpus=2, count=2, max_parallel=1, at_most_once=True
    )
    return cluster


def test_results_are_kept_and_readable_only_while_a_job_needs_them() -> None:
    cluster = cluster_with_reader()
    registry = cluster.registry
    fence = cluster.started[0].fence
    cluster.submit(name="other", after=["job"])
    read = InputRead(A2, b"", NAME, cluster.job().index)
    assert registry.jobs.is_producing(NAME, fence)
    assert find_readable_input(registry, read) is cluster.job()
    assert not find_readable_input(registry, replace(read, agent_id=A1))
    assert not find_readable_input(registry, replace(read, index=0))
    assert not find_readable_input(
        registry, replace(read, job="other", index=cluster.job("other").index)
    )
    cluster.end("sum.0.0")
    cluster.end("sum.1.0")
    assert not registry.jobs.is_producing(NAME, fence)
    assert not find_readable_input(registry, read)


def test_a_started_job_waits_while_its_input_is_computed_again() -> None:
    cluster = cluster_with_reader()
    cluster.decide(ControlJob(NAME, JobAction.RETRY, lost=((0, 0),)))
    cluster.wait(50)
    cluster.end("sum.0.0")
    assert cluster.all_running == ["job.0.1"]
    assert "waiting for dependencies: job" in str(
        explanation(cluster.leader.state, cluster.job("sum"))
    )
    cluster.end("job.0.1")
    [source] = cluster.started[-1].inputs[0].sources
    assert source.attempt == 1


def test_a_later_instance_learns_that_an_agent_has_moved() -> None:
    cluster = cluster_with_reader()
    cluster.disconnect(A1)
    cluster.connect(A1, replace(an_agent(cpus=1), http_port=6000))
    cluster.end("sum.0.0")
    [source] = cluster.started[-1].inputs[0].sources
    assert source.address == "host:6000"


def test_a_removed_agent_is_an_error() -> None:
    cluster = cluster_with_reader()
    cluster.disconnect(A1)
    cluster.wait(SETTINGS.agent_timeout_ms + 2 * SETTINGS.tick_ms)
    cluster.decide(RemoveAgent(A1))
    cluster.end("sum.0.0")
    assert "a1 was removed" in cluster.started[-1].inputs[0].error
