"""Tasks of different users do not see each other."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.launcher.exec_commands import begin, output
from tests.harness.launcher.reports import next_exit
from tests.harness.launcher.rig import Rig, await_that
from tests.harness.other_user import as_user

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can create namespaces")

ANN, BOB = 900_001, 900_002
LIST_COMMANDS = "cat /proc/[0-9]*/cmdline | tr '\\0' ' '"


def task_of(uid: int, **more: Any) -> dict[str, Any]:
    return {"user": [uid, uid, [uid]], "directory": "/", **more}


def said_by(rig: Rig, name: str) -> str:
    return (rig.boxes / f"{name}.stdout").read_text()


@pytest.fixture
def secret_of_ann() -> Iterator[str]:
    """Return a string that is on the command line of one of Ann's processes."""
    with subprocess.Popen(
        [*as_user(ANN), "sh", "-c", "echo; read line", "600.25"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as process:
        # Popen returns in the middle of execve, while /proc still shows an empty command line.
        assert process.stdout is not None
        process.stdout.readline()
        yield "600.25"


def test_tasks_see_no_processes_of_other_users(shared_rig: Rig, secret_of_ann: str) -> None:
    for name, uid in (("a", ANN), ("b", BOB)):
        shared_rig.start(name, LIST_COMMANDS, **task_of(uid))
        assert next_exit(shared_rig)["exit_code"] == 0
    assert secret_of_ann in said_by(shared_rig, "a")
    assert secret_of_ann not in said_by(shared_rig, "b")
    assert "/proc/" in said_by(shared_rig, "b"), "it still sees its own"


def test_the_processes_of_a_task_are_visible_to_commands_in_it(
    shared_rig: Rig, secret_of_ann: str
) -> None:
    shared_rig.start("t", "echo started; sleep 600.5; exit", **task_of(BOB))
    assert shared_rig.next()["phase"] == "running"
    await_that(lambda: said_by(shared_rig, "t") == "started\n")
    seen = output(shared_rig, LIST_COMMANDS, directory="/")
    assert "600.5" in seen
    assert secret_of_ann not in seen


def test_a_command_is_given_its_pipes_but_no_other_file(shared_rig: Rig, tmp_path: Path) -> None:
    shared_rig.start("t", "echo started; sleep 600; exit", **task_of(BOB))
    assert shared_rig.next()["phase"] == "running"
    await_that(lambda: said_by(shared_rig, "t") == "started\n")
    reading, writing = os.pipe()
    with (tmp_path / "file").open("w") as file, open(reading), open(writing, "w"):
        files = [file.fileno(), writing, file.fileno()]
        assert begin(shared_rig, "true", directory="/", files=files)["phase"] == "running"
        assert shared_rig.next()["phase"] == "ended"
        assert [os.fstat(stream).st_uid for stream in files] == [0, BOB, 0]


def test_the_machine_itself_shows_all_processes(shared_rig: Rig, secret_of_ann: str) -> None:
    shared_rig.start("t", "true", **task_of(BOB))
    assert next_exit(shared_rig)["exit_code"] == 0
    seen = subprocess.check_output([*as_user(BOB), "sh", "-c", LIST_COMMANDS], text=True)
    assert secret_of_ann in seen


def test_a_task_with_a_tmp_of_its_own_leaves_nothing_in_that_of_the_machine(
    shared_rig: Rig, tmp_path: Path
) -> None:
    own = tmp_path / "own"
    own.mkdir()
    os.chown(own, ANN, ANN)
    outputs = {"stdout": "/dev/null", "stderr": "/dev/null"}  # Those of the rig are below /tmp.
    line = "ls /tmp > /var/tmp/seen-by-ann"
    shared_rig.start("t", line, **task_of(ANN, own_tmp=str(own)), **outputs)
    assert next_exit(shared_rig)["exit_code"] == 0
    assert (own / "seen-by-ann").read_text() == "seen-by-ann\n"
    assert not Path("/tmp/seen-by-ann").exists()


def test_a_program_that_only_the_machine_has_in_its_tmp_is_explained(
    shared_rig: Rig, tmp_path: Path
) -> None:
    (own := tmp_path / "own").mkdir()
    outputs = {"stdout": "/dev/null", "stderr": "/dev/null"}
    program = {"program": "/tmp/venv/bin/python", "arguments": ("python",)}
    shared_rig.start("t", "", **{**task_of(ANN, own_tmp=str(own)), **outputs, **program})
    assert "the task has a /tmp of its own" in next_exit(shared_rig)["reason"]


def test_a_link_cannot_make_another_directory_the_tmp_of_a_task(
    shared_rig: Rig, tmp_path: Path
) -> None:
    (tmp_path / "own").symlink_to("/root")
    shared_rig.start("t", "true", **task_of(ANN, own_tmp=str(tmp_path / "own")))
    assert "Not a directory" in next_exit(shared_rig)["reason"]


def test_tasks_share_no_session_keyring(shared_rig: Rig) -> None:
    """Keys in it can be read by all who have inherited it."""
    seen = set[str]()
    # /proc/keys also lists the keyrings of other processes of a uid, even after they have exited.
    unused_uid = 10_000_000 + 2 * os.getpid()
    for name, uid in (("a", unused_uid), ("b", unused_uid + 1)):
        shared_rig.start(name, "grep ' _ses' /proc/keys", **task_of(uid))
        if next_exit(shared_rig)["exit_code"] != 0:
            pytest.skip("this machine has no keyrings")
        lines = said_by(shared_rig, name).splitlines()
        assert {line.split()[5] for line in lines} == {str(uid)}
        seen.update(line.split()[0] for line in lines)
    assert len(seen) == 2
