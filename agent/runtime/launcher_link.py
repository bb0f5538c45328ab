"""The agent's connection to its launcher. Starts a launcher if there is none, or if it has died."""

import asyncio
import contextlib
import os
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Final

import structlog

from trimast.agent.launcher import messages as msg
from trimast.agent.launcher.cgroups.interface import PROCESS
from trimast.agent.launcher.server import peer_pid
from trimast.agent.launcher.unix_sockets import shorten_socket_path
from trimast.agent.launcher.wire import REPORTS, SOCKET_NAME, FrameReader, to_frame
from trimast.agent.migrations import can_mount_sandbox, validate_launcher
from trimast.model.ids import FrameworkId, LaunchId, TaskId, TaskKey
from trimast.process.build import build_version
from trimast.process.fatal import start_critical_task
from trimast.process.modules import isolated_module_command
from trimast.process.system_calls import pidfd_open, spawn_session

log = structlog.get_logger()

LOG_NAME: Final = "log"
IDLE_S: Final = 60.0
"""A launcher without an agent and without a running task exits after this time."""
ATTEMPTS: Final = 5
"""The number of attempts to connect. After each failure, a launcher is started."""
RESPONSE_TIMEOUT_S: Final = 10.0
BACKOFF_MAX_S: Final = 5.0
SHORT_CONNECTION_S: Final = 0.5
"""After a connection that lasted less than this, the next attempt is delayed by this time."""
_READ_BYTES: Final = 256 * 1024
_PING: Final = msg.WatchTask(
    LaunchId(TaskKey(FrameworkId(""), TaskId("")), 0),
    pid=0,
    start_ticks=0,
    boot_id="",
    directory="",
)
"""A query for a task that cannot exist. A launcher responds to it in constant time."""
_INCOMPATIBLE_REMEDY: Final = (
    "Its tasks keep running. Start the agent of the launcher's version, with --recover cleanup if"
    " you want to stop them"
)


class LauncherUnusable(Exception):
    """No launcher is running, and none could be started. The message gives the reason."""


