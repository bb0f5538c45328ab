"""A job says if its instances have read different attempts of an input."""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.harness.clients.job_output import JOB, NAME, run
from tests.harness.clients.served_cluster import ServedCluster
from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.stored_jobs import StoreCluster
from trimast.cli.job.progress import JobWatch
from trimast.jobs import Job, JobFailed
from trimast.master.registry.job_commands.submission import ControlJob, JobAction
from trimast.master.views.jobs.rows import job_row
from trimast.model.ids import AgentId, JobName
from trimast.model.task_lifecycle import TaskState

MIXED = "instances have read different attempts of prep"


def retry_lost(cluster: JobCluster, task_id: str) -> None:
    name, number, attempt = task_id.split(".")
    cluster.decide(ControlJob(JobName(name), JobAction.RETRY, lost=((int(number), int(attempt)),)))
    cluster.wait(100)


def is_mixed(cluster: JobCluster) -> bool:
    return MIXED in job_row(cluster.registry, cluster.job()).reason


@pytest.fixture
def cluster(tmp_path: Path) -> StoreCluster:
    """Both instances of a job have started with attempt 0 of `prep`."""
    cluster = StoreCluster()
    cluster.connect("a1", an_agent(cpus=4))
    cluster.submit(name="prep", results=f"file://{tmp_path}")
    cluster.upload("prep.0.0")
    cluster.end_stored("prep.0.0")
    cluster.submit(count=2, retries=0, input_from=["prep"], results=f"file://{tmp_path}")
    return cluster


def recompute_input(cluster: StoreCluster, attempt: int = 0) -> None:
    retry_lost(cluster, f"prep.0.{attempt}")
    cluster.end_stored(f"prep.0.{attempt + 1}")


def test_a_job_with_mixed_input_fails_and_all_views_say_why(
    served: ServedCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    served.core.submit(name="prep")
    served.finish("prep.0.0")
    served.core.submit(count=2, retries=0, input_from=["prep"])
    served.finish("job.0.0")
    served.finish("job.1.0", TaskState.FAILED)
    retry_lost(served.core, "prep.0.0")
    served.finish("prep.0.1")
    assert MIXED not in run("show", "job").stdout
    served.core.order(NAME, JobAction.RETRY)
    served.finish("job.1.1")
    assert f"{MIXED}; if these differ, submit the job again" in run("show", "job").stdout
    assert json.loads(run("show", "job", "--json").stdout)["job"]["mixed_inputs"] == ["prep"]
    assert MIXED in run("logs", "job").stderr
    assert MIXED in run("fetch", "job", tmp_path / "to").stderr
    assert run("fetch", "job", tmp_path / "to").exit_code == 1
    with pytest.raises(JobFailed, match=MIXED):
        JOB.wait()
    with pytest.warns(UserWarning, match=MIXED):
        JOB.outputs()
    no_masters: Any = None
    assert JobWatch(no_masters, served.client, "job").wait() == 1
    assert MIXED in capsys.readouterr().err


def test_instances_that_started_before_the_change_have_the_same_input(
    cluster: StoreCluster,
) -> None:
    cluster.end_stored("job.0.0")
    recompute_input(cluster)
    cluster.end_stored("job.1.0")
    assert not is_mixed(cluster)


def test_the_note_outlives_a_failover_further_changes_and_the_cluster(
    cluster: StoreCluster, tmp_path: Path
) -> None:
    cluster.upload("job.0.0")
    cluster.end_stored("job.0.0", "job.1.0")
    recompute_input(cluster)
    retry_lost(cluster, "job.1.0")
    cluster.upload("job.1.1")
    cluster.end_stored("job.1.1")
    recompute_input(cluster, attempt=1)
    while cluster.orders:
        cluster.write_manifests()
    cluster.fail_over()
    assert is_mixed(cluster)
    with pytest.warns(UserWarning, match=MIXED):
        Job("job", results=f"file://{tmp_path}").outputs()


def test_the_note_lasts_from_the_first_new_reader_to_the_last_old_one(
    cluster: StoreCluster,
) -> None:
    cluster.end_stored("job.0.0", "job.1.0")
    recompute_input(cluster)
    retry_lost(cluster, "job.1.0")
    task = cluster.registry.task_of_instance(NAME, 1)
    cluster.report_from(task.agent_id, cluster.running_report(task))
    cluster.wait(100)
    assert is_mixed(cluster)
    cluster.end_stored("job.1.1")
    retry_lost(cluster, "job.0.0")
    cluster.end_stored("job.0.2")
    assert not is_mixed(cluster)


def test_a_repeated_order_does_not_give_new_input_to_an_old_task(cluster: StoreCluster) -> None:
    recompute_input(cluster)
    cluster.running[AgentId("a1")].clear()  # The first orders have never arrived.
    cluster.started.clear()
    cluster.fail_over()
    cluster.connect("a1", an_agent(cpus=4))
    assert [order.inputs[0].is_pending for order in cluster.started] == [True, True]
