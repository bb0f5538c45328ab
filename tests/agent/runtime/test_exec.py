"""Exec processes report their start, their exit, and the loss of the launcher."""

import asyncio
import errno
from pathlib import Path

import pytest

from tests.harness.conditions import until
from tests.harness.launcher.rig import launch_id
from trimast.agent.launcher.messages import ExecReport, LaunchPhase, SignalExec, StartExec
from trimast.agent.launcher.unix_sockets import receive_files
from trimast.agent.runtime.exec import ExecFailed, ExecOrder, ExecProcesses
from trimast.agent.sandbox.file_offers import offer_files

ORDER = ExecOrder(launch_id("t"), "sh", ["sh"], Path("/box"), has_pipes=True)


def test_start_and_exit_are_reported(tmp_path: Path) -> None:
    async def main() -> None:
        sent: list[StartExec | SignalExec] = []
        exec_processes = ExecProcesses(sent.append, tmp_path)
        starting = asyncio.create_task(exec_processes.start(ORDER))
        await until(lambda: bool(sent))
        exec_processes.on_report(ExecReport(1, LaunchPhase.RUNNING, 42))
        process = await starting
        assert (process.pid, process.remote_files) == (42, [])
        exec_processes.on_report(ExecReport(1, LaunchPhase.ENDED, code=7))
        assert await process.ended == 7
        await exec_processes.end(process)
        assert [type(order) for order in sent] == [StartExec]

    asyncio.run(main())
    assert list(tmp_path.iterdir()) == []


def test_a_failed_start_raises_the_reason(tmp_path: Path) -> None:
    async def main() -> None:
        sent: list[StartExec | SignalExec] = []
        exec_processes = ExecProcesses(sent.append, tmp_path)
        starting = asyncio.create_task(exec_processes.start(ORDER))
        await until(lambda: bool(sent))
        exec_processes.on_report(
            ExecReport(1, LaunchPhase.FAILED, reason="no such", errno=2, at="program")
        )
        with pytest.raises(ExecFailed, match="no such") as failure:
            await starting
        assert (failure.value.errno, failure.value.is_program) == (2, True)

    asyncio.run(main())


def test_exec_processes_fail_when_the_launcher_is_lost(tmp_path: Path) -> None:
    async def main() -> None:
        sent: list[StartExec | SignalExec] = []
        exec_processes = ExecProcesses(sent.append, tmp_path)
        starting = asyncio.create_task(exec_processes.start(ORDER))
        await until(lambda: bool(sent))
        exec_processes.on_launcher_lost()
        with pytest.raises(ExecFailed, match="launcher"):
            await starting

    asyncio.run(main())


def test_without_room_for_a_socket_the_order_names_only_descriptors(tmp_path: Path) -> None:
    async def main() -> None:
        sent: list[StartExec | SignalExec] = []
        exec_processes = ExecProcesses(sent.append, tmp_path / "missing")
        starting = asyncio.create_task(exec_processes.start(ORDER))
        await until(lambda: bool(sent))
        exec_processes.on_report(ExecReport(1, LaunchPhase.RUNNING, 42))
        process = await starting
        [order] = sent
        assert isinstance(order, StartExec)
        assert order.files_socket == ""
        assert None not in order.files
        exec_processes.on_report(ExecReport(1, LaunchPhase.ENDED))
        await exec_processes.end(process)

    asyncio.run(main())


def test_a_launcher_that_needs_the_socket_makes_the_error_name_the_disk(tmp_path: Path) -> None:
    async def main() -> None:
        sent: list[StartExec | SignalExec] = []
        exec_processes = ExecProcesses(sent.append, tmp_path / "missing")
        starting = asyncio.create_task(exec_processes.start(ORDER))
        await until(lambda: bool(sent))
        exec_processes.on_report(ExecReport(1, LaunchPhase.FAILED, errno=errno.EACCES, at="start"))
        with pytest.raises(ExecFailed, match="cannot create a socket on its disk: No such file"):
            await starting

    asyncio.run(main())


def test_the_sockets_of_a_killed_agent_are_removed(tmp_path: Path) -> None:
    async def main() -> None:
        with offer_files(tmp_path, [0]) as path:
            ExecProcesses(lambda _order: None, tmp_path).open()
            with pytest.raises(FileNotFoundError):
                receive_files(path, count=1)

    (tmp_path / "journal").touch()
    asyncio.run(main())
    assert [path.name for path in tmp_path.iterdir()] == ["journal"]
