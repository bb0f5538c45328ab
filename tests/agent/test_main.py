"""`python -m trimast.agent` as a process: start, stop, crash and restart."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Awaitable, Callable
from pathlib import Path

import psutil
import pytest
from structlog.testing import capture_logs

from tests.harness.agent.fake_master import FakeMaster
from tests.harness.agent.whole_agent import AgentProcess
from tests.harness.conditions import until
from trimast.agent.assembly.agent import run_agent
from trimast.agent.config import AgentConfig
from trimast.agent.launcher.messages import VERSION, Greeting
from trimast.agent.launcher.processes import process_facts
from trimast.agent.launcher.unix_sockets import shorten_socket_path
from trimast.agent.launcher.wire import to_frame
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState


def tell(story: Callable[[FakeMaster], Awaitable[None]]) -> None:
    async def main() -> None:
        async with FakeMaster() as master:
            await story(master)

    asyncio.run(main())


def pid_in(path: Path) -> int | None:
    return int(path.read_text()) if path.exists() and path.read_text().endswith("\n") else None


def test_after_a_crash_the_agent_manages_its_tasks_again(tmp_path: Path) -> None:
    child = tmp_path / "child"

    async def story(master: FakeMaster) -> None:
        first = AgentProcess(tmp_path, master.address)
        master.takes_reports = False
        try:
            await master.until_welcomed()
            master.run("t", f"echo $$ > {child}; sleep 60 & wait; exit 5")
            master.run("u", "sleep 0.3; exit 3", fence=2)
            await until(lambda: pid_in(child) is not None)
            running = await master.until_reported("t", TaskState.RUNNING)
            await master.until_reported("u", TaskState.RUNNING)
            first.process.kill()
            await first.exit_code()
            pid = pid_in(child)
            assert pid is not None
            facts = process_facts(pid)
            second = AgentProcess(tmp_path, master.address)
            try:
                ended = await master.until_reported("u", TaskState.FAILED)
                assert (ended.exit_code, ended.sequence) == (3, 3)
                assert process_facts(pid) == facts
                assert second.ready()["id"] == "agent-1"
                master.kill("t")
                killed = await master.until_reported("t", TaskState.KILLED)
                assert killed.sequence == running.sequence + 1
                await until(lambda: is_dead(pid))
            finally:
                await second.stop_all()
        finally:
            first.end()

    tell(story)


def is_dead(pid: int) -> bool:
    try:
        return b") Z " in Path(f"/proc/{pid}/stat").read_bytes()
    except FileNotFoundError, ProcessLookupError:
        return True


def test_tasks_keep_running_when_the_agent_stops(tmp_path: Path) -> None:
    child = tmp_path / "child"

    async def story(master: FakeMaster) -> None:
        agent = AgentProcess(tmp_path, master.address)
        try:
            await master.until_welcomed()
            master.run("t", f"echo $$ > {child}; exec sleep 60")
            await until(lambda: pid_in(child) is not None)
            await master.until_reported("t", TaskState.RUNNING)
            agent.process.terminate()
            assert await agent.exit_code() == 0
            pid = pid_in(child)
            assert pid is not None
            assert not is_dead(pid)
            # The agent stops them itself.
            cleaning = AgentProcess(tmp_path, master.address, "--recover", "cleanup")
            assert await cleaning.exit_code() == 0
            lost = await master.until_reported("t", TaskState.LOST)
            assert lost.reason is StatusReason.AGENT_RESTARTED
            assert is_dead(pid)
        finally:
            await agent.stop_all()

    tell(story)


def test_with_fewer_resources_than_before_the_agent_does_not_start(tmp_path: Path) -> None:
    child = tmp_path / "child"

    async def story(master: FakeMaster) -> None:
        agent = AgentProcess(tmp_path, master.address, "--resources", "cpus:4")
        try:
            await master.until_welcomed()
            master.run("t", f"echo $$ > {child}; exec sleep 60")
            await master.until_reported("t", TaskState.RUNNING)
            await until(lambda: pid_in(child) is not None)
            agent.process.terminate()
            assert await agent.exit_code() == 0
            smaller = AgentProcess(tmp_path, master.address, "--resources", "cpus:2")
            assert await smaller.exit_code() == 1
            assert "resources were cpus:4 and are now cpus:2" in smaller.log.read_text()
            pid = pid_in(child)
            assert pid is not None
            assert not is_dead(pid)
            larger = AgentProcess(tmp_path, master.address, "--resources", "cpus:8")
            await master.until_welcomed(links=2)
            master.kill("t")
            await master.until_reported("t", TaskState.KILLED)
            await larger.stop_all()
        finally:
            await agent.stop_all()

    tell(story)


def test_sigusr1_terminates_the_tasks_and_the_launcher(tmp_path: Path) -> None:
    child = tmp_path / "child"

    async def story(master: FakeMaster) -> None:
        agent = AgentProcess(tmp_path, master.address)
        try:
            await master.until_welcomed()
            master.run("t", f"echo $$ > {child}; exec sleep 60")
            await until(lambda: pid_in(child) is not None)
            assert agent.launchers() != []
            agent.process.send_signal(signal.SIGUSR1)
            assert await agent.exit_code() == 0
            await master.until_reported("t", TaskState.LOST)
            pid = pid_in(child)
            assert pid is not None
            assert is_dead(pid)
            assert agent.launchers() == []
        finally:
            await agent.stop_all()

    tell(story)


def test_a_second_signal_terminates_the_agent_at_once(tmp_path: Path) -> None:
    child = tmp_path / "child"

    async def story(master: FakeMaster) -> None:
        agent = AgentProcess(tmp_path, master.address, "--kill-grace-ms", "60000")
        try:
            await master.until_welcomed()
            master.run("t", f"trap '' TERM; echo $$ > {child}; while :; do sleep 60; done")
            await until(lambda: pid_in(child) is not None)
            await master.until_reported("t", TaskState.RUNNING)
            agent.process.send_signal(signal.SIGUSR1)
            await until(lambda: "signal_received" in agent.log.read_text())
            agent.process.send_signal(signal.SIGINT)
            assert await agent.exit_code() == 130
            pid = pid_in(child)
            assert pid is not None
            assert is_dead(pid)
        finally:
            await agent.stop_all()

    tell(story)


def test_a_dead_launcher_is_replaced_and_its_tasks_keep_running(tmp_path: Path) -> None:
    child = tmp_path / "child"

    async def story(master: FakeMaster) -> None:
        agent = AgentProcess(tmp_path, master.address)
        try:
            await master.until_welcomed()
            until_go = f"until test -e {tmp_path}/go; do sleep 0.01; done"
            master.run("t", f"echo $$ > {child}; {until_go}; exit 6")
            await until(lambda: pid_in(child) is not None)
            await master.until_reported("t", TaskState.RUNNING)
            [launcher] = agent.launchers()
            launcher.kill()
            await until(lambda: agent.launchers() not in ([], [launcher]))
            pid = pid_in(child)
            assert pid is not None
            assert not is_dead(pid)
            master.run("u", "exit 4", fence=2)
            assert (await master.until_reported("u", TaskState.FAILED)).exit_code == 4
            (tmp_path / "go").touch()
            assert (await master.until_reported("t", TaskState.FAILED)).exit_code == 6
            # The keeper of the first launcher had no other task, and is reaped.
            await until(lambda: len(psutil.Process(agent.process.pid).children()) == 1)
        finally:
            await agent.stop_all()

    tell(story)


def fail_to_start(work_dir: Path) -> str:
    """Run an agent that cannot start in this process, and return the reason that it logs."""
    config = AgentConfig(masters=("127.0.0.1:1",), work_dir=work_dir, http_port=0)
    with capture_logs() as logs:
        assert asyncio.run(run_agent(config)) == 1
    [reason] = [entry["reason"] for entry in logs if entry["event"] == "agent_cannot_start"]
    return str(reason)


@pytest.mark.parametrize(
    ("prepare", "said"),
    [
        (lambda work: work.write_text("a file"), "cannot be used"),
        (
            lambda work: (
                (work / "meta").mkdir(parents=True)
                or (work / "meta" / "journal").write_text(
                    "nonsense that is longer than a first line"
                )
            ),
            "the checkpoint journal is damaged in the frame at byte 0",
        ),
    ],
)
def test_the_reason_of_a_failed_start_is_logged(
    tmp_path: Path, prepare: Callable[[Path], object], said: str
) -> None:
    prepare(tmp_path / "work")
    assert said in fail_to_start(tmp_path / "work")


def test_an_agent_is_ready_without_a_master_and_holds_its_port_and_directory(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        first = AgentProcess(tmp_path, "127.0.0.1:1")
        others: list[AgentProcess] = []
        try:
            ready = await first.until_ready()
            assert (ready["id"], ready["pid"]) == (None, first.process.pid)
            port = ready["http"].rpartition(":")[2]
            reason = await asyncio.to_thread(fail_to_start, tmp_path / "work")
            assert "is in use by another agent" in reason
            os.mkdir(tmp_path / "other")
            others.append(AgentProcess(tmp_path / "other", "127.0.0.1:1", "--http-port", port))
            assert await others[0].exit_code() == 1
            assert "for HTTP: address already in use" in others[0].log.read_text()
            first.process.terminate()
            assert await first.exit_code() == 0
        finally:
            for agent in (first, *others):
                agent.end()

    asyncio.run(main())


def test_the_help_names_the_command_that_users_type() -> None:
    command = [sys.executable, "-m", "trimast.agent", "--help"]
    assert subprocess.check_output(command, text=True).startswith("Usage: trimast agent ")


def test_a_launcher_from_before_1_2_is_refused_and_nothing_is_changed(tmp_path: Path) -> None:
    for name in ("launcher", "meta", "slaves", "fetch"):
        (tmp_path / name).mkdir()
    for name in ("lock", "fetch/cached"):
        (tmp_path / name).touch()

    def greet() -> None:
        connection, _ = listener.accept()
        with connection:
            connection.sendall(to_frame(Greeting(VERSION, os.getpid())))
            while connection.recv(1024):
                pass

    with socket.socket(socket.AF_UNIX) as listener:
        with shorten_socket_path(f"{tmp_path}/launcher/socket") as path:
            listener.bind(path)
        listener.listen()
        threading.Thread(target=greet, daemon=True).start()
        before = set(tmp_path.rglob("*"))
        assert "Start the agent of release 1.2, drain it" in fail_to_start(tmp_path)
    assert set(tmp_path.rglob("*")) == before


def test_the_directory_of_a_crashed_agent_of_1_0_is_refused(tmp_path: Path) -> None:
    (tmp_path / "slaves").mkdir()
    (tmp_path / "slaves/.running").touch()
    assert "Start the agent of release 1.2" in fail_to_start(tmp_path)
    assert os.listdir(tmp_path) == ["slaves"]
