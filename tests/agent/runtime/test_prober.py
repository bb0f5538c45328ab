"""Real checks by command, HTTP and TCP, and their failures."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web
from msgspec.structs import replace

from tests.harness.agent.one_agent import AGENT, KEY, task_info
from tests.harness.launcher.rig import await_that, is_alive
from trimast.agent.core.effects import RunProbe, StartProcess
from trimast.agent.core.events import ProbeCompleted, ProcessStarted
from trimast.agent.core.limits import Isolation
from trimast.agent.core.tasks.task import ProbePurpose
from trimast.agent.runtime import prober
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.agent.runtime.isolation import IsolationSettings
from trimast.agent.runtime.launcher_containerizer import LauncherContainerizer
from trimast.agent.runtime.prober import Prober
from trimast.agent.runtime.uids import UidAllocator
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.checks import CheckResult, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.net.server.http_server import HttpServer


def order(probe: Probe, timeout_ms: int = 10_000, user: str = "") -> RunProbe:
    variables = (("WORD", "hi"), ("CUDA_VISIBLE_DEVICES", "3"))
    return RunProbe(AGENT, KEY, 7, ProbePurpose.CHECK, 1, probe, timeout_ms, variables, user)


async def tried(
    directory: Path, probe: Probe, timeout_ms: int = 10_000, user: str = ""
) -> ProbeCompleted:
    boxes = Sandboxes(directory / "boxes")
    events: asyncio.Queue[ContainerEvent] = asyncio.Queue()
    uids = UidAllocator(directory, range(900_000, 900_010))
    tasks = LauncherContainerizer(
        directory / "launcher",
        boxes,
        events.put_nowait,
        idle_s=5,
        isolation=IsolationSettings(Isolation.PROCESS, client_uids=uids),
    )
    if probe.kind is ProbeKind.COMMAND:
        await tasks.open()
        held = CommandInfo("exec sleep 600", environment=(("CUDA_VISIBLE_DEVICES", "0"),))
        info = replace(task_info(), command=held)
        tasks.start(StartProcess(AGENT, KEY, 7, info, user))
        assert isinstance(await asyncio.wait_for(events.get(), 20), ProcessStarted)
    else:
        boxes.share(AGENT, KEY, 7)
    told: asyncio.Queue[ProbeCompleted] = asyncio.Queue()
    counted: list[tuple[str, str, str]] = []
    probes = Prober(
        boxes, tasks.exec_processes, told.put_nowait, lambda *what: counted.append(what)
    )
    probes.start(order(probe, timeout_ms, user))
    try:
        ended = await asyncio.wait_for(told.get(), 20)
        result = "healthy" if ended.is_healthy else "unhealthy"
        assert counted == [(probe.kind.name.lower(), "check", result)]
        return ended
    finally:
        await probes.close()
        await tasks.close(end=True)


def command(line: str) -> Probe:
    return Probe(ProbeKind.COMMAND, CommandInfo(line))


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("true", 0),
        ("exit 3", 3),
        ('test "$WORD" = hi && test "$PWD" = "$MESOS_SANDBOX"', 0),
        ('test "$CUDA_VISIBLE_DEVICES" = 0', 0),  # As the task counts them.
        ("yes | head -c 10000000", 0),
    ],
)
def test_a_command_runs_as_the_task_does(tmp_path: Path, line: str, code: int) -> None:
    ended = asyncio.run(tried(tmp_path, command(line)))
    assert ended.result == CheckResult(ProbeKind.COMMAND, exit_code=code)
    assert ended.is_healthy is (code == 0)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may run tasks as others")
def test_a_command_runs_with_the_uid_of_the_client(tmp_path: Path) -> None:
    probe = command('test "$(id -u)" = 900000')
    ended = asyncio.run(tried(tmp_path, probe, user="client:ann"))
    assert (ended.is_healthy, ended.detail) == (True, "")


def test_a_command_that_times_out_is_killed_with_its_children(tmp_path: Path) -> None:
    line = "sleep 4321 & echo $! > child; wait"
    ended = asyncio.run(tried(tmp_path, command(line), timeout_ms=1000))
    assert ended.result == CheckResult(ProbeKind.COMMAND)
    assert ended.detail == "COMMAND check failed: no result within 1000 ms"
    [child] = tmp_path.rglob("child")
    pid = int(child.read_text())
    await_that(lambda: not is_alive(pid))  # Killed, but its end takes a moment.


def test_a_missing_command_is_reported(tmp_path: Path) -> None:
    probe = Probe(ProbeKind.COMMAND, CommandInfo("/no/such", shell=False))
    ended = asyncio.run(tried(tmp_path, probe))
    assert not ended.is_healthy
    assert "/no/such" in ended.detail or "No such file" in ended.detail


def test_a_bug_in_a_check_makes_only_its_task_unhealthy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def broken(*_: object) -> None:
        raise KeyError("a bug")

    monkeypatch.setattr(prober, "_connect", broken)
    ended = asyncio.run(tried(tmp_path, Probe(ProbeKind.TCP, port=1)))
    assert not ended.is_healthy
    assert "an internal error of the agent, see its log: KeyError: 'a bug'" in ended.detail


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can run commands as others")
def test_a_command_runs_as_its_user(tmp_path: Path) -> None:
    probe = Probe(ProbeKind.COMMAND, CommandInfo('test "$(id -un)" = nobody', user="nobody"))
    assert asyncio.run(tried(tmp_path, probe)).is_healthy


@asynccontextmanager
async def serve_status(status: int) -> AsyncIterator[int]:
    async def respond(_request: web.Request) -> web.Response:
        return web.Response(status=status)

    app = web.Application()
    app.router.add_get("/health", respond)
    server = HttpServer(app, host="127.0.0.1", port=0)
    await server.start()
    yield server.port
    await server.stop()


@pytest.mark.parametrize(
    ("status", "statuses", "is_healthy"),
    [(200, (), True), (302, (), True), (500, (), False), (200, (204,), False), (204, (204,), True)],
)
def test_the_result_of_an_http_check_is_its_status_code(
    tmp_path: Path, status: int, statuses: tuple[int, ...], is_healthy: bool
) -> None:
    async def main() -> ProbeCompleted:
        async with serve_status(status) as port:
            probe = Probe(ProbeKind.HTTP, port=port, path="/health", statuses=statuses)
            return await tried(tmp_path, probe)

    ended = asyncio.run(main())
    assert ended.result == CheckResult(ProbeKind.HTTP, status_code=status)
    assert ended.is_healthy is is_healthy


def test_a_closed_port_is_unhealthy(tmp_path: Path) -> None:
    async def main() -> tuple[ProbeCompleted, ProbeCompleted, ProbeCompleted]:
        async with serve_status(200) as port:
            there = await tried(tmp_path, Probe(ProbeKind.TCP, port=port))
        gone = await tried(tmp_path, Probe(ProbeKind.TCP, port=port))
        unresponsive = await tried(tmp_path, Probe(ProbeKind.HTTP, port=port, path="/"))
        return there, gone, unresponsive

    there, gone, unresponsive = asyncio.run(main())
    assert (there.is_healthy, there.result.succeeded) == (True, True)
    assert (gone.is_healthy, gone.result.succeeded) == (False, False)
    assert (unresponsive.is_healthy, unresponsive.result.status_code) == (False, None)
