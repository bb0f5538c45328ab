"""The files of a job's instances, as `trimast job logs` and `Job.files` read them."""

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from tests.harness.agent.sandbox_files import get_file
from trimast.agent.packs.reader import Run
from trimast.agent.sandbox.log_rotation import LogRotation
from trimast.agent.sandbox.output_files import WholeOutput
from trimast.agent.sandbox.sandboxes import Sandboxes, Stage
from trimast.auth.access_log import AccessLog
from trimast.auth.principal import Principal, unrestricted
from trimast.model.access import Grant, Handover, Level
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS, task_id_of


def sandbox(
    boxes: Sandboxes, number: int, attempt: int, job: str = "job", fence: int | None = None
) -> Path:
    task_id: TaskId = task_id_of(JobName(job), number, attempt)
    fence = number * 10 + attempt if fence is None else fence
    return boxes.create(AgentId("a1"), TaskKey(JOBS, task_id), fence)


def test_the_newest_attempt_of_each_instance_is_sent(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path)
    (sandbox(boxes, 0, 0) / "stdout").write_text("old\n")
    (sandbox(boxes, 0, 1) / "stdout").write_text("new\n")
    sandbox(boxes, 1, 0)
    (sandbox(boxes, 5, 0, job="job2") / "stdout").write_text("another job\n")
    head = b'{"number": 0, "attempt": 1, "fence": 1, "path": "stdout", "size": 4, "dropped": 0}\n'
    end = b'{"number": 0, "attempt": 1, "fence": 1, "error": ""}\n'
    empty = b'{"number": 1, "attempt": 0, "fence": 10, "error": ""}\n'
    assert get_file(boxes, "/jobs/job/files?pattern=stdout") == (200, head + b"new\n" + end + empty)
    assert get_file(boxes, "/jobs/job/files?pattern=stdout&list=1") == (200, head + end + empty)
    assert b"}\nold\n{" in get_file(boxes, "/jobs/job/files?numbers=0&attempt=0")[1]
    assert get_file(boxes, "/jobs/job/files?numbers=1&attempt=1") == (200, b"")
    assert get_file(boxes, "/jobs/none/files") == (200, b"")


def test_patterns_and_numbers_select_files(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path)
    for number in range(3):
        directory = sandbox(boxes, number, 0) / "d"
        directory.mkdir()
        (directory / "a.npy").write_bytes(b"x" * 2_000_000)
        (directory / "b.txt").touch()
    _, data = get_file(boxes, "/jobs/job/files?pattern=*.npy&numbers=0,2")
    assert data.count(b'"path": "d/a.npy"') == 2
    assert len(data) > 4_000_000
    assert get_file(boxes, "/jobs/job/files?numbers=0,x")[0] == 400


def test_temporary_files_are_sent_only_if_they_are_named(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path)
    directory = sandbox(boxes, 0, 0) / ".tmp"
    directory.mkdir()
    (directory / "a").touch()
    assert b"path" not in get_file(boxes, "/jobs/job/files?pattern=*")[1]
    assert b'"path": ".tmp/a"' in get_file(boxes, "/jobs/job/files?pattern=.tmp/*")[1]


def test_only_regular_files_are_read(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path)
    (tmp_path / "secret").write_text("password")
    (sandbox(boxes, 0, 0) / "stdout").symlink_to(tmp_path / "secret")
    os.mkfifo(sandbox(boxes, 1, 0) / "stdout")
    (sandbox(boxes, 2, 0) / "directory").symlink_to(tmp_path)
    for pattern in ("stdout", "*", "../../secret", "directory/secret", str(tmp_path / "secret")):
        assert b'"size"' not in get_file(boxes, f"/jobs/job/files?pattern={pattern}")[1]


def test_a_later_job_with_the_same_name_has_only_its_own_files(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path)
    (sandbox(boxes, 0, 7) / "stdout").write_text("old")
    (sandbox(boxes, 1, 0) / "stdout").write_text("new")
    assert b"}\nnew" in get_file(boxes, "/jobs/job/files?since=8")[1]
    assert b"old" not in get_file(boxes, "/jobs/job/files?since=8")[1]
    assert get_file(boxes, "/jobs/job/files?since=-1")[0] == 400


def list_fences(boxes: Sandboxes, user: str) -> list[int] | None:
    """Return the launches that a user gets, or None if the request is refused."""
    caller = Principal(IdentityKind.USER, user, Grant(Level.DEVELOPER))
    status, body = get_file(boxes, "/jobs/job/files?pattern=none", caller=caller)
    return None if status == 403 else [json.loads(line)["fence"] for line in body.splitlines()]


def test_a_client_gets_files_of_its_own_launches_only(tmp_path: Path) -> None:
    owners = {0: "ann", 1: "bob", 10: "bob"}
    boxes = Sandboxes(tmp_path, owner_of=lambda _, fence: owners[fence])
    for number, attempt in ((0, 0), (0, 1), (1, 0)):
        (sandbox(boxes, number, attempt) / "stdout").write_text("x")
    found = {}
    for name in ("ann", "bob", "eve"):
        found[name] = list_fences(boxes, name)
    assert found == {"ann": [0], "bob": [1, 10], "eve": None}


