"""Runs checks, each with a timeout, and submits the results."""

import asyncio
import os
import socket
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

import aiohttp
from msgspec.structs import replace

from trimast.agent.core.effects import RunProbe, StartProcess
from trimast.agent.core.events import ProbeCompleted
from trimast.agent.core.gpus import GPU_VARIABLES
from trimast.agent.environments.activation import read_activation
from trimast.agent.environments.caches import CACHE_VARIABLE
from trimast.agent.errors import report_internal_error
from trimast.agent.runtime.command_line import (
    CannotStart,
    environment,
    program_and_arguments,
    user_of_sandbox,
)
from trimast.agent.runtime.exec import ExecFailed, ExecOrder, ExecProcesses
from trimast.agent.sandbox.sandboxes import Sandboxes, owner_of
from trimast.model.addresses import join_host_port
from trimast.model.checks import CheckResult, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.ids import JOBS, LaunchId
from trimast.model.jobs import secrets
from trimast.model.resources import NOTHING
from trimast.model.task import TaskInfo
from trimast.net.client.sessions import create_session
from trimast.net.user_sockets import create_socket_as
from trimast.process.fair_slots import FairSlots
from trimast.process.fatal import start_critical_task

CONCURRENT_CHECKS_MAX: Final = 128
"""The limit of concurrent checks, so that they do not overload a machine with many tasks."""
HOST: Final = "127.0.0.1"
_HEALTHY: Final = range(200, 400)


class ProbeFailed(Exception):
    """The check produced no result. The message gives a human-readable reason."""


class Prober:
    """Runs the checks of tasks.

    Args:
        count: Called for each check with its kind, its purpose and its result.
    """

    def __init__(
        self,
        sandboxes: Sandboxes,
        exec_processes: ExecProcesses,
        submit: Callable[[ProbeCompleted], None],
        count: Callable[[str, str, str], None],
    ) -> None:
        self._sandboxes = sandboxes
        self._count = count
        self._exec_processes = exec_processes
        self._submit = submit
        self._slots = FairSlots("checks", CONCURRENT_CHECKS_MAX)
        self._running: dict[LaunchId, set[asyncio.Task[None]]] = {}

    def start(self, order: RunProbe) -> None:
        launch = LaunchId(order.key, order.fence)
        check = start_critical_task(self._run(order))
        self._running.setdefault(launch, set()).add(check)
        check.add_done_callback(partial(self._forget, launch))

    def cancel(self, launch: LaunchId) -> None:
        """Cancel the running and waiting checks of a task, without results."""
        for check in self._running.get(launch, ()):
            check.cancel()

    async def close(self) -> None:
        """Cancel all running checks, without results."""
        running = [check for checks in self._running.values() for check in checks]
        for task in running:
            task.cancel()
        if running:
            await asyncio.wait(running)

    def _forget(self, launch: LaunchId, check: asyncio.Task[None]) -> None:
        self._running[launch].remove(check)
        if not self._running[launch]:
            del self._running[launch]

    async def _run(self, order: RunProbe) -> None:
        sandbox = self._sandboxes.path(order.agent_id, order.key, order.fence)
        timeout_s = order.timeout_ms / 1000 or None
        try:
            async with self._slots.hold(owner_of(sandbox)), asyncio.timeout(timeout_s):
                found = await self._probe(order, sandbox)
        except TimeoutError:
            ended = self._failed(order, f"no result within {order.timeout_ms} ms")
        except ProbeFailed as failure:
            ended = self._failed(order, str(failure))
        except Exception as error:
            ended = self._failed(order, report_internal_error(order.key, order.fence, error))
        else:
            detail = _describe_failure(found, order.probe)
            ended = ProbeCompleted(
                key=order.key,
                fence=order.fence,
                purpose=order.purpose,
                number=order.number,
                result=found,
                is_healthy=detail is None,
                detail=detail or "",
            )
        result = "healthy" if ended.is_healthy else "unhealthy"
        self._count(order.probe.kind.name.lower(), order.purpose, result)
        self._submit(ended)

    def _failed(self, order: RunProbe, reason: str) -> ProbeCompleted:
        kind = order.probe.kind
        result = CheckResult(kind, succeeded=False if kind is ProbeKind.TCP else None)
        detail = f"{kind.name} check failed: {reason}"[:1000]
        return ProbeCompleted(
            key=order.key,
            fence=order.fence,
            purpose=order.purpose,
            number=order.number,
            result=result,
            is_healthy=False,
            detail=detail,
        )

    async def _probe(self, order: RunProbe, sandbox: Path) -> CheckResult:
        """Run the check once, as the Unix user of its task. Raises ProbeFailed."""
        host = order.address or HOST
        try:
            match order.probe.kind:
                case ProbeKind.COMMAND:
                    code = await _run_command(order, sandbox, self._exec_processes)
                    return CheckResult(ProbeKind.COMMAND, code)
                case ProbeKind.HTTP:
                    status = await _get_http_status(order.probe, host, os.stat(sandbox).st_uid)
                    return CheckResult(ProbeKind.HTTP, status_code=status)
                case ProbeKind.TCP:
                    await _connect(order.probe.port, host, os.stat(sandbox).st_uid)
                    return CheckResult(ProbeKind.TCP, succeeded=True)
        except (ExecFailed, ValueError, aiohttp.ClientError, OSError) as error:
            raise ProbeFailed(str(error) or type(error).__name__) from error