class LauncherLink:
    """The connection to the launcher.

    Args:
        directory: The launcher's directory, which stays the same across agent restarts.
        cgroups_root: The parent of the tasks' cgroups; "" for none.
        on_open: Called for each new connection, with True for a reconnection. The launcher has then
            received no orders from this agent yet.

    Attributes:
        pid: The launcher's pid; 0 while there is no launcher.
        starts: The number of launchers started since the agent started.
        isolation: How the launcher limits tasks; one of the kinds in
            `agent/launcher/cgroups/interface.py`.
        isolation_reason: The reason why `isolation` is only PROCESS, if it is.
        can_close_devices: Whether the launcher can deny tasks access to devices.
        can_mount: Whether the launcher can make directories read-only for a task.
        can_mount_sandbox: Whether the launcher can show a task its sandbox at a fixed path.
        holds_leases: Whether the launcher can freeze tasks whose lease has expired.
        is_outdated: Whether the launcher is of another build than this agent.
    """

    def __init__(
        self,
        directory: Path,
        *,
        on_report: Callable[[msg.Report], None],
        on_open: Callable[[bool], None],
        idle_s: float = IDLE_S,
        cgroups_root: str = "",
    ) -> None:
        self.isolation = PROCESS
        self.isolation_reason = ""
        self.can_close_devices = False
        self.can_mount = False
        self.can_mount_sandbox = False
        self.holds_leases = False
        self.is_outdated = False
        self._is_replacing = False
        self._hello = msg.Hello()
        self._cgroups_root = cgroups_root
        self.pid = 0
        self.starts = 0
        self._directory = directory
        self._on_report = on_report
        self._on_open = on_open
        self._idle_s = idle_s
        self._writer: asyncio.StreamWriter | None = None
        self._running: asyncio.Task[None] | None = None
        self._unsent: list[bytes] = []
        self._keepers: dict[int, int] = {}
        """The pidfd of each keeper (the parent process of a launcher), by pid."""
        self._has_responded = asyncio.Event()

    def watch_disk(self, floor: tuple[int, int]) -> None:
        """Ask for reports when fewer bytes or inodes are free. Call this before `open`."""
        self._hello = msg.Hello(msg.VERSION, *floor)

    async def open(self) -> None:
        """Connect to the launcher, starting one if necessary. Raises LauncherUnusable."""
        reader, messages = await self._connect()
        self._on_open(False)
        self._running = start_critical_task(self._run(reader, messages))

    def send(self, order: msg.Order) -> None:
        """Send an order. Without a launcher it is dropped, and `on_open` resends what matters."""
        if self._writer is not None and not self._writer.is_closing():
            if not self._unsent:
                # Each write wakes the launcher, so the orders of one iteration share a write.
                asyncio.get_running_loop().call_soon(self._flush)
            self._unsent.append(to_frame(order))

    async def ping(self) -> None:
        """Wait until the launcher, or its successor, sends any report. There is no timeout."""
        self._has_responded.clear()
        self.send(_PING)
        await self._has_responded.wait()

    def kill_launcher(self) -> None:
        """Send SIGKILL to the launcher alone, and start another one."""
        assert self.pid
        self._is_replacing = True
        self.is_outdated = False
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.pid, signal.SIGKILL)

    def _flush(self) -> None:
        frames = self._unsent
        self._unsent = []
        if frames and self._writer is not None and not self._writer.is_closing():
            self._writer.write(b"".join(frames))

    async def close(self, last: msg.Order) -> None:
        """Send `last` and disconnect. If `last` is `Shutdown`, wait for the launcher to exit."""
        running = self._running
        # This tells `_run` not to reconnect when the connection closes.
        self._running = None
        if running is None:
            return
        self.send(last)
        if isinstance(last, msg.Shutdown) and self._writer is not None:
            await asyncio.wait([running], timeout=RESPONSE_TIMEOUT_S)
        running.cancel()
        await asyncio.wait([running])
        self._disconnect()
        for keeper in list(self._keepers):
            self._reap(keeper)

    def _disconnect(self) -> None:
        self._flush()
        writer = self._writer
        self._writer = None
        if writer is not None:
            writer.close()

    async def _run(self, reader: asyncio.StreamReader, messages: FrameReader[msg.Report]) -> None:
        loop = asyncio.get_running_loop()
        while True:
            start_s = loop.time()
            reason = await self._listen(reader, messages)
            self.pid = 0
            self.is_outdated = False
            self._disconnect()
            if self._running is None:
                return  # The launcher has exited at our request.
            if self._is_replacing:
                self._is_replacing = False
                reader, messages = await self._reconnect(0.0)
            else:
                log.warning("launcher_lost", reason=reason)
                # If an order kills the launcher, repeating it kills the next one, too.
                was_short = loop.time() - start_s < SHORT_CONNECTION_S
                delay_s = SHORT_CONNECTION_S if was_short else 0.0
                reader, messages = await self._reconnect(delay_s)
                log.warning("launcher_reconnected", pid=self.pid)
            self._on_open(True)

    async def _listen(self, reader: asyncio.StreamReader, messages: FrameReader[msg.Report]) -> str:
        """Forward reports until the connection closes, and return why it closed."""
        try:
            while data := await reader.read(_READ_BYTES):
                self._has_responded.set()
                for report in messages.feed(data):
                    self._on_report(report)
        except (OSError, msg.BadMessage) as error:
            return str(error)
        return "it has exited"

    async def _reconnect(
        self, wait_s: float
    ) -> tuple[asyncio.StreamReader, FrameReader[msg.Report]]:
        while True:
            await asyncio.sleep(wait_s)
            try:
                return await self._connect()
            except LauncherUnusable as error:
                log.error("launcher_unusable", reason=str(error))
                wait_s = min(BACKOFF_MAX_S, 2 * wait_s + 0.1)

    async def _connect(self) -> tuple[asyncio.StreamReader, FrameReader[msg.Report]]:
        """Connect to the launcher, starting one if there is none. Raises LauncherUnusable."""
        reason = ""
        for _ in range(ATTEMPTS):
            try:
                return await self._dial()
            except (OSError, msg.BadMessage, TimeoutError) as error:
                reason = str(error) or type(error).__name__
            try:
                self._reap_on_exit(await asyncio.to_thread(self._start))
            except OSError as error:
                reason = str(error)
        log_path = self._directory / LOG_NAME
        raise LauncherUnusable(f"no launcher can be reached: {reason}; its log is {log_path}")

    async def _dial(self) -> tuple[asyncio.StreamReader, FrameReader[msg.Report]]:
        reader, writer = await _open_socket(self._directory)
        try:
            messages = FrameReader(REPORTS)
            greeting, others = await _greet(reader, writer, messages, self._hello)
            self._on_greeting(greeting)
            for report in (*(greeting.shortages or ()), *others):
                if isinstance(report, msg.ShortageReport):  # `on_open` queries everything else.
                    self._on_report(report)
        except BaseException:
            writer.close()
            raise
        self._writer = writer
        return reader, messages

    def _on_greeting(self, greeting: msg.Greeting) -> None:
        if greeting.version != msg.VERSION:
            raise LauncherUnusable(
                f"the launcher (process {greeting.pid}) has protocol version {greeting.version},"
                f" but this agent has version {msg.VERSION}. {_INCOMPATIBLE_REMEDY}"
            )
        self.pid = greeting.pid
        self.isolation = greeting.isolation
        self.isolation_reason = greeting.isolation_reason
        self.can_close_devices = greeting.can_close_devices
        self.can_mount = greeting.can_mount
        self.can_mount_sandbox = can_mount_sandbox(greeting)
        self.holds_leases = greeting.holds_leases
        self.is_outdated = greeting.build != build_version()
        for damage in greeting.damage:
            log.error("launcher_record_damaged", kept=damage)

    def _start(self) -> int:
        """Start a launcher, and return the pid of its keeper. Raises OSError.

        Block until the launcher accepts connections, or has exited because another launcher is
        running.
        """
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        log_file = os.open(self._directory / LOG_NAME, _LOG_FLAGS, 0o600)
        devnull = os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)
        ready, ready_out = os.pipe2(os.O_CLOEXEC)
        try:
            command = isolated_module_command("trimast.agent.launcher.keeper")
            command += [
                str(self._directory),
                str(self._idle_s),
                self._cgroups_root,
                build_version(),
            ]
            keeper = spawn_session(command[0], command, {}, files=(devnull, ready_out, log_file))
        finally:
            for file in (log_file, devnull, ready_out):
                os.close(file)
        with open(ready, "rb") as ready_pipe:
            if ready_pipe.read(1):
                self.starts += 1
                log.info("launcher_started", keeper=keeper)
        return keeper

    def _reap_on_exit(self, keeper: int) -> None:
        """Reap the keeper when it exits.

        It exits with its launcher or, if the launcher was killed, with the last task.
        """
        self._keepers[keeper] = pidfd_open(keeper)
        asyncio.get_running_loop().add_reader(self._keepers[keeper], self._reap, keeper)

    def _reap(self, keeper: int) -> None:
        """Reap the keeper if it has exited; otherwise only stop watching it."""
        handle = self._keepers.pop(keeper)
        asyncio.get_running_loop().remove_reader(handle)
        os.close(handle)
        with contextlib.suppress(ChildProcessError):
            os.waitpid(keeper, os.WNOHANG)


