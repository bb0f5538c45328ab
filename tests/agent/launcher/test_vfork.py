"""Tasks started by vfork have the same environment as forked ones."""

import inspect
import os
import re
import signal
import subprocess
import threading
from glob import glob
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from tests.harness.launcher.reports import next_exit
from tests.harness.launcher.rig import (
    BOUNDS,
    WITH_A_LIMIT,
    Rig,
    groups_of,
    is_alive,
    isolation_of,
    launch_id,
    order_frame,
)
from trimast.agent.launcher import fork, vfork
from trimast.agent.launcher.cgroups.interface import CGROUP_1, PROCESS
from trimast.agent.launcher.journal import Journal, LaunchStarted, starting_record
from trimast.agent.launcher.messages import Order, StartTask
from trimast.agent.launcher.proc_stat import boot_id
from trimast.agent.launcher.restrictions import USUAL_CAPABILITIES
from trimast.agent.launcher.vfork import (
    EXACT_RSS_BYTES_MIN,
    VFORK_PIDS_MIN,
    WorkerThread,
    can_vfork,
)
from trimast.agent.launcher.wire import ORDERS, FrameReader

SAY_ALL = (
    "cat /proc/self/cgroup; grep -E '^(SigIgn|SigBlk|NoNew|Cap|Uid|Gid|Groups)' /proc/self/status;"
    " umask; pwd; ulimit -n; ls /proc/self/fd; ps -o sid= -p $$ | grep -c $$; env"
)
LARGE = {"rss_bytes": EXACT_RSS_BYTES_MIN}


def order(**more: Any) -> Order:
    defaults = {"user": None, "cgroup": "g", "bounds": BOUNDS, "restrictions": {}}
    process = {"program": "p", "arguments": [], "environment": {}}
    files = {"directory": "/", "stdout": "", "stderr": ""}
    start = {"type": "StartTask", "launch": "t", **process, **files, **defaults, **more}
    [decoded] = FrameReader(ORDERS).feed(order_frame(start))
    return decoded


def without_kept_signals(path: Path) -> str:
    """The C library reserves two signals, and child processes ignore them."""
    settable = sum(1 << (number - 1) for number in signal.valid_signals())
    name, _, rest = path.read_text().partition("SigIgn:\t")
    mask, _, more = rest.partition("\n")
    return f"{name}{int(mask, 16) & settable}{more}"


@pytest.mark.parametrize(
    ("more", "is_suitable"),
    [
        ({}, True),
        ({"restrictions": {"no_new_privs": True, "capabilities": None, "rlimits": []}}, True),
        ({"bounds": {**BOUNDS, "pids_max": None}}, True),
        ({"bounds": {**BOUNDS, "pids_max": VFORK_PIDS_MIN - 1}}, False),
        ({**LARGE, "program": "/bin/sh", "arguments": ["sh", "-c", "true"]}, True),
        ({**LARGE, "program": "/bin/sh", "arguments": ["sh", "-c", "true", "name"]}, False),
        ({**LARGE, "program": "python", "arguments": ["python", "-c", "pass"]}, False),
        ({"cgroup": ""}, False),
        ({"user": [1, 1, []]}, False),
        ({"restrictions": {"namespaces": ["pid"]}}, False),
        ({"restrictions": WITH_A_LIMIT}, False),
        ({"restrictions": {"capabilities": []}}, os.geteuid() != 0),
        ({"restrictions": {"capabilities": [*USUAL_CAPABILITIES]}}, True),
    ],
)
def test_tasks_whose_process_needs_changes_are_forked(
    more: dict[str, Any], is_suitable: bool
) -> None:
    start = order(**more)
    assert isinstance(start, StartTask)
    assert can_vfork(start) is is_suitable


@pytest.mark.parametrize("no_new_privs", [False, True])
@pytest.mark.parametrize("capabilities", [None, [*USUAL_CAPABILITIES]])
def test_a_vforked_task_has_the_same_environment_as_a_forked_one(
    shared_held: Rig, no_new_privs: bool, capabilities: list[int] | None
) -> None:
    box = {"no_new_privs": no_new_privs, "capabilities": capabilities}
    shared_held.start("t", SAY_ALL, restrictions=box)
    assert next_exit(shared_held)["exit_code"] == 0, (shared_held.boxes / "t.stderr").read_text()
    same_group = {"cgroup": "g-t"} if shared_held.has_cgroups else {}
    shared_held.start("u", SAY_ALL, restrictions={**box, **WITH_A_LIMIT}, **same_group)
    assert next_exit(shared_held)["exit_code"] == 0
    said = [without_kept_signals(shared_held.boxes / f"{name}.stdout") for name in ("t", "u")]
    assert said[0] == said[1]
    assert f"NoNewPrivs:\t{int(no_new_privs)}" in said[0]
    if capabilities and os.geteuid() == 0:
        mask = sum(1 << number for number in capabilities)
        assert {f"Cap{name}:\t{mask:016x}" for name in ("Bnd", "Prm", "Eff")} <= {
            *said[0].split("\n")
        }


