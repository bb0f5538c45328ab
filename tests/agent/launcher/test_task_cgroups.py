"""Tasks of a real launcher terminate completely, and leave no cgroup behind.

Without cgroups, each test checks the behaviour of tasks without them.
"""

import os
import signal
import sys
import time
from glob import glob
from pathlib import Path

import pytest

from tests.harness.launcher.rig import (
    BOUNDS,
    Plain,
    Rig,
    await_that,
    groups_of,
    is_alive,
    isolation_of,
)
from trimast.agent.launcher.cgroups.interface import CGROUP_1, CGROUP_2, PROCESS


def pids_in(rig: Rig, name: str, count: int) -> list[int]:
    """The pids in the file, once there are as many."""
    path = rig.boxes / name
    await_that(lambda: path.exists() and len(path.read_text().split()) == count)
    return [int(pid) for pid in path.read_text().split()]


def next_exit(rig: Rig) -> Plain:
    """The next report about the end of a task."""
    while (news := rig.next())["phase"] == "running":
        pass
    return news


# Daemons leave their process group and session, but not their cgroup.
DAEMONS = "for i in 1 2 3; do setsid sh -c 'echo $$ >> pids; trap \"\" TERM; sleep 60; :' & done; "


def test_a_task_is_in_its_cgroup_before_it_runs(shared_held: Rig) -> None:
    kind = isolation_of(shared_held)
    shared_held.start("t", "cat /proc/self/cgroup")
    assert next_exit(shared_held)["exit_code"] == 0
    is_in = f"/{shared_held.root}/g-t" in (shared_held.boxes / "t.stdout").read_text()
    assert is_in == (kind != PROCESS)
    assert groups_of(shared_held) == []


def test_daemons_terminate_with_the_task_that_left_them(shared_held: Rig) -> None:
    kind = isolation_of(shared_held)
    shared_held.start("t", DAEMONS + "until test $(wc -l < pids) = 3; do sleep 0.01; done; exit 4")
    assert next_exit(shared_held)["exit_code"] == 4
    left = [pid for pid in pids_in(shared_held, "pids", 3) if is_alive(pid)]
    assert (left == []) == (kind != PROCESS)
    for pid in left:
        os.kill(pid, signal.SIGKILL)


def test_daemons_terminate_when_their_task_is_killed(shared_held: Rig) -> None:
    kind = isolation_of(shared_held)
    shared_held.start("t", DAEMONS + "wait")
    pids = pids_in(shared_held, "pids", 3)
    shared_held.say(type="SignalTask", launch="t", number=9, mark="by_order")
    news = next_exit(shared_held)
    assert (news["signal"], news["mark"]) == (9, "by_order")
    left = [pid for pid in pids if is_alive(pid)]
    assert (left == []) == (kind != PROCESS)
    for pid in left:
        os.kill(pid, signal.SIGKILL)


def test_a_fork_bomb_is_limited_and_can_be_killed(held: Rig) -> None:
    kind = isolation_of(held)
    if kind == PROCESS:
        return  # Without cgroups, the fork bomb would have no limit.
    bomb = "import os\nwhile True:\n try: os.fork()\n except OSError: pass\n"
    roomy = BOUNDS | {"mem_bytes": 512 << 20}
    python = {"program": sys.executable, "arguments": ["python", "-S", "-c", bomb]}
    held.start("t", "", bounds=roomy, **python)
    place = f"/sys/fs/cgroup/**/{held.root}/g-t/pids.current"
    await_that(lambda: glob(place, recursive=True) != [])
    [count] = glob(place, recursive=True)
    await_that(lambda: int(Path(count).read_text()) == BOUNDS["pids_max"])
    held.say(type="WatchTask", launch="t", pid=0, start_ticks=0, boot_id="", directory="")
    assert held.next()["phase"] == "running"
    held.say(type="SignalTask", launch="t", number=9, mark="by_order")
    assert next_exit(held)["signal"] == 9
    assert groups_of(held) == []


def test_a_task_that_exceeds_its_memory_is_killed_and_its_usage_reported(held: Rig) -> None:
    kind = isolation_of(held)
    hog = "x = bytearray(100 << 20)"
    held.start("t", "", program=sys.executable, arguments=["python", "-S", "-c", hog])
    news = next_exit(held)
    if kind == PROCESS:
        assert (news["exit_code"], news["memory"]) == (0, [])
        return
    assert news["signal"] == 9
    limit, usage, peak = news["memory"]
    assert limit == BOUNDS["mem_bytes"]
    assert usage <= peak <= limit
    held.kill()
    held.run()
    held.connect()
    assert held.watch("t") == news