async def check_running_launcher(directory: Path, floor: tuple[int, int]) -> None:
    """Raise LauncherUnusable if a launcher is running that is too old to be replaced.

    Args:
        floor: See `LauncherLink.watch_disk`.
    """
    # `LauncherLink.open` deals with a launcher that is missing or does not respond.
    with contextlib.suppress(OSError, msg.BadMessage):
        reader, writer = await _open_socket(directory)
        with contextlib.closing(writer):
            hello = msg.Hello(msg.VERSION, *floor)
            greeting, _ = await _greet(reader, writer, FrameReader(REPORTS), hello)
            if greeting.version == msg.VERSION and (error := validate_launcher(greeting)):
                writer.write(to_frame(msg.Detach()))  # The connection has revoked an earlier one.
                raise LauncherUnusable(error)


async def _open_socket(directory: Path) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    with shorten_socket_path(f"{directory}/{SOCKET_NAME}") as path:
        return await asyncio.open_unix_connection(path)


async def _greet(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    messages: FrameReader[msg.Report],
    hello: msg.Hello,
) -> tuple[msg.Greeting, list[msg.Report]]:
    """Return the greeting, and the reports that came with it. Raises OSError, BadMessage."""
    writer.write(to_frame(hello))
    first: list[msg.Report] = []
    async with asyncio.timeout(RESPONSE_TIMEOUT_S):
        while not first:
            data = await reader.read(_READ_BYTES)
            if not data:
                raise ConnectionResetError(_describe_hang_up(writer))
            first = messages.feed(data)
    greeting, *others = first
    if not isinstance(greeting, msg.Greeting):
        raise msg.BadMessage(f"the launcher's first message is {greeting}")
    return greeting, others


def _describe_hang_up(writer: asyncio.StreamWriter) -> str:
    """Explain why a launcher may close a connection instead of responding to `Hello`."""
    return (
        f"the launcher (process {peer_pid(writer.get_extra_info('socket'))}) closed the connection"
        " during the handshake, so it is probably of an incompatible version of Trimast."
        f" {_INCOMPATIBLE_REMEDY}"
    )


_LOG_FLAGS: Final = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