def test_a_large_shell_command_behaves_like_a_forked_one(shared_held: Rig) -> None:
    line = """echo $(ulimit -Hm) "$0" $# '$1'; env | sort; no-such-program; kill $$"""
    for name, restrictions in (("t", {}), ("u", WITH_A_LIMIT)):
        shared_held.start(name, line, restrictions=restrictions, **LARGE)
        assert next_exit(shared_held)["signal"] == signal.SIGTERM
    boxes = shared_held.boxes
    assert (boxes / "t.stdout").read_text().startswith("262144 sh 0 $1\n")
    for stream in ("stdout", "stderr"):
        assert (boxes / f"t.{stream}").read_text() == (boxes / f"u.{stream}").read_text()


def test_a_large_shell_command_does_not_rely_on_the_launcher_for_its_rss_limit() -> None:
    start = order(program="/bin/sh", arguments=["sh", "-c", "ulimit -Hm"], **LARGE)
    assert isinstance(start, StartTask)
    assert subprocess.check_output(vfork.arguments_of(start)) == b"262144\n"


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
    assert groups_of(shared_held) == []


def test_the_program_is_searched_in_the_tasks_path(shared_held: Rig) -> None:
    (shared_held.boxes / "bin").mkdir()
    program = shared_held.boxes / "bin" / "say"
    program.write_text("#!/bin/sh\necho found\n")
    program.chmod(0o755)
    path = f"/nowhere:{shared_held.boxes}/t.stdout:{program.parent}:/bin"
    shared_held.start("t", "", program="say", arguments=["type"], environment={"PATH": path})
    assert next_exit(shared_held)["exit_code"] == 0
    assert (shared_held.boxes / "t.stdout").read_text() == "found\n"


def test_the_launcher_leaves_the_cgroups_of_tasks(held: Rig) -> None:
    kind = isolation_of(held)
    for name in ("t", "u"):
        held.start(name, "exec sleep 60")
        assert held.next()["phase"] == "running"
    threads = Path(f"/proc/{held.process.pid}/task").iterdir()
    places = "".join((thread / "cgroup").read_text() for thread in threads)
    assert "/g-" not in places
    assert (f"/{held.root}/launcher" in places) == (kind != PROCESS)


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


def test_a_task_whose_launcher_died_while_starting_it_is_killed(held: Rig) -> None:
    """Without a keeper it is unknown whether the task has run."""
    kind = isolation_of(held)
    held.start("t", "exec sleep 60")
    pid = held.next()["pid"]
    held.kill()
    (held.directory / "journal").unlink()
    journal = Journal(str(held.directory))
    journal.append(
        [starting_record(launch_id(name), boot_id(), f"g-{name}", "1-1") for name in ("t", "u")]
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


def test_only_one_start_at_a_time_has_no_recorded_pid(held: Rig) -> None:
    """Whether a task without one has run is not always known after the death of the launcher."""
    orders = [held.order(f"t{number}", "sleep 60") for number in range(4)]
    held.say_all(orders)
    assert [held.next()["phase"] for _ in orders] == ["running"] * 4
    starts = [record for record in held.records() if isinstance(record, LaunchStarted)]
    began = [(record.launch.key.task_id, record.pid != 0) for record in starts]
    # Without cgroups, tasks are forked, and wait at a gate until their pids are recorded.
    steps = (False, True) if held.has_cgroups else (True,)
    assert began == [(f"t{number}", has_pid) for number in range(4) for has_pid in steps]


def test_all_jobs_run_in_the_same_thread_in_order() -> None:
    done: list[int] = []
    thread = WorkerThread()
    for _ in range(3):
        thread.run(lambda: done.append(threading.get_native_id()))
    assert len(done) == 3
    assert len(set(done)) == 1
    assert done[0] != threading.get_native_id()


def test_a_failed_job_raises_in_the_caller_and_the_next_one_runs() -> None:
    done: list[str] = []
    thread = WorkerThread()
    with pytest.raises(ZeroDivisionError):
        thread.run(lambda: done.append(str(1 // 0)))
    thread.run(lambda: done.append("went on"))
    assert done == ["went on"]


def test_vfork_obeys_or_declines_every_field_that_fork_obeys() -> None:
    def list_fields_read_by(module: ModuleType) -> set[str]:
        return set(re.findall(r"\border\.(\w+)", inspect.getsource(module)))

    assert list_fields_read_by(fork) <= list_fields_read_by(vfork)
