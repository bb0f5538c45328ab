"""A task gets the cgroup and the /dev/shm of the one before it, but nothing that this has left."""

import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.launcher.cgroup_root import cgroup_root, find_cgroup_files
from tests.harness.launcher.reports import output, report
from tests.harness.launcher.rig import (
    BOUNDS,
    OWN_NETWORK,
    Plain,
    Rig,
    await_that,
    groups_of,
    is_alive,
    isolation_of,
    launch_id,
)
from trimast.agent.launcher.cgroups.interface import CGROUP_1
from trimast.agent.launcher.journal_format import frame, read_frames
from trimast.agent.launcher.json_codec import encode
from trimast.agent.launcher.restrictions import USUAL_CAPABILITIES

UNTIL_GO = "until test -e $BOX/go; do sleep 0.01; done"
USUAL = {"capabilities": [*USUAL_CAPABILITIES]}
WHERE = "grep -o 'g-[a-z-]*$' /proc/self/cgroup | uniq"


@pytest.fixture
def line(tmp_path: Path, has_cgroups: bool) -> Iterator[Rig]:
    """A launcher with the first task of a line. Its slots never get old, even on a busy machine."""
    if not has_cgroups:
        pytest.skip("needs cgroups")
    rig = Rig(tmp_path, root=cgroup_root(tmp_path), module="tests.harness.launcher.lasting_slots")
    rig.connect()
    try:
        rig.start("first", UNTIL_GO)
        assert rig.next()["phase"] == "running"
        yield rig
    finally:
        rig.close()


def prefetch(rig: Rig, *commands: str, **more: Any) -> None:
    """The tasks are called a, b, c."""
    before = "first"
    for name, command in zip("abc", commands, strict=False):
        rig.start(
            name, command, predecessor=before, own_shm=True, **{"restrictions": USUAL, **more}
        )
        before = name


def go(rig: Rig, until: str, phase: str = "ended") -> Plain:
    rig.say(type="ListTasks")
    while rig.next()["type"] != "TaskList":  # Now the launcher has all orders.
        pass
    (rig.boxes / "go").touch()
    return report(rig, until, phase)


@pytest.mark.parametrize("more", [{}, OWN_NETWORK], ids=["plain", "own network"])
def test_prefetched_tasks_share_a_cgroup(line: Rig, more: Plain) -> None:
    prefetch(line, WHERE, WHERE, WHERE, restrictions=USUAL | more)
    go(line, until="c")
    assert [output(line, name) for name in "abc"] == ["g-a"] * 3


def test_the_next_job_of_a_user_gets_the_cgroup_with_its_own_limits(line: Rig) -> None:
    line.start("job-a", "true", bounds=BOUNDS | {"cpu_quota_us": 50_000})
    report(line, "job-a")
    line.start("job-other", WHERE, user=[1, 1, []], directory="/")
    report(line, "job-other")
    large = f"{sys.executable} -S -c 'x = bytearray(64 << 20)'; grep -c g-job-a /proc/self/cgroup"
    line.start("job-b", large, bounds=BOUNDS | {"mem_bytes": 128 << 20, "pids_max": 50})
    assert report(line, "job-b")["exit_code"] == 0
    assert output(line, "job-other") == "g-job-other"
    [pids] = find_cgroup_files(f"{line.root}/g-job-a/pids.max")
    quota_name = "cpu.cfs_quota_us" if isolation_of(line) == CGROUP_1 else "cpu.max"
    [quota] = find_cgroup_files(f"{line.root}/g-job-a/{quota_name}")
    assert pids.read_text() == "50\n"
    assert quota.read_text().split()[0] in ("-1", "max")


def test_a_cgroup_that_no_task_reuses_is_removed(held: Rig) -> None:
    held.start("job-a", "true")
    report(held, "job-a")
    await_that(lambda: groups_of(held) == [])


def test_the_next_task_has_all_limits(line: Rig) -> None:
    prefetch(line, "true", "exec sleep 60", bounds=BOUNDS | {"cpu_quota_us": 50_000})
    go(line, until="b", phase="running")
    expected = {"cpu.shares": "102", "cpu.cfs_quota_us": "50000"}
    if isolation_of(line) != CGROUP_1:
        expected = {"cpu.weight": "4", "cpu.max": "50000 100000"}
    for name, value in (expected | {"pids.max": "100"}).items():
        [file] = find_cgroup_files(f"{line.root}/g-a/{name}")
        assert file.read_text().strip() == value


def test_processes_that_a_task_has_left_are_killed_before_the_next_one_starts(line: Rig) -> None:
    prefetch(line, "setsid sleep 60 & echo $!", WHERE)
    go(line, until="b")
    assert not is_alive(int(output(line, "a")))
    assert output(line, "b") == "g-b"


def test_memory_that_a_task_has_left_does_not_count_for_the_next_one(line: Rig) -> None:
    prefetch(line, "head -c 8M /dev/zero > $BOX/large", WHERE)
    go(line, until="b")
    assert output(line, "b") == "g-b"


