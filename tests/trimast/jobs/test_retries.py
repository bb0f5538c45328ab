"""A retry can send the present code, or change limits, and each result names its version."""

import io
import json
import os
import shutil
import subprocess
import sys
import tarfile
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from tests.harness.clients import served_cluster
from tests.harness.clients.served_cluster import ServedCluster
from tests.harness.clients.upload_sink import UploadSink
from trimast.auth.principal import Principal
from trimast.cli.job.commands import job as job_commands
from trimast.cli.job.scripts import prepare_job
from trimast.jobs import Job
from trimast.jobs.api import JobApi
from trimast.jobs.environments.wheels import write_wheel
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.model.task_lifecycle import TaskState
from trimast.net.client.api_client import ApiClient

JOB = Job("job")
SCRIPT = "#!/bin/sh\n#SBATCH --mem=100M -t 10 --signal=USR1@60 --array=0-1\necho old {} ${rate}\n"


@pytest.fixture(name="sink", autouse=True)
def _sink(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> UploadSink:
    """Work in a subdirectory of a project, and keep the uploads in memory."""
    sink = UploadSink()
    monkeypatch.setattr(ApiClient, "upload_all", sink.upload_all)
    monkeypatch.setattr(served_cluster, "hold_no_file", nullcontext)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "project/exp").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "project/exp")
    Path("train.py").write_text("old")
    commit_all(tmp_path / "project")
    return sink


def commit_all(directory: Path) -> None:
    git = ["git", "-c", "user.name=Ann", "-c", "user.email=ann@example.com"]
    for arguments in (["init", "-q"], ["add", "."], ["commit", "-qm", directory.name]):
        subprocess.run([*git, *arguments], cwd=directory, check=True)


