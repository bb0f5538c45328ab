"""The owner of a task and its files is that of the launch, whatever its name is."""

from pathlib import Path

import pytest
from aiohttp.test_utils import make_mocked_request
from aiohttp.web import UrlMappingMatchInfo

from tests.harness.agent.one_agent import AGENT, task_info
from tests.harness.agent.packs import create_reader
from trimast.agent.auth import owners
from trimast.agent.auth.owners import OrderedLaunches, RequestOwners
from trimast.agent.packs.files import PathLookup
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.agent_link import RunTask
from trimast.model.ids import FrameworkId, TaskId, TaskKey
from trimast.net.server.http_guard import Owner

DECOY = "/frameworks/jobs/executors/web.0.1/runs/3"
WEB = {"framework_id": "jobs", "task_id": "web.0.1"}
OUTPUT = {**WEB, "file": "files"}


def run(key: TaskKey, fence: int, owner: str) -> RunTask:
    return RunTask(key.framework_id, task_info(key), fence, "", owner=owner)


def launched(directory: Path) -> Sandboxes:
    """bob has launched a task, alice one with the same name, and later bob again."""
    ordered = OrderedLaunches()
    boxes = Sandboxes(directory, owner_of=ordered.owner_of)
    web = TaskKey(FrameworkId("jobs"), TaskId("web.0.1"))
    other = TaskKey(FrameworkId("f1"), TaskId("t1"))
    for key, fence, owner in ((web, 3, "bob"), (web, 5, "alice"), (other, 6, "carl")):
        ordered.record([run(key, fence, owner)])
        boxes.create(AGENT, key, fence)
    boxes.create(AGENT, TaskKey(FrameworkId("f1"), TaskId("nobody's")), 7)
    return boxes


def find_owner(boxes: Sandboxes, path: str, names: dict[str, str]) -> Owner | None:
    match_info = UrlMappingMatchInfo(names, None)  # type: ignore[arg-type]
    request = make_mocked_request("GET", path, match_info=match_info)
    return RequestOwners(PathLookup(create_reader(boxes), Path("/w"))).owner_of_request(request)


@pytest.mark.parametrize(
    ("path", "names", "owner"),
    [
        ("/sandbox/jobs/web.0.1/files", OUTPUT, "alice"),
        ("/sandbox/jobs/web.0.1/files?fence=3", OUTPUT, "bob"),
        ("/sandbox/jobs/web.0.1/files?fence=0", OUTPUT, "alice"),
        ("/sandbox/jobs/web.0.1/files?fence=9", OUTPUT, ""),
        ("/sandbox/jobs/web.0.1", WEB, None),
        ("/exec/jobs/web.0.1?fence=3", WEB, "alice"),
        ("/attach/jobs/web.0.1?fence=3", WEB, "alice"),
        ("/exec/f1/nobody's", {"framework_id": "f1", "task_id": "nobody's"}, ""),
        ("/exec/jobs/x", {"framework_id": "jobs", "task_id": "x"}, ""),
        ("/jobs/files/files", {"name": "files"}, None),
        ("/files/read?path=/frameworks/jobs/executors/web.0.1/latest/x", {}, "alice"),
        ("/files/read?path=/frameworks/jobs/executors/web.0.1/latest/x&fence=3", {}, "bob"),
        (f"/files/read?path=/w/slaves/{AGENT}{DECOY}", {}, "bob"),
        (f"/files/read?path=/w/slaves/{AGENT}{DECOY}&fence=5", {}, "bob"),
        (f"/slave(1)/files/read?path=/frameworks/./f1/executors//t1/latest{DECOY}", {}, "carl"),
        ("/files/read?path=/etc/passwd", {}, ""),
        ("/state", {}, None),
    ],
)
def test_the_owner_is_that_of_the_launch(
    tmp_path: Path, path: str, names: dict[str, str], owner: str | None
) -> None:
    found = find_owner(launched(tmp_path), path, names)
    assert (found and found.user) == owner


@pytest.mark.parametrize(
    ("path", "names", "is_missing"),
    [
        ("/sandbox/jobs/web.0.1/files", OUTPUT, False),
        ("/sandbox/jobs/web.0.1/files?fence=9", OUTPUT, True),
        ("/exec/jobs/x", {"framework_id": "jobs", "task_id": "x"}, True),
        ("/files/read?path=/frameworks/jobs/executors/web.0.1/latest/x", {}, False),
        ("/files/read?path=/frameworks/jobs/executors/new.0.0/latest/x", {}, True),
        ("/files/read?path=/etc/passwd", {}, False),
    ],
)
def test_a_task_without_a_sandbox_is_missing(
    tmp_path: Path, path: str, names: dict[str, str], is_missing: bool
) -> None:
    found = find_owner(launched(tmp_path), path, names)
    assert found is not None
    assert found.is_missing is is_missing


def test_a_sandbox_that_appears_during_the_check_still_counts_as_missing(tmp_path: Path) -> None:
    """Otherwise its own user would be refused, and `trimast run` would cancel the job."""

    class CreatedMeanwhile(Sandboxes):
        def find(self, key: TaskKey, fence: int | None = None) -> Path | None:
            found = super().find(key, fence)
            self.share(AGENT, key, 3)
            return found

    boxes = CreatedMeanwhile(tmp_path, owner_of=lambda *_: "ann")
    assert find_owner(boxes, "/stdin/jobs/web.0.1", WEB) == Owner("", is_missing=True)
    assert find_owner(boxes, "/stdin/jobs/web.0.1", WEB) == Owner("ann")


def test_owners_of_orders_are_kept_until_there_are_many(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(owners, "ORDERED_MAX", 2)
    ordered = OrderedLaunches()
    key = TaskKey(FrameworkId("f1"), TaskId("t1"))
    for fence in (1, 2, 3):
        ordered.record([run(key, fence, "bob")])
    assert [ordered.owner_of(key, fence) for fence in (1, 2, 3)] == ["", "bob", "bob"]


def test_jobs_that_one_command_starts_keep_their_own_owners() -> None:
    keys = {name: TaskKey(FrameworkId("jobs"), TaskId(f"{name}.0.0")) for name in ("alice", "bob")}
    ordered = OrderedLaunches()
    ordered.record([run(key, 4, name) for name, key in keys.items()])
    assert [ordered.owner_of(key, 4) for key in keys.values()] == ["alice", "bob"]


def test_an_executor_has_the_owner_of_its_tasks() -> None:
    ordered = OrderedLaunches()
    ordered.record([run(TaskKey(FrameworkId("f1"), TaskId("t1")), 4, "carl")])
    assert ordered.owner_of(TaskKey(FrameworkId("f1"), TaskId("executor")), 4) == "carl"
