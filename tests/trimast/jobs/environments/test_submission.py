"""Commands and engines submit their sources in a form that masters accept."""

import sys
from importlib.metadata import distribution
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.agent.job_tasks import a_job, order_for
from tests.harness.clients.python_projects import a_script, publish, write_files
from tests.harness.clients.served_cluster import ServedCluster
from trimast import jobs
from trimast.jobs.api import JobApi
from trimast.jobs.description import BadDescription
from trimast.jobs.environments import archives
from trimast.jobs.environments.workers import WorkerSetup, prepare_workers
from trimast.model.ids import TaskId
from trimast.model.jobs.choices import BUILD_FAILED, BUILD_LOG
from trimast.model.jobs.launch_rules import check_launch
from trimast.model.jobs.start_error import StartError
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState
from trimast.net.client.api_client import ApiClient


class AcceptingApi(ApiClient):
    """Validates jobs as a master does, and keeps the last one."""

    def __init__(self) -> None:
        super().__init__([], 1)
        self.job: dict[str, Any] = {}

    def upload_all(self, *_: Any, **__: Any) -> None:
        pass

    def write(self, method: str, path: str, body: Any = None, /, **_: Any) -> Any:
        order = order_for(a_job(**body))
        check_launch(order.task, order.options)
        self.job = body
        return {}


def prepare(client: JobApi, **fields: Any) -> WorkerSetup:
    return prepare_workers(client, fields, python=None, needs=["cloudpickle"])


@pytest.fixture
def main(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the test run as the project's script."""
    module = ModuleType("__main__")
    module.__file__ = str(project / "tools/train.py")
    monkeypatch.setitem(sys.modules, "__main__", module)


def test_a_script_runs_in_the_same_subdirectory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir("tools")
    api = AcceptingApi()
    JobApi(api).submit({"command": ["./train.py", "1"]})
    assert (api.job["command"], api.job["cwd"]) == (["python3", "train.py", "1"], "tools")
    assert api.job["environment"]["import_paths"] == ["src"]


def test_an_environment_does_not_move_a_shared_directory(project: Path) -> None:
    api = AcceptingApi()
    JobApi(api).submit({"command": "true", "cwd": ".", "python_version": "3.12"})
    assert (api.job["cwd"], api.job["environment"]["python"]) == (str(project), "3.12")


def test_exclude_needs_something_to_upload() -> None:
    with pytest.raises(BadDescription, match="needs --file or --project"):
        JobApi(AcceptingApi()).submit({"command": "true", "cwd": ".", "exclude": ["node1"]})


@pytest.mark.usefixtures("main")
def test_local_workers_need_nothing() -> None:
    client = JobApi(AcceptingApi(), is_local=True)
    fields = {"masters": "a:1", "project": "none", "requirements": ["none"]}
    setup = prepare(client, masters="a:1")
    assert setup.fields.pop("provenance")["program"] == "train.py"
    assert setup == WorkerSetup([sys.executable], fields, (), "")
    assert prepare(client, files=["inline.py"], requirements="none").fields["clean"]


@pytest.fixture
def few_packages(monkeypatch: pytest.MonkeyPatch) -> None:
    """Hide the tools of developers. The index of the tests lacks them, so all would be uploaded."""
    visible = [distribution("cloudpickle"), distribution("trimast")]
    monkeypatch.setattr("trimast.jobs.environments.installed.distributions", lambda **_: visible)


@pytest.mark.long
@pytest.mark.usefixtures("main", "few_packages")
def test_only_a_default_environment_yields_to_a_shared_interpreter() -> None:
    api = AcceptingApi()
    client = JobApi(api)
    setup = prepare(client)
    client.submit({**setup.fields, "command": [*setup.python, "-c", "pass"]})
    assert api.job["environment"]["shared_python"] == sys.executable
    assert api.job["uris"] == setup.fields["uris"]
    assert "tools" in setup.import_paths
    assert "shared_python" not in prepare(client, requirements="beta").fields["environment"]


@pytest.mark.long
@pytest.mark.usefixtures("main")
def test_only_a_conflict_stops_an_engine_that_has_asked_for_nothing(
    project: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    info = project.parent / "site/mkl-1.dist-info"
    write_files(info, {"METADATA": "Name: mkl\nVersion: 1\n", "INSTALLER": "conda"})
    monkeypatch.syspath_prepend(info.parent)
    client = JobApi(AcceptingApi())
    for _ in range(2):
        assert prepare(client).python == [sys.executable]
    assert caplog.text.count("installed by conda") == 1
    with pytest.raises(BadDescription, match="installed by conda"):
        prepare(client, requirements="current")
    write_files(project, {"tools/train.py": a_script("alpha", "beta>=2")})
    with pytest.raises(BadDescription, match="No solution found"):
        prepare(client)


@pytest.mark.usefixtures("main")
def test_a_prologue_provides_the_interpreter() -> None:
    client = JobApi(AcceptingApi())
    setup = prepare_workers(client, {}, python=None, needs=["cloudpickle"], has_prologue=True)
    assert setup.python == [sys.executable]


@pytest.mark.long
@pytest.mark.usefixtures("main", "few_packages")
def test_defaults_that_masters_refuse_do_not_stop_an_engine(
    caplog: pytest.LogCaptureFixture,
) -> None:
    class FullApi(AcceptingApi):
        def upload_all(self, *_: Any, **__: Any) -> None:
            raise jobs.InvalidRequest("it is too large")

    client = JobApi(FullApi())
    setup = prepare(client)
    assert (setup.python, setup.project) == ([sys.executable], "")
    assert caplog.text.count("it is too large") == 2
    for fields in ({"project": "."}, {"files": ["inline.py"]}, {"requirements": "current"}):
        with pytest.raises(jobs.InvalidRequest):
            prepare(client, **fields)


def test_a_service_keeps_its_versions(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archives, "LIFETIME_S", -1)
    api = AcceptingApi()
    service = {"command": ["tools/train.py"], "service": True}
    JobApi(api).submit(service)
    first = api.job
    publish(project.parent / "index", "beta", "1.5")
    archives._in_use.clear()
    JobApi(api).submit(service)
    assert api.job == first


def test_a_failed_job_shows_the_log_of_its_build_once(served: ServedCluster) -> None:
    served.core.submit(count=3)
    for number in range(3):
        task_id = TaskId(f"job.{number}.0")
        served.write(task_id, **{BUILD_LOG: "gcc is missing\n"})
        agent_id = served.agent_of(task_id)
        report = served.core.ended(task_id, TaskState.FAILED, agent_id)
        message = f"Cannot start the task: {BUILD_FAILED}: uv has failed"
        reason = StatusReason.CONTAINER_LAUNCH_FAILED
        report = replace(report, reason=reason, message=message, start_error=StartError.BUILD)
        served.core.report_from(agent_id, report)
    served.core.wait(30)
    with pytest.raises(jobs.JobFailed) as caught:
        jobs.Job("job").wait()
    assert str(caught.value).count("gcc is missing") == 1
