"""Readers and dependent jobs get exactly the deciding attempts from a result store."""

import shutil
import threading
from pathlib import Path

import pytest
from msgspec.structs import replace

from agent.results.inputs import download_input
from agent.results.transfer import Transfer
from agent.sandbox.fetcher.sandbox_tree import SandboxTree
from agent.sandbox.fetcher.settings import FetchFailed
from agent.sandbox.fetcher.transfer import StopFlag
from master.registry.jobs.dependencies import locate_input, validate_inputs
from tests.trimast.jobs.served_cluster import ServedCluster
from tests.trimast.jobs.test_outputs import A1, A2, JOB, NAME, run
from trimast.jobs import ResultsMissing
from trimast.model.ids import TaskId
from trimast.model.jobs.parser import job_from_fields
from trimast.model.status_update import RunSummary, Upload
from trimast.model.task_lifecycle import TaskState


def finish(served: ServedCluster, task_id: str, state: TaskState = TaskState.FINISHED) -> None:
    """Let a task write its id, upload it, and end. Its sandbox is then deleted."""
    agent_id = served.agent_of(task_id)
    sandbox = served.write(task_id, stdout=f"{task_id}\n", a=task_id, scratch="x")
    [plan] = [each.results for each in served.core.started if each.task.task_id == task_id]
    assert plan is not None
    Transfer(plan, sandbox, (), threading.Lock()).run()
    report = served.core.ended(TaskId(task_id), state, agent_id)
    served.core.report_from(agent_id, replace(report, summary=RunSummary(upload=Upload.STORED)))
    served.core.wait(30)
    served.collect_garbage(agent_id, sandbox)


@pytest.fixture
def stored(served: ServedCluster, tmp_path: Path) -> Path:
    """The directory of a job with two instances, of which the second needed two attempts."""
    (tmp_path / "store").mkdir()
    served.core.submit(count=2, retries=1, outputs=["a"], results=f"file://{tmp_path}/store")
    finish(served, "job.0.0")
    finish(served, "job.1.0", TaskState.FAILED)
    served.core.wait(2_000)
    finish(served, "job.1.1")
    return Path(served.client.states(["job"])[0]["results"].removeprefix("file://"))


@pytest.mark.parametrize("are_agents_lost", [False, True])
def test_all_readers_use_the_store(
    served: ServedCluster, stored: Path, tmp_path: Path, are_agents_lost: bool
) -> None:
    for agent_id in (A1, A2) if are_agents_lost else ():
        served.lose(agent_id)
    assert JOB.files("a") == {0: b"job.0.0", 1: b"job.1.1"}
    for options in ((), ("-f",)):
        result = run("logs", "job", *options)
        assert (result.exit_code, result.stdout) == (0, "job.0.0\njob.1.1\n")
    assert run("fetch", "job", tmp_path / "to").exit_code == 0
    assert sorted(each.name for each in (tmp_path / "to/1").iterdir()) == ["a", "stderr", "stdout"]
    assert f"results in file://{stored}" in run("show", "job").stdout
    with pytest.raises(ResultsMissing, match="scratch is not among the job's outputs"):
        JOB.files("scratch")
    with pytest.raises(ResultsMissing, match=r"scr\* is not among the job's outputs"):
        JOB.fetch(tmp_path / "scratch", "scr*")


@pytest.mark.parametrize("path", ["1/1/a", "1/1.manifest.json"])
@pytest.mark.parametrize("contents", [None, "", "job.1.X", "job.1.1 and more"])
def test_a_missing_or_corrupt_object_is_a_lost_result(
    served: ServedCluster, stored: Path, tmp_path: Path, path: str, contents: str | None
) -> None:
    (stored / path).unlink()
    if contents is not None:
        (stored / path).write_text(contents)
    with pytest.raises(ResultsMissing, match=r"instance 1: in file://.*\n.*retry --lost"):
        JOB.fetch(tmp_path / "to")
    assert not (tmp_path / "to/1/a").exists()
    assert JOB.retry(lost=True)
    served.core.wait(100)
    assert served.core.all_running == ["job.1.2"]


def test_a_store_that_is_not_mounted_has_lost_nothing(stored: Path) -> None:
    shutil.rmtree(stored.parent.parent)
    assert "does not exist on this machine" in run("logs", "job").stderr
    assert "cannot tell" in run("retry", "job", "--lost").stderr


def test_a_dependent_job_gets_the_deciding_attempts_or_does_not_start(
    served: ServedCluster, stored: Path, tmp_path: Path
) -> None:
    name = served.core.submit(name="sum", input_from=["job"])
    [wanted] = served.core.started[-1].inputs
    tree = SandboxTree(tmp_path, None)
    download_input(wanted, tree, StopFlag(), 100)
    assert (tmp_path / "inputs/job/1/a").read_text() == "job.1.1"
    (stored / "0/0/a").unlink()
    with pytest.raises(FetchFailed, match=r"instance 0: .* a is missing; .* retry --lost job"):
        download_input(wanted, tree, StopFlag(), 100)
    tree.close()
    JOB.retry(lost=True)
    jobs = served.core.registry.jobs
    assert "not all" in locate_input(jobs, jobs.records[name], NAME).error
    info = jobs.records[name].info
    assert validate_inputs(jobs, info, "bob") == "job belongs to another user"
    assert "no result store" in str(validate_inputs(jobs, replace(info, input_from=(name,)), ""))


def test_the_default_store_applies_unless_a_job_opts_out() -> None:
    def store_of(**fields: object) -> tuple[str, bool]:
        job = job_from_fields({"command": "true", **fields}, "s3://default")
        return job.store, job.is_default_store

    assert store_of() == ("s3://default", True)
    assert store_of(results="gs://own/") == ("gs://own", False)
    assert store_of(results="none") == store_of(service=True) == ("", False)
