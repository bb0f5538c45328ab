"""Keeps the forwarder's table in step with the tasks of this agent and the leader's addresses.

All tasks that use a service share a port, which stays the same until the last of them is gone. The
routes are in a file before a task starts, so that the next agent or forwarder continues them. The
file needs no fsync, since no task survives its machine.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
import structlog
from msgspec import Struct, field
from msgspec.structs import replace

from trimast.agent.core.effects import StartProcess
from trimast.agent.launcher import proc_stat
from trimast.agent.launcher.unix_sockets import listen_on_unix_socket, shorten_socket_path
from trimast.agent.runtime.uses.table import LINE_BYTES_MAX, SOCKET_NAME, Binding, Route, Table
from trimast.model.addresses import is_loopback
from trimast.model.agent_link import RouteService
from trimast.model.container import Network
from trimast.model.ids import LaunchId
from trimast.model.jobs.uses import ServiceUse, add_addresses
from trimast.model.task import TaskInfo, network_of
from trimast.process.background_tasks import BackgroundTasks
from trimast.process.durable_files import replace_file
from trimast.process.modules import isolated_module_command
from trimast.process.system_calls import pidfd_open, spawn_session

log = structlog.get_logger()

MODULE: Final = "trimast.agent.runtime.uses.forwarder"
CHECK_EVERY_S: Final = 0.25
RESPONSE_TIMEOUT_S: Final = 30.0
LINGER_S: Final = 3.0
"""How long a route outlives its last task, so that short tasks share a forwarder."""

Follow = Callable[[tuple[ServiceUse, ...]], None]
"""Tells the leader, if there is one, all services that the tasks use."""


class SharedRoute(Struct):
    """A route with the launches that have its address."""

    use: ServiceUse
    route: Route
    launches: set[LaunchId] = field(default_factory=set)


class ServiceRoutes:
    """The routes of this agent.

    Args:
        find_gateway: Returns this machine's address on the bridge of a task.
        find_launcher: Returns the pid of the launcher, or 0.

    Attributes:
        address: The agent's own IP address, which tasks on every network can reach.
    """

    def __init__(
        self,
        directory: Path,
        *,
        follow: Follow,
        find_gateway: Callable[[TaskInfo], Awaitable[str]],
        find_launcher: Callable[[], int],
    ) -> None:
        self.address = ""
        self._directory = directory.absolute()
        self._follow = follow
        self._find_gateway = find_gateway
        self._find_launcher = find_launcher
        self._forwarder = ForwarderLink(self._directory)
        self._routes: dict[str, SharedRoute] = {}
        self._unknown: set[LaunchId] = set()
        self._followed: tuple[ServiceUse, ...] = ()
        self._unused_since_s: dict[str, float] = {}
        self._saved = b""
        self._changed = asyncio.Event()
        self._lock = asyncio.Lock()
        self._maintenance = BackgroundTasks()

    def open(self) -> None:
        """Load the routes from before a restart."""
        # A power cut may have damaged the file, but has then ended all tasks.
        with suppress(OSError, msgspec.DecodeError):
            self._saved = (self._directory / "routes").read_bytes()
            self._routes = msgspec.json.decode(self._saved, type=dict[str, SharedRoute])
        self._unknown = {launch for shared in self._routes.values() for launch in shared.launches}

    def keep(self, launch: LaunchId) -> None:
        """Mark a task as still known to the agent after a restart."""
        self._unknown.discard(launch)

    def drop_unknown(self) -> None:
        """Resume the routes, after a restart of the agent or of the launcher."""
        while self._unknown:
            self.forget(self._unknown.pop())
        if self._routes:
            self._note_change()

    async def provide(self, order: StartProcess) -> StartProcess:
        """Return an order with the variables for its `uses`. Raises CannotStart, OSError."""
        host = self.address or "127.0.0.1"
        if is_loopback(host) and network_of(order.task) is Network.BRIDGE:
            host = await self._find_gateway(order.task)
        routes: dict[ServiceUse, Route] = {}
        for use in order.options.uses:
            key = f"{host} {use.name} {use.owner} {use.index}"
            shared = self._routes.setdefault(key, SharedRoute(use, Route(key, host)))
            shared.launches.add(LaunchId(order.key, order.fence))
            self._unused_since_s.pop(key, None)
            routes[use] = shared.route
        if not all(route.port for route in routes.values()):
            self._followed = ()  # A new route needs the addresses, even if another one has them.
        self._note_change()
        errors = await self._apply()
        for use, route in routes.items():
            if route.key in errors:
                raise OSError(f"the forwarder for {use.name} {errors[route.key]}")
        await self._save()
        addresses = {use: (host, route.port) for use, route in routes.items()}
        variables = add_addresses(order.task.command.environment, addresses)
        command = replace(order.task.command, environment=variables)
        return replace(order, task=replace(order.task, command=command))

    def forget(self, launch: LaunchId) -> None:
        for shared in self._routes.values():
            shared.launches.discard(launch)

    def update(self, order: RouteService) -> None:
        for shared in self._routes.values():
            if shared.use == order.use and shared.route.addresses != order.addresses:
                shared.route.addresses = order.addresses
                self._note_change()

    def announce(self) -> None:
        """Follow the services on a new link."""
        if self._followed:
            self._follow(self._followed)

    async def close(self, *, end: bool) -> None:
        """Leave the forwarder running, unless all tasks have terminated or need none."""
        await self._maintenance.close()
        if self._routes and (end or not any(shared.launches for shared in self._routes.values())):
            self._routes.clear()
            with suppress(OSError):
                await self._apply()
                await self._save()
        self._forwarder.disconnect()

    def _note_change(self) -> None:
        uses = tuple(sorted({shared.use for shared in self._routes.values()}))
        if uses != self._followed:
            self._followed = uses
            self._follow(uses)
        self._changed.set()
        if all(task.done() for task in self._maintenance):
            self._maintenance.start(self._maintain())

    async def _maintain(self) -> None:
        """Apply changes, and replace a forwarder that has died, for as long as there are routes."""
        problem = ""
        while self._routes or self._changed.is_set():
            with suppress(TimeoutError):
                await asyncio.wait_for(self._changed.wait(), CHECK_EVERY_S)
            self._drop_unused()
            if not (self._changed.is_set() or problem or self._forwarder.is_lost):
                continue
            self._changed.clear()
            earlier_problem = problem
            try:
                problem = "; ".join((await self._apply()).values())
                await self._save()
            except OSError as error:
                problem = str(error) or type(error).__name__
            if problem and problem != earlier_problem:
                log.error("forwarder_failed", reason=problem, directory=str(self._directory))

    def _drop_unused(self) -> None:
        now_s = asyncio.get_running_loop().time()
        for key in [key for key, shared in self._routes.items() if not shared.launches]:
            if now_s - self._unused_since_s.setdefault(key, now_s) >= LINGER_S:
                del self._routes[key], self._unused_since_s[key]
                self._note_change()

    async def _apply(self) -> dict[str, str]:
        """Send the table, and return the errors of routes by key. Raises OSError."""
        async with self._lock:
            routes = [shared.route for shared in self._routes.values()]
            bindings = await self._forwarder.send(Table(routes, self._find_keeper()))
            errors: dict[str, str] = {}
            for route, binding in zip(routes, bindings, strict=True):
                route.port = route.port or binding.port
                if binding.error:
                    errors[route.key] = binding.error
            return errors

    async def _save(self) -> None:
        async with self._lock:
            data = msgspec.json.encode(self._routes)
            if data != self._saved:
                path = self._directory / "routes"
                await asyncio.to_thread(replace_file, path, data, draft=f"{path}.new", sync=False)
                self._saved = data

    def _find_keeper(self) -> tuple[int, int] | None:
        launcher = proc_stat.stat_of(self._find_launcher())
        if launcher is None:
            return None
        pid = int(launcher[proc_stat.PARENT])
        keeper = proc_stat.stat_of(pid)
        return None if keeper is None else (pid, int(keeper[proc_stat.START_TICKS]))


class ForwarderLink:
    """The connection to the forwarder. It starts one if none is listening."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    @property
    def is_lost(self) -> bool:
        return self._streams is None or self._streams[0].at_eof()

    async def send(self, table: Table) -> list[Binding]:
        """Replace the table. Raises OSError."""
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                if self._streams is None or self.is_lost:
                    self.disconnect()
                    self._streams = await self._connect()
                reader, writer = self._streams
                writer.write(msgspec.json.encode(table) + b"\n")
                line = await reader.readline()
            if not line.endswith(b"\n"):
                raise OSError(f"the forwarder has exited; see {self._directory}/log")
        except BaseException:
            self.disconnect()  # A late response must not be taken for that to the next table.
            raise
        if not table.routes:
            # The forwarder exits after this connection, and must not get another one.
            (self._directory / SOCKET_NAME).unlink(missing_ok=True)
            self.disconnect()
        return msgspec.json.decode(line, type=list[Binding])

    def disconnect(self) -> None:
        if self._streams is not None:
            self._streams[1].close()
            self._streams = None

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        try:
            return await self._dial()
        except FileNotFoundError, ConnectionRefusedError:
            _reap_on_exit(await asyncio.to_thread(self._start))
        return await self._dial()

    async def _dial(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        with shorten_socket_path(str(self._directory / SOCKET_NAME)) as path:
            return await asyncio.open_unix_connection(path, limit=LINE_BYTES_MAX)

    def _start(self) -> int:
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        path = self._directory / SOCKET_NAME
        path.unlink(missing_ok=True)
        command = [*isolated_module_command(MODULE), str(self._directory)]
        with listen_on_unix_socket(str(path)) as control, path.with_name("log").open("wb") as file:
            files = (control.fileno(), file.fileno(), file.fileno())
            pid = spawn_session(command[0], command, {}, files=files)
        log.info("forwarder_started", pid=pid)
        return pid


def _reap_on_exit(pid: int) -> None:
    loop = asyncio.get_running_loop()
    handle = pidfd_open(pid)

    def reap() -> None:
        loop.remove_reader(handle)
        os.close(handle)
        with suppress(ChildProcessError):
            os.waitpid(pid, os.WNOHANG)

    loop.add_reader(handle, reap)