def test_a_child_that_exceeds_the_memory_limit_is_reported(shared_held: Rig) -> None:
    kind = isolation_of(shared_held)
    shared_held.start("t", f"{sys.executable} -S -c 'x = bytearray(100 << 20)'; exit $?")
    news = next_exit(shared_held)
    # With v2, the kernel also kills the shell.
    expected = {PROCESS: (0, False), CGROUP_1: (137, True), CGROUP_2: (None, True)}
    assert (news["exit_code"], bool(news["memory"])) == expected[kind]


def test_a_task_can_be_killed_before_it_is_in_its_cgroup(held: Rig) -> None:
    """Both orders are sent together."""
    order = held.order("t", "touch ran; sleep 60")
    kill = {"type": "SignalTask", "launch": "t", "number": 9, "mark": "by_order"}
    end = {"type": "Shutdown"}
    os.kill(held.process.pid, signal.SIGSTOP)
    held.say_all([order, kill])
    os.kill(held.process.pid, signal.SIGCONT)
    held.say(**end)
    assert held.process.wait(10) == 0
    assert groups_of(held) == []


def test_a_stopped_task_can_be_killed(shared_held: Rig) -> None:
    kind = isolation_of(shared_held)
    shared_held.start("t", "sleep 60 & echo $! >> pids; kill -STOP $! $$")
    [child] = pids_in(shared_held, "pids", 1)
    shared_held.say(type="SignalTask", launch="t", number=9, mark="by_order")
    assert next_exit(shared_held)["signal"] == 9
    if kind == PROCESS:
        # The child got the same signal, but without a cgroup the launcher does not wait for it.
        await_that(lambda: not is_alive(child))
    assert not is_alive(child)
    assert groups_of(shared_held) == []


COUNTING = "echo $$ >> pids; while :; do echo x >> beats; sleep 0.01; done"


def beats(rig: Rig) -> int:
    path = rig.boxes / "beats"
    return path.stat().st_size if path.exists() else 0


def test_a_paused_task_does_nothing_until_it_is_resumed(shared_held: Rig) -> None:
    shared_held.start("t", COUNTING)
    assert shared_held.next()["paused"] is False
    await_that(lambda: beats(shared_held) > 0)
    shared_held.say(type="PauseTask", launch="t", paused=True)
    assert shared_held.next()["paused"] is True
    before = beats(shared_held)
    time.sleep(0.1)
    assert beats(shared_held) <= before + 2
    shared_held.say(type="PauseTask", launch="t", paused=False)
    assert shared_held.next()["paused"] is False
    await_that(lambda: beats(shared_held) > before + 2)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_paused_task_can_be_killed(shared_held: Rig, number: int) -> None:
    shared_held.start("t", COUNTING)
    shared_held.next()
    pids_in(shared_held, "pids", 1)
    shared_held.say(type="PauseTask", launch="t", paused=True)
    assert shared_held.next()["paused"] is True
    shared_held.say(type="SignalTask", launch="t", number=number, mark="by_order")
    assert next_exit(shared_held)["signal"] == number
    assert groups_of(shared_held) == []


def test_the_next_launcher_knows_that_a_task_is_paused(held: Rig) -> None:
    held.start("t", COUNTING)
    held.next()
    pids_in(held, "pids", 1)
    held.say(type="PauseTask", launch="t", paused=True)
    held.next()
    held.kill()
    held.run()
    held.connect()
    assert held.watch("t")["paused"] is True
    held.say(type="SignalTask", launch="t", number=15, mark="by_order")
    assert next_exit(held)["phase"] == "vanished"


def test_the_next_launcher_kills_all_processes_of_a_task(held: Rig) -> None:
    kind = isolation_of(held)
    held.start("t", DAEMONS + "wait")
    running = held.next()
    pids = pids_in(held, "pids", 3)
    held.kill()
    os.kill(running["pid"], signal.SIGKILL)
    held.run()
    held.connect()
    news = held.watch("t")
    while news["phase"] == "running":
        news = held.next()
    assert news["phase"] == "vanished"
    left = [pid for pid in pids if is_alive(pid)]
    assert (left == []) == (kind != PROCESS)
    for pid in left:
        os.kill(pid, signal.SIGKILL)
    assert groups_of(held) == []