def test_a_failure_is_not_blamed_on_memory_that_an_earlier_task_has_lacked(line: Rig) -> None:
    prefetch(line, f"{sys.executable} -S -c 'x = bytearray(100 << 20)'; true", "exit 1")
    if go(line, until="a")["exit_code"] == 0:  # With v2, the kernel kills all of the task.
        assert report(line, "b")["memory"] == []


def test_a_cgroup_is_not_passed_on_by_a_task_that_has_survived_a_kill_for_memory(line: Rig) -> None:
    score = "/proc/self/oom_score_adj"
    too_much = f"echo 0 > {score}; exec {sys.executable} -S -c 'x = bytearray(100 << 20)'"
    prefetch(line, f"echo -1000 > {score}; ({too_much}); true", "exit 1", restrictions={})
    if go(line, until="a")["exit_code"] == 0:  # Not every root may protect a process.
        assert report(line, "b")["memory"] == []


@pytest.mark.parametrize(
    "more",
    [
        {"bounds": BOUNDS | {"survives_oom": True}},
        {"restrictions": {}},
        {"user": [1, 1, []]},
        {"is_proxy": True},
    ],
)
def test_a_task_with_other_rights_gets_a_new_cgroup(line: Rig, more: Plain) -> None:
    prefetch(line, "true")
    line.start("b", WHERE, predecessor="a", **{"restrictions": USUAL, "directory": "/", **more})
    go(line, until="b")
    assert output(line, "b") == "g-b"


@pytest.mark.parametrize(
    "order",
    [
        {"type": "ResizeTask", "bounds": BOUNDS | {"pids_max": 50}},
        {"type": "PauseTask", "paused": False},
        {"type": "SignalTask", "number": int(signal.SIGCONT), "mark": ""},
    ],
)
def test_a_cgroup_that_may_have_changed_is_not_passed_on(line: Rig, order: Plain) -> None:
    prefetch(line, "exec timeout 60 cat $BOX/pipe", WHERE)
    os.mkfifo(line.boxes / "pipe")
    go(line, until="a", phase="running")
    line.say(**order, launch="a")
    line.say(type="ListTasks")
    while line.next()["type"] != "TaskList":
        pass
    (line.boxes / "pipe").write_text("")
    report(line, "b")
    assert output(line, "b") == "g-b"


def test_an_old_cgroup_is_not_passed_on(line: Rig) -> None:
    line.kill()
    line.through = ["env", "AGE_MAX_S=0"]
    line.run()
    line.connect()
    line.start("second", UNTIL_GO)
    line.start("a", WHERE, predecessor="second")
    line.start("b", WHERE, predecessor="a")
    go(line, until="b")
    assert output(line, "b") == "g-b"


def test_no_task_passes_on_its_mounts(line: Rig) -> None:
    prefetch(line, "chmod 1770 /dev/shm", "stat -c %a /dev/shm")
    go(line, until="b")
    assert output(line, "b") == "1777"


def test_a_task_that_cannot_start_leaves_no_cgroup(line: Rig) -> None:
    prefetch(line, "true")
    line.start("b", "", predecessor="a", own_shm=True, restrictions=USUAL, program="/nothing")
    go(line, until="b", phase="failed")
    await_that(lambda: groups_of(line) == [])


@pytest.mark.parametrize("lost", ["nothing", "the end before it", "all"])
def test_the_next_launcher_finds_a_task_in_the_cgroup_of_another(line: Rig, lost: str) -> None:
    prefetch(line, "true", "setsid sleep 60 & echo $!; wait")
    running = go(line, until="b", phase="running")
    await_that(lambda: bool(output(line, "b")))
    line.kill()
    journal = line.directory / "journal"
    kept, _ = read_frames(b"" if lost == "all" else journal.read_bytes())
    if lost == "the end before it":
        kept = [each for each in kept if b'"LaunchEnded",' + encode(launch_id("a")) not in each]
    journal.write_bytes(b"".join(map(frame, kept)))
    line.run()
    line.connect()
    place = {name: running[name] for name in ("pid", "start_ticks", "boot_id")}
    line.say(type="WatchTask", launch="b", directory=str(line.boxes), cgroup="g-b", **place)
    line.say(type="ListTasks")
    assert next(n for n in iter(line.next, None) if n["type"] == "TaskList")["live"] == ["b"]
    assert line.watch("b")["phase"] == "running"
    assert is_alive(running["pid"])
    line.say(type="SignalTask", launch="b", number=int(signal.SIGKILL), mark="")
    await_that(lambda: not is_alive(int(output(line, "b"))))


def test_the_totals_of_a_task_exclude_its_predecessor_in_the_same_cgroup(line: Rig) -> None:
    work = "import time\nx = b'x' * (40 << 20)\nwhile time.process_time() < 0.1: pass"
    bounds = BOUNDS | {"mem_bytes": 128 << 20}
    prefetch(line, f'{sys.executable} -S -c "{work}"; true', WHERE, bounds=bounds)
    run_ms, peak_bytes, cpu_ms, _ = go(line, until="a")["totals"]
    assert (run_ms >= 90, peak_bytes >= 40 << 20, cpu_ms >= 100) == (True, True, True)
    _, successor_peak_bytes, successor_cpu_ms, _ = report(line, "b")["totals"]
    assert successor_peak_bytes < 8 << 20
    assert successor_cpu_ms < cpu_ms
