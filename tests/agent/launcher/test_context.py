"""A task starts with the context of its order, and with nothing of the launcher."""

import os
import signal
from glob import glob
from pathlib import Path

from tests.harness.launcher.reports import next_exit, report
from tests.harness.launcher.rig import (
    BOUNDS,
    Plain,
    Rig,
    await_that,
    groups_of,
    is_alive,
    isolation_of,
    launch_id,
)
from trimast.agent.launcher.cgroups.interface import CGROUP_1, PROCESS
from trimast.agent.launcher.journal import Journal, LaunchStarted
from trimast.agent.launcher.proc_stat import boot_id

SAY_ALL = "grep -E '^(NoNew|Cap|Uid)' /proc/self/status; cat /proc/self/oom_score_adj; pwd"
IS_ROOT = os.geteuid() == 0
LIMITED = {"rss_bytes": 1 << 28, "oom_score_adj": 500}
OF_A_USER: Plain = {
    **LIMITED,
    "user": [1234, 2345, [2345, 3456]],
    "restrictions": {"capabilities": [], "no_new_privs": True, "namespaces": ["ipc"]},
    "own_shm": True,
    "own_tmp": "/tmp",
    "passwd": "/etc/group",
    "read_only": ["/usr/share"],
    "cwd": "/usr",
}


def test_a_task_has_the_user_and_the_limits_of_its_order(shared_held: Rig) -> None:
    shared_held.start("t", SAY_ALL, **(OF_A_USER if IS_ROOT else LIMITED))
    assert next_exit(shared_held)["exit_code"] == 0
    said = (shared_held.boxes / "t.stdout").read_text().splitlines()
    assert "500" in said
    if IS_ROOT:
        expected = {"Uid:\t1234\t1234\t1234\t1234", f"CapBnd:\t{0:016x}", "NoNewPrivs:\t1", "/usr"}
        assert expected <= set(said)


def test_a_large_environment_arrives(shared_held: Rig) -> None:
    for name, size in (("t", 50_000), ("u", 70_000)):
        shared_held.start(name, "echo ${#A} ${#B}", environment=dict.fromkeys("AB", "x" * size))
        assert next_exit(shared_held)["exit_code"] == 0
        assert (shared_held.boxes / f"{name}.stdout").read_text() == f"{size} {size}\n"


def test_a_signal_reaches_a_task_that_has_only_just_been_created(shared_held: Rig) -> None:
    shared_held.start("t", "exec sleep 600")
    live: list[str] = []
    while "t" not in live:
        shared_held.say(type="ListTasks")
        live = next(each["live"] for each in iter(shared_held.next, None) if "live" in each)
    shared_held.say(type="SignalTask", launch="t", number=int(signal.SIGTERM), mark="")
    assert report(shared_held, "t")["signal"] == signal.SIGTERM


def test_a_program_that_cannot_run_is_not_reported_as_missing(shared_held: Rig) -> None:
    (shared_held.boxes / "say").touch()
    shared_held.start(
        "t", "", program="say", environment={"PATH": f"/none:{shared_held.boxes}:/bin"}
    )
    assert "Permission denied" in shared_held.next()["reason"]


def test_a_failed_start_is_reported_and_leaves_nothing(shared_held: Rig) -> None:
    shared_held.start("t", "", program="no-such-program", environment={"PATH": "/usr/bin:/bin"})
    failed = shared_held.next()
    assert (failed["phase"], failed["launch"]) == ("failed", "t")
    assert "No such file or directory: 'no-such-program'" in failed["reason"]
    shared_held.start("u", "true", stdout=str(shared_held.boxes / "missing" / "stdout"))
    assert "missing/stdout" in shared_held.next()["reason"]
    shared_held.start("v", "true", directory=str(shared_held.boxes / "nowhere"))
    assert "nowhere" in shared_held.next()["reason"]
    shared_held.start("w", "true")
    assert next_exit(shared_held)["exit_code"] == 0
    await_that(lambda: groups_of(shared_held) == [])


def test_the_program_is_searched_in_the_tasks_path(shared_held: Rig) -> None:
    (shared_held.boxes / "bin").mkdir()
    program = shared_held.boxes / "bin" / "say"
    program.write_text("#!/bin/sh\necho found\n")
    program.chmod(0o755)
    path = f"/nowhere:{shared_held.boxes}/t.stdout:{program.parent}:/bin"
    shared_held.start("t", "", program="say", arguments=["type"], environment={"PATH": path})
    assert next_exit(shared_held)["exit_code"] == 0
    assert (shared_held.boxes / "t.stdout").read_text() == "found\n"


def test_each_task_has_its_own_limits_and_the_launcher_none(held: Rig) -> None:
    kind = isolation_of(held)
    orders = [
        held.order(f"t{shares}", "exec sleep 60", bounds={**BOUNDS, "cpu_shares": shares})
        for shares in (64, 128, 256)
    ]
    held.say_all(orders)
    for _ in orders:
        assert held.next()["phase"] == "running"
    found = {
        Path(path).parent.name: Path(path).read_text().strip()
        for path in glob(f"/sys/fs/cgroup/**/{held.root}/*/cpu.shares", recursive=True)
    }
    if kind == CGROUP_1:
        groups = {"g-t64": "64", "g-t128": "128", "g-t256": "256"}
        assert found == {**groups, "launcher": "1024"}
    held.say(type="Shutdown")
    assert held.process.wait(10) == 0


def test_a_task_that_a_launcher_of_1_2_was_about_to_start_is_killed(held: Rig) -> None:
    kind = isolation_of(held)
    held.start("t", "exec sleep 60")
    pid = held.next()["pid"]
    held.kill()
    (held.directory / "journal").unlink()
    journal = Journal(str(held.directory))
    journal.append(
        [LaunchStarted(launch_id(name), 0, 0, boot_id(), "", f"g-{name}", "1-1") for name in "tu"]
    )
    journal.close()
    held.run()
    held.connect()
    for name in ("t", "u"):
        news = held.watch(name)
        assert (news["phase"], news["reason"], news["pid"]) == ("vanished", "launcher_died", 0)
    assert is_alive(pid) == (kind == PROCESS)
    if is_alive(pid):
        os.kill(pid, 9)
    assert groups_of(held) == []


def test_a_task_inherits_no_open_files(shared_held: Rig) -> None:
    shared_held.start("t", "", program="/bin/ls", arguments=["ls", "/proc/self/fd"])
    assert next_exit(shared_held)["exit_code"] == 0
    assert (shared_held.boxes / "t.stdout").read_text().split() == ["0", "1", "2", "3"]
