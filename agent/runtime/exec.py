"""Runs commands in tasks: the launcher starts them, and the agent connects to their pipes."""

import asyncio
import errno
import os
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from msgspec import Struct, field

from trimast.agent.launcher import messages as msg
from trimast.agent.runtime.pipes import Pipes, open_pipes, open_terminal
from trimast.agent.sandbox.file_offers import offer_files, remove_stale_offers
from trimast.model.ids import LaunchId

END_TIMEOUT_S: Final = 5.0
KILLED: Final = -9


class ExecFailed(Exception):
    """A command could not be started.

    Attributes:
        errno: The kernel's error number, or 0.
        is_program: True if only this program cannot be run; False if no command can.
    """

    def __init__(self, reason: str, errno: int = 0, *, is_program: bool = False) -> None:
        super().__init__(reason)
        self.errno = errno
        self.is_program = is_program


class ExecOrder(Struct, frozen=True):
    """A request to run a command in a task.

    Attributes:
        environment, user: None to use the task's.
        has_pipes: False to provide no input and discard the output.
        has_terminal: Use a controlling terminal instead of pipes.
        terminal_size: Rows and columns.
        inherited: See `StartExec`.
    """

    launch: LaunchId
    program: str
    arguments: list[str]
    directory: Path
    environment: dict[str, str] | None = None
    user: msg.User | None = None
    has_pipes: bool = False
    has_terminal: bool = False
    terminal_size: tuple[int, int] | None = None
    inherited: tuple[str, ...] = ()


class ExecProcess(Struct):
    """A command that runs in a task.

    Attributes:
        pid: 0 until the command runs.
        ended: The exit code, or the negated number of the signal that killed the command.
        remote_files: The command's ends of its pipes, open until the launcher has received them.
    """

    number: int
    started: asyncio.Future[None]
    ended: asyncio.Future[int]
    pid: int = 0
    pipes: Pipes | None = None
    remote_files: list[int] = field(default_factory=list)

    def close_remote_files(self) -> None:
        while self.remote_files:
            os.close(self.remote_files.pop())


class ExecProcesses:
    """The commands that currently run in tasks.

    Args:
        send: Sends an order to the launcher, if one is connected.
        directory: A private directory of the agent, for the sockets that pass the pipes.
    """

    def __init__(
        self, send: Callable[[msg.StartExec | msg.SignalExec], None], directory: Path
    ) -> None:
        self._send = send
        self._directory = directory
        self._number = 0
        self._running: dict[int, ExecProcess] = {}

    def open(self) -> None:
        """Clean up after an earlier agent."""
        remove_stale_offers(self._directory)

    async def start(self, order: ExecOrder) -> ExecProcess:
        """Start a command. The caller must call `end` afterwards. Raises ExecFailed."""
        self._number += 1
        loop = asyncio.get_running_loop()
        process = ExecProcess(self._number, loop.create_future(), loop.create_future())
        self._running[process.number] = process
        try:
            process.pipes = await _open_files(order, process.remote_files)
            with self._offer_remote_files(process) as files_socket:
                self._send(_start_order(process, order, files_socket))
                await process.started
        except BaseException:
            await self.end(process)
            raise
        finally:
            process.close_remote_files()
        return process

    async def end(self, process: ExecProcess) -> None:
        """Kill the command's process group if it is still running, and close its pipes."""
        if not process.ended.done():
            self._send(msg.SignalExec(process.number))
            await asyncio.wait([process.ended], timeout=END_TIMEOUT_S)
        self._running.pop(process.number, None)
        if process.pipes is not None:
            process.pipes.close()

    def signal(self, process: ExecProcess, number: int = signal.SIGKILL) -> None:
        """Send a signal to the command's process group."""
        self._send(msg.SignalExec(process.number, int(number)))

    def on_report(self, report: msg.ExecReport) -> None:
        process = self._running.get(report.number)
        if process is None or process.ended.done():
            return
        match report.phase:
            case msg.LaunchPhase.RUNNING:
                process.pid = report.pid
                if not process.started.done():
                    process.started.set_result(None)
            case msg.LaunchPhase.FAILED:
                is_program = report.at == "program"
                _fail(process, ExecFailed(report.reason, report.errno, is_program=is_program))
            case _:
                process.ended.set_result(report.code)

    def on_launcher_lost(self) -> None:
        """Fail all commands, which have terminated with the launcher."""
        for process in list(self._running.values()):
            if not process.ended.done():
                _fail(process, ExecFailed("the task's launcher has exited"))

    @contextmanager
    def _offer_remote_files(self, process: ExecProcess) -> Iterator[str]:
        """Yield the value for `StartExec.files_socket`."""
        if not process.remote_files:
            yield ""
            return
        with ExitStack() as offer:
            try:
                path = offer.enter_context(offer_files(self._directory, process.remote_files))
            except OSError as error:
                # A full disk may have no room for a socket, and most launchers also work without.
                path = offer.enter_context(_explain_denial(error))
            yield path


@contextmanager
def _explain_denial(socket_error: OSError) -> Iterator[str]:
    """Yield no socket, and name the reason for that if the launcher is then denied the files."""
    try:
        yield ""
    except ExecFailed as failure:
        if failure.errno != errno.EACCES or failure.is_program:
            raise
        reason = f"the agent cannot create a socket on its disk: {socket_error.strerror}"
        raise ExecFailed(f"{failure}; {reason}", failure.errno) from None


def _fail(process: ExecProcess, failure: ExecFailed) -> None:
    if not process.started.done():
        process.started.set_exception(failure)
    process.ended.set_result(KILLED)


def _start_order(process: ExecProcess, order: ExecOrder, files_socket: str) -> msg.StartExec:
    stdin, stdout, stderr = process.remote_files or (None, None, None)
    return msg.StartExec(
        number=process.number,
        launch=order.launch,
        program=order.program,
        arguments=tuple(order.arguments),
        environment=order.environment,
        directory=str(order.directory),
        user=order.user,
        files=(stdin, stdout, stderr),
        inherited=order.inherited,
        files_socket=files_socket,
    )


async def _open_files(order: ExecOrder, remote_files: list[int]) -> Pipes | None:
    """Open the terminal or pipes that the order requests. Raises ExecFailed."""
    try:
        if order.has_terminal:
            return await open_terminal(remote_files, order.terminal_size)
        if order.has_pipes:
            return await open_pipes(remote_files)
        return None
    except OSError as error:
        raise ExecFailed(str(error), error.errno or 0) from error