def _describe_failure(result: CheckResult, probe: Probe) -> str | None:
    """Return why the task is unhealthy, or None if it is healthy."""
    if result.exit_code:
        return f"COMMAND check failed: the command exited with status {result.exit_code}"
    code = result.status_code
    if code is not None and code not in (probe.statuses or _HEALTHY):
        return f"HTTP check failed: the response status was {code}"
    return None


async def _get_http_status(probe: Probe, host: str, uid: int) -> int:
    """Return the status code of an HTTP check, without following redirects."""
    url = f"{probe.scheme}://{join_host_port(host, probe.port)}/{probe.path.removeprefix('/')}"
    as_user = {"socket_factory": partial(create_socket_as, uid)}
    async with (
        create_session(connector_options=as_user) as session,
        session.get(url, allow_redirects=False, ssl=False) as response,
    ):
        return response.status


async def _connect(port: int, host: str, uid: int) -> None:
    """Open a connection to an IP address, and close it. Raises OSError."""
    [address] = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    with create_socket_as(uid, address) as connection:
        connection.setblocking(False)
        await asyncio.get_running_loop().sock_connect(connection, (host, port))


async def _run_command(order: RunProbe, directory: Path, exec_processes: ExecProcesses) -> int:
    """Run the command in the task, with its sandbox, environment and user; discard the output.

    All processes of the command have exited or been killed when this returns or raises.

    Returns:
        The exit code, or the negated number of a signal.

    Raises:
        ExecFailed, ValueError, OSError: The command cannot be started.
    """
    command = order.probe.command
    assert command is not None
    as_task = _as_task(order, command)
    try:
        user = user_of_sandbox(directory, as_task)
    except (CannotStart, OSError) as error:
        raise ValueError(str(error)) from error
    program, arguments = program_and_arguments(as_task.task.command)
    variables = environment(as_task, directory, user)
    inherited = (*GPU_VARIABLES, secrets.DIRECTORY, *order.secret_variables)
    if order.key.framework_id == JOBS:
        inherited = (*inherited, CACHE_VARIABLE, "HOME", "XDG_RUNTIME_DIR")
        if activation := read_activation(directory):
            variables = activation.apply(variables)
    process = await exec_processes.start(
        ExecOrder(
            launch=LaunchId(order.key, order.fence),
            program=program,
            arguments=arguments,
            directory=directory,
            environment=variables,
            user=None if user is None else (user.uid, user.gid, user.groups),
            inherited=inherited,
        )
    )
    try:
        return await process.ended
    finally:
        await exec_processes.end(process)


def _as_task(order: RunProbe, command: CommandInfo) -> StartProcess:
    """Describe the command as a task, so that it gets a task's environment and user."""
    # The task's URIs have already been fetched.
    what = replace(command, environment=order.environment + command.environment, uris=())
    task = TaskInfo(order.key.task_id, order.key.task_id, order.agent_id, NOTHING, what)
    return StartProcess(
        agent_id=order.agent_id,
        key=order.key,
        fence=order.fence,
        task=task,
        user=order.user,
        group=order.group,
    )