def run(*arguments: str, exit_code: int = 0) -> str:
    result = CliRunner().invoke(job_commands, arguments, catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.output


def fail_second(served: ServedCluster, *, is_local: bool = False, **fields: Any) -> None:
    """Submit two instances as the command line does, and let only the first one succeed."""
    fields = {"name": "job", "command": ["python3", "train.py"], "count": 2, **fields}
    job = prepare_job(fields, (), is_local=is_local, is_interactive=False).job.to_fields()
    JobApi(served.client.api, is_local=is_local).submit({**job, "retries": 0}, lambda _: None)
    served.core.wait(100)
    served.finish("job.0.0")
    served.finish("job.1.0", TaskState.FAILED)


def read_sent(served: ServedCluster, sink: UploadSink) -> dict[str, str]:
    """Return the files of the task that has started last."""
    served.core.wait(100)
    files = {}
    for uri in served.core.started[-1].task.command.uris:
        with tarfile.open(fileobj=io.BytesIO(sink.stored[uri.value])) as tar:
            for member in tar:
                if member.isfile() and (data := tar.extractfile(member)):
                    files[member.name] = data.read().decode()
    return files


def test_only_the_failed_instances_get_the_fix(served: ServedCluster, sink: UploadSink) -> None:
    Path("../../data").write_text("one")
    Path("notes").write_text("private")
    fail_second(served, files=["../../data"], exclude=["notes"])
    assert "trimast job retry job --update" in run("show", "job")
    Path("train.py").write_text("new")
    Path("../../data").write_text("two")
    assert "version 2\n  files: data, exp/train.py" in run("retry", "job", "--update")
    assert read_sent(served, sink) == {"data": "two", "exp/train.py": "new"}
    served.finish("job.1.1")
    assert JOB.outputs() == {0: b"job.0.0\n", 1: b"job.1.1\n"}
    assert [attempt.version for attempt in JOB.attempts] == [1, 1, 2]
    Path("train.py").write_text("newer")
    assert not JOB.retry(update=True)


def test_an_update_says_if_nothing_has_changed(served: ServedCluster) -> None:
    fail_second(served, uris=["https://ann:secret@example.com/a.csv"], env={"KEY": "secret"})
    assert "secret" not in served.client.definition("job")["provenance"]["recipe"]
    assert "version 1\n  nothing that is sent" in run("retry", "job", "--update")


def test_packages_are_resolved_again(served: ServedCluster, tmp_path: Path) -> None:
    def require(version: int) -> None:
        wheel = write_wheel(f"Metadata-Version: 2.1\nName: own-tool\nVersion: {version}\n", {})
        (tmp_path / wheel.filename).write_bytes(wheel.data)
        Path("../requirements.txt").write_text(f"{tmp_path / wheel.filename}\n")

    require(1)
    fail_second(served, python_version=f"{sys.version_info.major}.{sys.version_info.minor}")
    require(2)
    assert "packages: +own-tool==2, -own-tool==1" in run("retry", "job", "--update")
    served.core.wait(100)
    first, *_, last = served.core.started
    assert first.options.environment != last.options.environment


def test_it_needs_the_same_directory_of_the_project(served: ServedCluster, tmp_path: Path) -> None:
    fail_second(served)
    shutil.copytree(tmp_path / "project", tmp_path / "clone")
    shutil.copytree(".", tmp_path / "other/exp")
    commit_all(tmp_path / "other")
    for wrong in ("project", "clone", "other/exp"):
        os.chdir(tmp_path / wrong)
        assert f"cd {tmp_path}/project/exp" in run("retry", "job", "--update", exit_code=1)
    os.chdir(tmp_path / "clone/exp")
    assert "is being retried" in run("retry", "job", "--update")


def test_a_slurm_script_is_read_again(served: ServedCluster) -> None:
    Path("job.slurm").write_text(SCRIPT)
    fail_second(served, command=["job.slurm"], project="none")
    Path("job.slurm").write_text(SCRIPT.replace("0-1", "0-5"))
    assert "#SBATCH" in run("retry", "job", "--update", exit_code=1)
    fixed = SCRIPT.replace("old", "new")
    Path("job.slurm").write_text(fixed)
    assert "script: job.slurm" in run("retry", "job", "--update", "--mem=200M", "--time-limit=20m")
    served.core.wait(100)
    variables = dict(served.core.started[-1].task.command.environment)
    assert variables["TRIMAST_SLURM_SCRIPT"] == fixed
    assert variables["SLURM_MEM_PER_NODE"] == "200"
    assert variables["TRIMAST_SLURM_SIGNAL"] == "1140 USR1 task"


@pytest.mark.parametrize("fields", [{}, {"outputs": ["result.json"]}])
def test_code_that_runs_in_place_is_a_new_version(served: ServedCluster, fields: Any) -> None:
    fail_second(served, is_local=True, **fields)
    Path("train.py").write_text("new")
    assert JOB.retry(update=True)
    versions = served.client.versions("job")["versions"]
    assert [row["fields"]["provenance"]["is_dirty"] for row in versions] == [True, False]


def test_limits_change_without_the_code(served: ServedCluster, sink: UploadSink) -> None:
    fail_second(served)
    Path("train.py").write_text("new")
    assert "memory" in run("retry", "job", "--memory", "much", exit_code=1)
    with pytest.warns(Warning, match="mem"):
        JOB.retry(memory="999G")
    assert JOB.retry(memory=300, time_limit="1h")
    assert read_sent(served, sink) == {"exp/train.py": "old"}
    task = served.core.started[-1].task
    assert (task.resources.scalar_milli("mem"), task.max_completion_ms) == (300_000, 3_600_000)


def test_lost_results_get_the_new_version_too(served: ServedCluster) -> None:
    served.core.submit()
    agent_id = served.agent_of("job.0.0")
    served.collect_garbage(agent_id, served.finish("job.0.0"))
    assert JOB.retry(lost=True, update=True)
    served.core.wait(100)
    served.finish("job.0.1")
    assert JOB.attempts[-1].version == 2


@pytest.mark.parametrize(
    ("fields", "remedy"),
    [
        ({"calls": 2}, "call `map` again"),
        ({"provenance": {"program": "flow.py"}}, "submit a new job"),
        ({"at_most_once": True}, "at_most_once"),
    ],
)
def test_some_jobs_cannot_be_updated(served: ServedCluster, fields: Any, remedy: str) -> None:
    fail_second(served, **fields)
    Path("train.py").write_text("new")
    assert remedy in run("retry", "job", "--update", exit_code=1)
    assert (JOB.state, served.core.job("job").version) == ("failed", 1)


def test_an_operator_may_change_only_the_limits(served: ServedCluster) -> None:
    fail_second(served)
    served.core.registry.jobs.put(replace(served.core.job("job"), owner="ann"), 0)
    served.caller = Principal(IdentityKind.USER, "bob", Grant(Level.ADMIN))
    assert "only its owner ann" in run("retry", "ann/job", "--update", exit_code=1)
    run("retry", "ann/job", "--memory=300")


def test_the_recipe_of_another_user_stays_within_the_project(served: ServedCluster) -> None:
    Path("../../data").write_text("one")
    fail_second(served, files=["../../data"])
    served.caller = Principal(IdentityKind.USER, "bob", Grant(Level.ADMIN))
    assert "../../data, which is not in" in run("retry", "job", "--update", exit_code=1)


@pytest.mark.parametrize("files", [[], ["."]])
def test_the_checkpoint_of_a_trial_run_is_not_sent(
    served: ServedCluster, sink: UploadSink, files: list[str]
) -> None:
    Path("ckpt").mkdir()
    Path("ckpt/weights").write_text("trained with other parameters")
    fail_second(served, checkpoint="ckpt", files=files)
    assert read_sent(served, sink) == {"exp/train.py": "old"}
    Path("train.py").write_text("new")
    output = run("retry", "job", "--update")
    assert "ckpt (every instance would resume from it); to add: --file ckpt" in output
    assert "checkpoints: those of the old code are used" in output
    assert read_sent(served, sink) == {"exp/train.py": "new"}


@pytest.mark.parametrize("named", ["ckpt", "ckpt/model.py"])
def test_a_fix_that_a_checkpoint_would_replace_is_refused(
    served: ServedCluster, sink: UploadSink, named: str
) -> None:
    Path("ckpt").mkdir()
    Path("ckpt/model.py").write_text("old")
    fail_second(served, checkpoint="ckpt", files=[named])
    assert "exp/ckpt/model.py" in read_sent(served, sink)
    Path("ckpt/model.py").write_text("new")
    assert "would replace it" in run("retry", "job", "--update", exit_code=1)


@pytest.mark.parametrize("fields", [{"checkpoint": "ckpt"}, {"outputs": ["model"]}])
def test_a_local_job_finds_its_script_from_its_sandbox(served: ServedCluster, fields: Any) -> None:
    fail_second(served, is_local=True, **fields)
    assert JOB.retry(update=True)
    served.core.wait(100)
    assert served.core.started[-1].task.command.arguments[-1] == os.path.abspath("train.py")


def test_the_versions_are_listed_as_json(served: ServedCluster) -> None:
    fail_second(served)
    assert JOB.retry(memory=300)
    assert [row["version"] for row in json.loads(run("versions", "job", "--json"))] == [2, 1]


def test_parameters_are_not_substituted_in_an_updated_script(served: ServedCluster) -> None:
    Path("job.slurm").write_text("echo old $rate\n")
    fail_second(served, command=["job.slurm"], count=None, grid={"rate": ["1", "2"]})
    fixed = "echo ${rate} {rate} {{rate}} {}\n"
    Path("job.slurm").write_text(fixed)
    assert JOB.retry(update=True)
    served.core.wait(100)
    variables = dict(served.core.started[-1].task.command.environment)
    assert (variables["TRIMAST_SLURM_SCRIPT"], variables["rate"]) == (fixed, "2")


@pytest.mark.usefixtures("served")
@pytest.mark.parametrize("command", ["attempts", "results", "retry"])
def test_the_url_of_a_store_is_not_taken_for_an_attempt(command: str) -> None:
    assert "NAME is the name of a job" in run(command, "file:///store/ann/job.5.17", exit_code=2)
