"""Tasks that the trampoline starts are like forked ones."""

import inspect
import os
import re
import signal
import socket
import subprocess
from glob import glob
from pathlib import Path
from types import ModuleType

import pytest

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
from trimast.agent.launcher import fork, spawn, trampoline
from trimast.agent.launcher.cgroups.interface import CGROUP_1, PROCESS
from trimast.agent.launcher.journal import Journal, LaunchStarted
from trimast.agent.launcher.proc_stat import boot_id
from trimast.agent.launcher.restrictions import USUAL_CAPABILITIES

SAY_ALL = """
grep -o 'g-.*' /proc/self/cgroup
grep -E '^(SigIgn|SigBlk|NoNew|Cap|Uid|Gid|Groups)' /proc/self/status
cat /proc/self/limits /proc/self/oom_score_adj; umask; pwd; ls /proc/self/fd; env
ps -o sid= -p $$ | grep -c $$
cut -d ' ' -f 2-4 /proc/mounts | grep -E '^/(proc|tmp|var/tmp|dev/shm|etc/passwd|usr/share) '
test $(readlink /proc/self/ns/ipc) = $HOST_IPC; echo $?
"""
IS_ROOT = os.geteuid() == 0
LIMITED = {"rss_bytes": 1 << 28, "oom_score_adj": 500}
USUAL = {"capabilities": [*USUAL_CAPABILITIES], "no_new_privs": True}
ORDERS: list[Plain] = [
    {},
    {**LIMITED, "restrictions": USUAL, "own_shm": True},
    {"restrictions": {"capabilities": [5]}},
]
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


def without_kept_signals(path: Path) -> str:
    """The C library reserves two signals, and child processes ignore them."""
    settable = sum(1 << (number - 1) for number in signal.valid_signals())
    name, _, rest = path.read_text().partition("SigIgn:\t")
    mask, _, more = rest.partition("\n")
    return f"{name}{int(mask, 16) & settable}{more}"


@pytest.mark.parametrize("more", [*ORDERS, OF_A_USER] if IS_ROOT else ORDERS)
def test_a_spawned_task_is_like_a_forked_one(
    shared_held: Rig, shared_forking: Rig, more: Plain
) -> None:
    variables = {"PATH": "/usr/bin:/bin", "HOST_IPC": os.readlink("/proc/self/ns/ipc")}
    said: list[str] = []
    for rig in (shared_held, shared_forking):
        (rig.boxes / "t.stdout").unlink(missing_ok=True)
        rig.start("t", SAY_ALL, environment=variables, **more)
        assert next_exit(rig)["exit_code"] == 0
        said.append(without_kept_signals(rig.boxes / "t.stdout"))
    assert said[0] == said[1]
    if more is OF_A_USER:
        assert "Uid:\t1234\t1234\t1234\t1234" in said[0]
        assert f"CapBnd:\t{0:016x}" in said[0]


def test_the_task_of_a_user_starts_without_a_fork(tmp_path: Path) -> None:
    rig = Rig(tmp_path, module="tests.harness.launcher.without_forks")
    rig.connect()
    try:
        rig.start("t", "true", **(OF_A_USER if IS_ROOT else LIMITED))
        assert next_exit(rig)["exit_code"] == 0
    finally:
        rig.close()


@pytest.mark.parametrize("processor", trampoline.PROCESSORS.values(), ids=trampoline.PROCESSORS)
def test_all_processors_have_the_same_system_calls(processor: trampoline.Processor) -> None:
    assert processor.calls.keys() == trampoline.PROCESSORS["x86_64"].calls.keys()


def test_a_trampoline_whose_launcher_dies_runs_nothing(tmp_path: Path) -> None:
    program = tmp_path / "trampoline"
    program.write_bytes(trampoline.build_program(trampoline.PROCESSORS[os.uname().machine]))
    program.chmod(0o700)
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with ours, theirs:
        command = f"exec {program} {trampoline.CHANNEL}<&0"
        process = subprocess.Popen(
            command, shell=True, stdin=theirs.fileno(), start_new_session=True
        )
    assert process.wait() == -trampoline.NOT_STARTED


def test_a_large_environment_arrives(shared_held: Rig) -> None:
    for name, size in (("t", 50_000), ("u", 70_000)):
        shared_held.start(name, "echo ${#A} ${#B}", environment=dict.fromkeys("AB", "x" * size))
        assert next_exit(shared_held)["exit_code"] == 0
        assert (shared_held.boxes / f"{name}.stdout").read_text() == f"{size} {size}\n"


def test_a_signal_reaches_a_task_that_has_only_just_been_created(either: Rig) -> None:
    either.start("t", "exec sleep 600")
    live: list[str] = []
    while "t" not in live:
        either.say(type="ListTasks")
        live = next(each["live"] for each in iter(either.next, None) if "live" in each)
    either.say(type="SignalTask", launch="t", number=int(signal.SIGTERM), mark="")
    assert report(either, "t")["signal"] == signal.SIGTERM


def test_a_program_that_cannot_run_is_not_reported_as_missing(either: Rig) -> None:
    (either.boxes / "say").touch()
    either.start("t", "", program="say", environment={"PATH": f"/none:{either.boxes}:/bin"})
    assert "Permission denied" in either.next()["reason"]


def test_a_failed_start_is_reported_and_leaves_nothing(either: Rig) -> None:
    either.start("t", "", program="no-such-program", environment={"PATH": "/usr/bin:/bin"})
    failed = either.next()
    assert (failed["phase"], failed["launch"]) == ("failed", "t")
    assert "No such file or directory: 'no-such-program'" in failed["reason"]
    either.start("u", "true", stdout=str(either.boxes / "missing" / "stdout"))
    assert "missing/stdout" in either.next()["reason"]
    either.start("v", "true", directory=str(either.boxes / "nowhere"))
    assert "nowhere" in either.next()["reason"]
    either.start("w", "true")
    assert next_exit(either)["exit_code"] == 0
    await_that(lambda: groups_of(either) == [])


def test_the_program_is_searched_in_the_tasks_path(either: Rig) -> None:
    (either.boxes / "bin").mkdir()
    program = either.boxes / "bin" / "say"
    program.write_text("#!/bin/sh\necho found\n")
    program.chmod(0o755)
    path = f"/nowhere:{either.boxes}/t.stdout:{program.parent}:/bin"
    either.start("t", "", program="say", arguments=["type"], environment={"PATH": path})
    assert next_exit(either)["exit_code"] == 0
    assert (either.boxes / "t.stdout").read_text() == "found\n"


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


def test_spawning_obeys_or_declines_every_field_that_fork_obeys() -> None:
    def list_fields_read_by(module: ModuleType) -> set[str]:
        return set(re.findall(r"\border\.(\w+)", inspect.getsource(module)))

    assert list_fields_read_by(fork) - {"cgroup"} <= list_fields_read_by(spawn)
