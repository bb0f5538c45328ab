"""Restrictions of tasks. Without root, most of them are refused."""

import os
import resource
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.harness.launcher.rig import Rig

IS_ROOT = os.geteuid() == 0
LOOK = "grep -E '^(Cap|NoNew)' /proc/self/status"


def ran(rig: Rig, line: str, box: dict[str, Any], **more: Any) -> str:
    """The output of a task that must succeed."""
    rig.start("t", line, restrictions=box, **more)
    news = rig.next()
    if news["phase"] == "running":
        news = rig.next()
    assert (news["phase"], news["exit_code"]) == ("ended", 0), news
    return (rig.boxes / "t.stdout").read_text()


def status(text: str) -> dict[str, int]:
    lines = (line.split(":") for line in text.splitlines())
    return {name: int(number, 16) for name, number in lines}


def refusal_of(rig: Rig, box: dict[str, Any]) -> str:
    rig.start("t", "touch ran", restrictions=box)
    news = rig.next()
    assert news["phase"] == "failed"
    assert not (rig.boxes / "ran").exists()
    return str(news["reason"])


def test_no_new_privs_is_set(shared_rig: Rig) -> None:
    assert status(ran(shared_rig, LOOK, {"no_new_privs": True}))["NoNewPrivs"] == 1


def test_without_restrictions_a_task_keeps_everything(shared_rig: Rig) -> None:
    own = status(
        "".join(
            f"{line}\n"
            for line in Path("/proc/self/status").read_text().splitlines()
            if line.startswith(("Cap", "NoNew"))
        )
    )
    assert status(ran(shared_rig, LOOK, {})) == own


def test_root_keeps_the_capabilities_that_are_named(shared_rig: Rig) -> None:
    held = status(ran(shared_rig, LOOK, {"capabilities": [0, 5, 9_999]}))
    if IS_ROOT:
        assert held["CapBnd"] == held["CapEff"] == held["CapPrm"] == 0b100001


def test_other_users_have_no_capabilities(shared_rig: Rig) -> None:
    if not IS_ROOT:
        assert "not permitted" in refusal_of(shared_rig, {"namespaces": ["ipc"]})
        return
    for name in ("t.stdout", "t.stderr"):
        (shared_rig.boxes / name).touch()
        (shared_rig.boxes / name).chmod(0o666)
    for directory in (shared_rig.boxes, *shared_rig.boxes.parents):
        directory.chmod(directory.stat().st_mode | 0o011)
    held = status(
        ran(shared_rig, LOOK, {"capabilities": [], "no_new_privs": True}, user=[1, 1, [1]])
    )
    assert not any(held[name] for name in held if name.startswith("Cap"))


def test_rlimits_are_set(shared_rig: Rig) -> None:
    box = {"rlimits": [[resource.RLIMIT_NOFILE, 100, 200], [resource.RLIMIT_CORE, 0, 0]]}
    assert ran(shared_rig, "ulimit -Sn; ulimit -Hn; ulimit -c", box).split() == ["100", "200", "0"]


def test_an_invalid_rlimit_is_reported(shared_rig: Rig) -> None:
    assert "exceeds maximum" in refusal_of(
        shared_rig, {"rlimits": [[resource.RLIMIT_NOFILE, 9, 8]]}
    )


def test_in_its_own_pid_namespace_a_task_sees_only_its_processes(shared_rig: Rig) -> None:
    box = {"namespaces": ["pid", "ipc"]}
    if not IS_ROOT:
        assert "not permitted" in refusal_of(shared_rig, box)
        return
    pids = ran(shared_rig, "for each in /proc/[0-9]*; do echo ${each#/proc/}; done", box).split()
    assert pids == ["1", "2"]


def test_its_own_network_has_a_working_loopback(shared_rig: Rig) -> None:
    box = {"namespaces": ["net"]}
    if not IS_ROOT:
        assert "not permitted" in refusal_of(shared_rig, box)
        return
    talk = (
        "import socket; server = socket.create_server(('127.0.0.1', 0));"
        " socket.create_connection(server.getsockname());"
        " print([name for _, name in socket.if_nameindex()])"
    )
    assert ran(shared_rig, f'{sys.executable} -S -c "{talk}"', box).strip() == "['lo']"


@pytest.mark.parametrize(("line", "exit_code"), [("exit 7", 7), ("kill -9 $$", 137)])
def test_the_exit_status_leaves_the_pid_namespace(
    shared_rig: Rig, line: str, exit_code: int
) -> None:
    if not IS_ROOT:
        assert "not permitted" in refusal_of(shared_rig, {"namespaces": ["pid"]})
        return
    shared_rig.start("t", line, restrictions={"namespaces": ["pid"]})
    assert shared_rig.next()["phase"] == "running"
    news = shared_rig.next()
    assert (news["exit_code"], news["signal"]) == (exit_code, None)


def test_a_failed_start_in_a_pid_namespace_is_reported(shared_rig: Rig) -> None:
    if not IS_ROOT:
        assert "not permitted" in refusal_of(shared_rig, {"namespaces": ["pid"]})
        return
    shared_rig.start("t", "", program="/no/such", restrictions={"namespaces": ["pid"]})
    news = shared_rig.next()
    assert news["phase"] == "failed"
    assert "No such file or directory: '/no/such'" in news["reason"]


def test_signals_reach_a_task_in_a_pid_namespace(shared_rig: Rig) -> None:
    if not IS_ROOT:
        assert "not permitted" in refusal_of(shared_rig, {"namespaces": ["pid"]})
        return
    line = "trap 'exit 5' TERM; touch ready; while :; do sleep 0.01; done"
    shared_rig.start("t", line, restrictions={"namespaces": ["pid"]})
    shared_rig.next()
    while not (shared_rig.boxes / "ready").exists():
        shared_rig.watch("t")
    shared_rig.say(type="SignalTask", launch="t", number=15, mark="by_order")
    assert shared_rig.next()["exit_code"] == 5
