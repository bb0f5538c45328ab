"""Processes are identified by pid and start time before they are signalled."""

import dataclasses
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.conditions import eventually
from trimast.local.processes import (
    KEEPER_MODULE,
    LAUNCHER_MODULE,
    ProcessIdentity,
    identify_process,
    is_alive,
    keepers_under,
    launchers_under,
    send,
    servers_under,
    start_detached,
    stop,
    tasks_left_under,
    wait_gone,
)
from trimast.process.modules import isolated_module_command


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ProcessIdentity]:
    process = start_detached("http.server", ["--bind", "127.0.0.1", "0"], tmp_path / "log")
    yield process
    send(process, signal.SIGKILL)
    wait_gone([process], 5)


def test_a_detached_process_has_its_own_session_and_none_of_our_settings(
    server: ProcessIdentity, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    assert is_alive(server)
    assert os.getsid(server.pid) == server.pid
    monkeypatch.setenv("TRIMAST_ID", "m9")
    other = start_detached("http.server", ["--bind", "127.0.0.1", "0"], tmp_path / "other")
    environment = Path(f"/proc/{other.pid}/environ").read_bytes()
    stop([other], 5)
    assert b"TRIMAST_" not in environment
    assert not is_alive(other)


def test_other_users_cannot_read_the_log(server: ProcessIdentity, tmp_path: Path) -> None:
    assert is_alive(server)
    assert (tmp_path / "log").stat().st_mode & 0o777 == 0o600


def test_another_process_with_the_same_pid_is_not_signalled(server: ProcessIdentity) -> None:
    former = dataclasses.replace(server, start_ticks=server.start_ticks - 1)
    assert not send(former, signal.SIGKILL)
    assert is_alive(server)
    assert not is_alive(former)


def test_a_stopped_process_can_be_terminated(server: ProcessIdentity) -> None:
    send(server, signal.SIGSTOP)
    stop([server], 5)
    assert not is_alive(server)


def test_a_zombie_does_not_count_as_running(tmp_path: Path) -> None:
    process = start_detached("no_such_module", [], tmp_path / "log")
    assert eventually(lambda: not is_alive(process))
    assert identify_process(process.pid) is None
    assert wait_gone([process], 0) == []
    assert "no_such_module" in (tmp_path / "log").read_text(encoding="utf-8")


def test_tasks_are_found_by_their_sandbox(tmp_path: Path) -> None:
    variables = {"MESOS_SANDBOX": f"{tmp_path}/a1/sandbox"}
    script = "import sys; print(flush=True); sys.stdin.read()"
    with subprocess.Popen(
        [sys.executable, "-c", script],
        env=variables,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as task:
        assert task.stdout is not None
        task.stdout.readline()
        assert [left.pid for left in tasks_left_under(tmp_path)] == [task.pid]
        assert list(tasks_left_under(tmp_path / "a1" / "sandbox" / "deeper")) == []
        link = tmp_path / "link"
        link.symlink_to(tmp_path)
        assert [left.pid for left in tasks_left_under(link)] == [task.pid]
        task.kill()


def test_the_keeper_of_a_launcher_exits_with_it(tmp_path: Path) -> None:
    directory = tmp_path / "a1" / "launcher"
    keeper = start_detached(KEEPER_MODULE, [str(directory), "60"], tmp_path / "log")
    while not list(launchers_under(tmp_path)):
        assert is_alive(keeper)
    assert list(keepers_under(tmp_path)) == [keeper]
    stop(launchers_under(tmp_path), 5)
    assert wait_gone([keeper], 5) == []


def test_launchers_are_found_by_the_directory_of_their_agent(tmp_path: Path) -> None:
    launcher = start_detached(
        LAUNCHER_MODULE, [str(tmp_path / "a1" / "launcher"), "60"], tmp_path / "log"
    )
    try:
        assert eventually(lambda: list(launchers_under(tmp_path)) == [launcher])
        assert list(launchers_under(tmp_path / "a1")) == [launcher]
        assert list(launchers_under(tmp_path / "a")) == []
    finally:
        stop([launcher], 5)


def test_a_launcher_is_found_by_any_name_of_its_directory(tmp_path: Path) -> None:
    """Otherwise `trimast agent reset` would move the files of running tasks."""
    (tmp_path / "disk").mkdir()
    for name in ("chosen", "data"):
        (tmp_path / name).symlink_to(tmp_path / "disk")
    arguments = [str(tmp_path / "chosen" / "launcher"), "60"]
    launcher = start_detached(LAUNCHER_MODULE, arguments, tmp_path / "log")
    try:
        assert eventually(lambda: any(launchers_under(tmp_path)))
        for name in ("chosen", "data", "disk"):
            assert list(launchers_under(tmp_path / name)) == [launcher]
    finally:
        stop([launcher], 5)


@pytest.mark.parametrize(
    ("option", "name", "is_server"),
    [("-m", "trimast.master", True), ("-m", "master", False), ("--grep", "trimast.master", False)],
)
def test_only_a_module_named_master_is_a_server(
    tmp_path: Path, name: str, option: str, is_server: bool
) -> None:
    """Otherwise `trimast down` would kill a command that searches a log for that word."""
    command = ["sh", "-c", "echo; read line", option, name, str(tmp_path / "m1")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        assert any(servers_under(tmp_path)) == is_server


def test_a_launcher_is_found_if_it_runs_isolated(tmp_path: Path) -> None:
    command = [*isolated_module_command(LAUNCHER_MODULE), str(tmp_path / "launcher"), "60"]
    with subprocess.Popen(command) as launcher:
        try:
            assert eventually(lambda: any(launchers_under(tmp_path)))
        finally:
            launcher.kill()


def test_a_process_is_alive_until_its_last_thread_has_exited():
    code = "threading.Thread(target=sys.stdin.read).start(); ctypes.CDLL(None).pthread_exit(0)"
    command = [sys.executable, "-c", f"import ctypes, sys, threading; {code}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as child:
        process = identify_process(child.pid)
        assert eventually(lambda: ") Z " in Path(f"/proc/{child.pid}/stat").read_text())
        assert is_alive(process)
        child.kill()
        assert eventually(lambda: not is_alive(process))