def test_an_unknown_cgroup_is_emptied_and_removed(held: Rig) -> None:
    held.start("t", "exec sleep 60")
    pid = held.next()["pid"]
    held.kill()
    (held.directory / "journal").unlink()
    held.run()
    kind = isolation_of(held)
    held.say(type="ListTasks")
    assert held.next() == {"type": "TaskList", "live": [], "done": []}
    if kind == PROCESS:
        assert is_alive(pid)
        os.kill(pid, signal.SIGKILL)
        return
    await_that(lambda: not is_alive(pid) and groups_of(held) == [])


def test_a_task_that_only_the_agent_has_recorded_is_found_with_its_cgroup(held: Rig) -> None:
    held.start("t", DAEMONS + "wait")
    running = held.next()
    pids_in(held, "pids", 3)
    held.kill()
    (held.directory / "journal").unlink()
    held.run()
    held.connect()
    place = {name: running[name] for name in ("pid", "start_ticks", "boot_id")}
    held.say(type="WatchTask", launch="t", directory=str(held.boxes), cgroup="g-t", **place)
    assert held.next()["phase"] == "running"
    held.say(type="ListTasks")
    held.next()
    held.say(type="SignalTask", launch="t", number=9, mark="")
    assert next_exit(held)["phase"] == "vanished"
    assert groups_of(held) == []
    for pid in pids_in(held, "pids", 3):
        if is_alive(pid):
            os.kill(pid, signal.SIGKILL)


def test_the_end_order_leaves_nothing_behind(held: Rig) -> None:
    kind = isolation_of(held)
    held.start("t", DAEMONS + "wait")
    held.start("u", COUNTING)
    pids = pids_in(held, "pids", 4)
    held.say(type="PauseTask", launch="u", paused=True)
    held.say(type="Shutdown")
    assert held.process.wait(10) == 0
    left = [pid for pid in pids if is_alive(pid)]
    assert (left == []) == (kind != PROCESS)
    for pid in left:
        os.kill(pid, signal.SIGKILL)
    assert groups_of(held) == []


def test_invalid_limits_fail_only_their_own_task(shared_held: Rig) -> None:
    kind = isolation_of(shared_held)
    if kind == PROCESS:
        shared_held.start("t", "true", cgroup="g-t", bounds=BOUNDS)
        assert "cgroup" in next_exit(shared_held)["reason"]
        return
    shared_held.start("t", "touch ran", bounds={"cpu_shares": -1})
    news = shared_held.next()
    assert news["phase"] == "failed"
    assert "cpu_shares must not be negative" in news["reason"]
    shared_held.start("u", "touch ran", cgroup="../g")
    assert "invalid cgroup name '../g'" in shared_held.next()["reason"]
    assert not (shared_held.boxes / "ran").exists()
    shared_held.start("v", "true")
    assert next_exit(shared_held)["exit_code"] == 0


def test_usage_is_reported(shared_held: Rig) -> None:
    kind = isolation_of(shared_held)
    shared_held.start("t", "echo $$ >> pids; exec sleep 60")
    shared_held.next()
    pids_in(shared_held, "pids", 1)
    shared_held.say(type="GetUsage")
    response = shared_held.next()
    assert response["type"] == "UsageReport"
    if kind == PROCESS:
        assert response["launches"] == {}
        return
    used = response["launches"]["t"]
    assert used["pids"] == 1
    assert used["mem_limit_bytes"] == BOUNDS["mem_bytes"]


def test_the_launcher_is_in_its_own_cgroup(held: Rig) -> None:
    kind = isolation_of(held)
    places = Path(f"/proc/{held.process.pid}/cgroup").read_text()
    assert (f"/{held.root}/launcher" in places) == (kind != PROCESS)


def test_limits_can_change_while_a_task_runs(shared_held: Rig) -> None:
    kind = isolation_of(shared_held)
    shared_held.start("t", "sleep 60")
    assert shared_held.next()["phase"] == "running"
    shared_held.say(type="ResizeTask", launch="t", bounds={**BOUNDS, "mem_bytes": 64 << 20})
    shared_held.say(type="ResizeTask", launch="nobody", bounds=BOUNDS)
    shared_held.say(type="GetUsage")
    used = shared_held.next()["launches"]
    assert [used[name]["mem_limit_bytes"] for name in used] == [64 << 20] * (kind != PROCESS)
