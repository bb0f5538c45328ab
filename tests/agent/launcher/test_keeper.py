"""After a launcher was killed, the next one learns how its tasks have exited."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.launcher.cgroup_root import cgroup_root
from tests.harness.launcher.rig import Rig, await_that, is_alive, kept_rig
from trimast.agent.launcher.fork import NOT_STARTED
from trimast.agent.launcher.orphans import ORPHANS
from trimast.agent.launcher.proc_stat import PARENT, stat_of

PRIVATE_KIB_MAX = 6 * 1024
UNTIL_GO = "until test -e go; do sleep 0.01; done; "


@pytest.fixture(params=[False, True], ids=["without_cgroups", "with_cgroups"])
def kept(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Rig]:
    yield from kept_rig(tmp_path, cgroup_root(tmp_path) if request.param else "")


@pytest.mark.parametrize(
    ("line", "exit_code", "by_signal"),
    [("exit 0", 0, None), ("exit 7", 7, None), ("kill -9 $$", None, 9)],
)
def test_the_next_launcher_reports_how_a_task_has_exited(
    kept: Rig, line: str, exit_code: int | None, by_signal: int | None
) -> None:
    kept.start("t", UNTIL_GO + line)
    running = kept.next()
    kept.kill_launcher()
    kept.begin()
    assert kept.watch("t") == running
    (kept.boxes / "go").touch()
    ended = kept.next()
    assert (ended["phase"], ended["exit_code"], ended["signal"]) == ("ended", exit_code, by_signal)
    kept.say(type="ListTasks")
    await_that(lambda: list((kept.directory / ORPHANS).iterdir()) == [])


def test_the_exit_of_a_task_without_a_launcher_is_reported(kept: Rig) -> None:
    kept.start("t", UNTIL_GO + "exit 7")
    pid = kept.next()["pid"]
    kept.kill_launcher()
    (kept.boxes / "go").touch()
    await_that(lambda: stat_of(pid) is None)
    kept.begin()
    ended = kept.watch("t")
    assert (ended["phase"], ended["exit_code"]) == ("ended", 7)
    # The end of the task is in the journal now.
    kept.kill_launcher()
    kept.begin()
    assert kept.watch("t") == ended


def test_a_process_that_has_not_become_its_task_has_no_exit_code(kept: Rig) -> None:
    kept.start("t", f"{UNTIL_GO}kill -{int(NOT_STARTED)} $$")
    pid = kept.next()["pid"]
    kept.kill_launcher()
    (kept.boxes / "go").touch()
    await_that(lambda: stat_of(pid) is None)
    kept.begin()
    report = kept.watch("t")
    assert (report["phase"], report["exit_code"]) == ("failed", None)
    assert "before the command could start" in report["reason"]


def test_without_a_keeper_the_exit_status_is_unknown(kept: Rig) -> None:
    kept.start("t", UNTIL_GO + "exit 7")
    kept.next()
    kept.process.kill()
    kept.process.communicate()
    kept.processes.pop()
    kept.kill_launcher()
    kept.begin()
    kept.watch("t")
    (kept.boxes / "go").touch()
    assert kept.next()["phase"] == "vanished"


def test_the_keeper_exits_with_the_last_task(kept: Rig) -> None:
    kept.start("t", UNTIL_GO)
    kept.next()
    former = kept.process
    kept.kill_launcher()
    kept.begin()
    assert former.poll() is None
    (kept.boxes / "go").touch()
    assert former.wait(10) == 0


def test_the_keeper_reaps_daemons_of_tasks(kept: Rig) -> None:
    kept.start("t", "(setsid sleep 0.01 & echo $! > daemon); " + UNTIL_GO)
    kept.next()
    path = kept.boxes / "daemon"
    await_that(lambda: path.exists() and path.read_text() != "")
    await_that(lambda: stat_of(int(path.read_text())) is None)
    assert not (kept.directory / ORPHANS).exists()
    (kept.boxes / "go").touch()


def test_a_second_keeper_exits_with_its_launcher(kept: Rig) -> None:
    assert kept.run() == 0
    second = kept.processes.pop()
    second.communicate(timeout=10)
    assert second.returncode == 0


def test_the_keeper_is_small_and_the_parent_of_the_launcher(kept: Rig) -> None:
    stat = stat_of(kept.launcher)
    assert stat is not None
    assert int(stat[PARENT]) == kept.process.pid
    rollup = Path(f"/proc/{kept.process.pid}/smaps_rollup").read_text().splitlines()
    private_kib = sum(int(line.split()[1]) for line in rollup if line.startswith("Private_"))
    assert private_kib < PRIVATE_KIB_MAX


IN_ANOTHER_TIME = ["unshare", "--time", "--boottime", "1000", "--fork", "--kill-child"]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a time namespace")
def test_a_task_is_recognised_in_another_time_namespace(kept: Rig) -> None:
    kept.start("t", UNTIL_GO)
    running = kept.next()
    kept.kill_launcher()
    kept.through = IN_ANOTHER_TIME
    kept.begin()
    found = kept.watch("t")
    assert (found["phase"], found["pid"]) == ("running", running["pid"])
    assert found["start_ticks"] == running["start_ticks"] + 1000 * os.sysconf("SC_CLK_TCK")
    kept.say(type="ListTasks")
    assert kept.next()["live"] == ["t"]
    assert is_alive(running["pid"])
    (kept.boxes / "go").touch()
    assert kept.next()["launch"] == "t"