def test_an_open_download_gets_no_further_instance_after_a_handover(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    handovers: dict[str, Handover] = {}
    boxes = Sandboxes(tmp_path, owner_of=lambda *_: "ann", find_handover=handovers.get)
    for number in (1, 2):
        (sandbox(boxes, number, 0) / "stdout").write_text(f"output {number}\n")

    def hand_over(*_arguments, **_options):
        """Change the owner after the request has been admitted, and before its first byte."""
        handovers["job"] = Handover(JobName("job"), job_index=0, index=100, owner="bob")
        return True

    ann = Principal(IdentityKind.USER, "ann", Grant(Level.DEVELOPER))
    assert b"output 2" in get_file(boxes, "/jobs/job/files?pattern=stdout", caller=ann)[1]
    monkeypatch.setattr(Run, "can_serve", hand_over)
    status, body = get_file(boxes, "/jobs/job/files?pattern=stdout", caller=ann)
    assert status == 200
    end_marks = [json.loads(line) for line in body.splitlines()]
    assert [(mark["number"], bool(mark["error"])) for mark in end_marks] == [(1, True), (2, True)]


def test_a_client_keeps_its_files_when_another_has_reused_the_names_of_its_tasks(
    tmp_path: Path,
) -> None:
    owners = {1: "ann", 2: "bob"}
    boxes = Sandboxes(tmp_path, owner_of=lambda _, fence: owners[fence])
    for fence in owners:
        sandbox(boxes, 0, 0, fence=fence)
    assert list_fences(boxes, "ann") == [1]


def test_reading_files_of_others_and_refusals_are_in_the_access_log(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path / "boxes", owner_of=lambda *_: "ann")
    sandbox(boxes, 0, 0)
    log = AccessLog(tmp_path)
    levels = {"ann": Level.DEVELOPER, "bob": Level.DEVELOPER, "op": Level.OPERATOR}
    clients = [Principal(IdentityKind.USER, name, Grant(level)) for name, level in levels.items()]
    for client in (*clients, unrestricted("a user of this machine")):
        log.begin_call("10.0.0.7")
        get_file(boxes, "/jobs/job/files?pattern=stdout", caller=client)
    refused, read = map(json.loads, log.file.lines())
    assert (refused["by"], "refused" in refused) == ("bob", True)
    assert (read["by"], read["action"]) == ("op", "read stdout in the sandboxes of job job")


BYTES_MAX = 16 * 1024


@pytest.fixture(name="box")
def _box(tmp_path: Path) -> Iterator[int]:
    directory = os.open(tmp_path, os.O_RDONLY)
    yield directory
    os.close(directory)


@pytest.fixture(name="logs")
def _logs(tmp_path: Path) -> LogRotation:
    boxes = Sandboxes(tmp_path)
    return LogRotation(boxes, bytes_max=BYTES_MAX, files_max=2, registry=CollectorRegistry())


def write(sandbox: Path, logs: LogRotation, begin: int, count: int) -> None:
    with (sandbox / "stdout").open("ab") as out:
        out.write(b"".join(b"%07d\n" % number for number in range(begin, begin + count)))
    logs.rotate_all([sandbox])


def test_rotated_parts_are_read_too(tmp_path: Path, box: int, logs: LogRotation) -> None:
    for begin in range(0, 3000, 600):
        write(tmp_path, logs, begin, 600)
    output = WholeOutput(box, "stdout", logs.lock)
    assert (tmp_path / "stdout.rotated.1").exists()
    assert (output.kept_bytes, output.dropped_bytes) == (24_000, 0)
    contents = output.contents()
    write(tmp_path, logs, 3000, 1500)
    assert b"".join(contents) == b"".join(b"%07d\n" % number for number in range(3000))


def test_lost_parts_are_counted(tmp_path: Path, box: int, logs: LogRotation) -> None:
    """More was written at once than is kept."""
    write(tmp_path, logs, 0, 10_000)
    output = WholeOutput(box, "stdout", logs.lock)
    kept = b"".join(output.contents())
    assert len(kept) == output.kept_bytes >= 2 * BYTES_MAX
    assert len(kept) + output.dropped_bytes == 80_000
    assert kept.endswith(b"0009999\n")


@pytest.mark.parametrize(
    ("stage", "option", "is_served"),
    [
        (Stage.OPEN, "", True),
        (Stage.INTERRUPTED, "", False),
        (Stage.INTERRUPTED, "&partial=1", True),
    ],
)
def test_doubtful_output_is_not_served_as_a_result(
    tmp_path: Path, stage: Stage, option: str, is_served: bool
) -> None:
    boxes = Sandboxes(tmp_path)
    (sandbox(boxes, 0, 0, fence=7) / "stdout").write_text("perhaps only a part")
    boxes.list_all()[0].stage = stage
    query = f"files?pattern=stdout{option}"
    _, body = get_file(boxes, f"/jobs/job/{query}")
    assert bool(body) is is_served
    status, body = get_file(boxes, f"/sandbox/{JOBS}/job.0.0/{query}")
    assert (b"perhaps" in body) is is_served
    assert (status == 410) is not is_served
