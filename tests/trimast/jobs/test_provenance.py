"""A submission reports its commit, files, packages and Python, if the masters can keep them."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.harness.clients.upload_sink import UploadSink
from trimast.cli.job.provenance import describe_provenance
from trimast.jobs.api import JobApi
from trimast.jobs.environments.wheels import write_wheel
from trimast.jobs.environments.workers import prepare_workers
from trimast.jobs.provenance import PATHS_MAX
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.views.jobs.definition import define_job
from trimast.model.jobs.parser import job_from_fields
from trimast.net.errors import InvalidRequest

JOB = {"name": "job", "command": ["cat", "a.txt"], "project": ".", "requirements": "none"}


class Master(UploadSink):
    """Keeps the definition of the last job."""

    is_old = False

    def write(self, *request: Any, **_options: Any) -> Any:
        *_, body = request
        if self.is_old and "provenance" in body:
            raise InvalidRequest("unknown field 'provenance'; the fields are: command, args")
        self.fields = define_job(JobRecord(job_from_fields(body), 1, 1), may_read_output=True)
        return {}


def git(*arguments: str) -> str:
    command = ["git", "-c", "user.name=Ann", "-c", "user.email=ann@example.com", *arguments]
    return subprocess.check_output(command, text=True).strip()


def submit(**fields: Any) -> dict[str, Any]:
    master = Master()
    JobApi(master).submit({**JOB, **fields})
    return master.fields


@pytest.fixture(autouse=True)
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    Path("a.txt").write_text("one")
    git("init", "--quiet")
    git("add", ".")
    git("commit", "--quiet", "--message", "First")


@pytest.mark.parametrize("edited", ["a.txt", "untracked.txt"])
def test_a_job_names_its_commit_and_whether_the_tree_was_dirty(edited: str) -> None:
    commit = git("rev-parse", "--short=12", "HEAD")
    shown = dict(describe_provenance(submit()))
    assert shown == {"command": "cat a.txt", "commit": f"{commit} (clean)", "files": "1 (a.txt)"}
    Path(edited).write_text("changed")
    assert dict(describe_provenance(submit()))["commit"] == f"{commit} (dirty)"


def test_a_job_names_its_packages_and_its_python(tmp_path: Path) -> None:
    wheel = write_wheel("Metadata-Version: 2.1\nName: own-tool\nVersion: 1.5\n", {})
    path = tmp_path / wheel.filename
    path.write_bytes(wheel.data)
    python = f"{sys.version_info.major}.{sys.version_info.minor}"
    provenance = submit(requirements=[str(path)], python_version=python)["provenance"]
    assert (provenance["packages"], provenance["python"]) == (["own-tool==1.5"], python)


def test_git_is_optional(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nonexistent")
    provenance = submit()["provenance"]
    assert (provenance["commit"], provenance["is_dirty"]) == ("", None)


@pytest.mark.parametrize("directory", [".", "data"])
def test_many_files_are_summed_up(directory: str) -> None:
    Path(directory).mkdir(exist_ok=True)
    for number in range(300):
        Path(directory, f"row{number}\udce9").write_text("x")
    provenance = submit()["provenance"]
    files = provenance["files"]
    assert len(files) <= PATHS_MAX
    assert (provenance["file_count"], sum(files.values()), files["a.txt"]) == (301, 303, 3)


def test_the_workers_of_an_engine_name_the_packages_that_they_share() -> None:
    master = Master()
    cluster = JobApi(master, is_local=True)
    setup = prepare_workers(cluster, JOB, python=None, needs=["cloudpickle"])
    cluster.submit(setup.fields)
    provenance = master.fields["provenance"]
    assert (provenance["commit"], provenance["files"]) == (git("rev-parse", "HEAD"), {"a.txt": 3})
    assert f"pytest=={pytest.__version__}" in provenance["packages"]


def test_the_time_limit_is_shown() -> None:
    """The limit may come from a role or an operator, so its user does not know it otherwise."""
    assert dict(describe_provenance({"time_limit": "4h"})) == {"limit": "4h for each attempt"}
