"""Connects to the TCP ports of a task, including those on its loopback address."""

import asyncio
import errno
import os
import socket
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

from aiohttp import AddrInfoType

from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import Task
from trimast.agent.launcher.namespaces import join_network
from trimast.agent.launcher.processes import is_running
from trimast.agent.runtime.usage import FindMainPids
from trimast.model.ids import LaunchId
from trimast.model.ports import PORTS
from trimast.model.resource_syntax import resources_from_text
from trimast.net.user_sockets import create_socket_as

LOOPBACK_HOSTS: Final = ("127.0.0.1", "::1")
CONNECT_MAX_S: Final = 2.0

_CreateSocket = Callable[[AddrInfoType], Awaitable[socket.socket]]


class PortForbidden(Exception):
    """The port does not belong to the task."""


class PortUnreachable(Exception):
    """No connection to the port was established. A later attempt may succeed."""


class _NetworkInaccessible(PortUnreachable):
    """The agent cannot enter the task's network namespace."""


class TaskPorts:
    """Opens connections to running tasks, from sockets that belong to `uid`.

    Its methods raise PortForbidden and PortUnreachable.
    """

    def __init__(self, state: AgentState, find_main_pids: FindMainPids) -> None:
        self._state = state
        self._find_main_pids = find_main_pids

    async def connect(self, task: Task, port: int, /, uid: int) -> socket.socket:
        """Connect to a port on which the task listens."""
        if not task.metadata.has_own_network:
            return await self._connect_on_host(task, port, uid)
        launch = LaunchId(task.key, task.fence)
        main_pids = await self._find_main_pids({launch: task.pid})
        create_socket = partial(_create_socket_in_task, task, main_pids[launch], uid)
        return await _connect_to_any(create_socket, task.address, port)

    async def connect_behind(self, task: Task, agent_port: int, /, uid: int) -> socket.socket:
        """Connect to the task's port to which one of the agent's ports leads."""
        port = dict(task.metadata.mapped_ports).get(agent_port)
        if port is not None:
            with suppress(_NetworkInaccessible):
                return await self.connect(task, port, uid)
        elif not task.address:
            return await self.connect(task, agent_port, uid)
        # The agent lacks privileges, or release 1.0 has started the task and recorded no mappings.
        # The published port still reaches a server that listens on all addresses.
        return await self._connect_on_host(task, agent_port, uid)

    async def _connect_on_host(self, task: Task, port: int, uid: int) -> socket.socket:
        # The other ports of the machine belong to other users, or to the system.
        ranges = dict(resources_from_text(task.metadata.resources).ranges)
        if not any(first <= port <= last for first, last in ranges.get(PORTS, ())):
            raise PortForbidden(
                f"port {port} of the machine is not allocated to the task: submit the job with"
                " --ports 1 and listen on $PORT, or submit it with --network bridge"
            )

        async def create_socket(address: AddrInfoType) -> socket.socket:
            return create_socket_as(uid, address)

        return await _connect_to_any(create_socket, self._state.address, port)


async def _connect_to_any(create_socket: _CreateSocket, last_host: str, port: int) -> socket.socket:
    """Try the loopback addresses, and then `last_host` if there is one."""
    errors: list[OSError] = []
    for host in filter(None, (*LOOPBACK_HOSTS, last_host)):
        try:
            return await _connect(create_socket, host, port)
        except OSError as error:
            errors.append(error)
    # The later errors may only say that the machine has no IPv6.
    if isinstance(errors[0], ConnectionRefusedError):
        raise PortUnreachable(f"nothing listens on port {port}")
    if isinstance(errors[0], TimeoutError):
        raise PortUnreachable(f"port {port} accepts no connection within {CONNECT_MAX_S:g} s")
    raise PortUnreachable(f"cannot connect to port {port}: {errors[0]}")


async def _connect(create_socket: _CreateSocket, host: str, port: int) -> socket.socket:
    [address] = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    connection = await create_socket(address)
    try:
        connection.setblocking(False)
        async with asyncio.timeout(CONNECT_MAX_S):
            await asyncio.get_running_loop().sock_connect(connection, (host, port))
    except BaseException:
        connection.close()
        raise
    return connection


async def _create_socket_in_task(
    task: Task, main_pid: int, uid: int, address: AddrInfoType
) -> socket.socket:
    """Return a socket of the task's network. A socket stays where it was created."""

    def create() -> socket.socket:
        try:
            with _open_network(task, main_pid) as namespace:
                join_network(namespace)
        except OSError as error:
            reason = f"the agent cannot enter the task's network: {error.strerror}"
            raise _NetworkInaccessible(reason) from error
        return create_socket_as(uid, address)

    # The thread remains in the task's network, so it must never do other work.
    thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="task-network")
    created = thread.submit(create)
    thread.shutdown(wait=False)
    return await asyncio.wrap_future(created)


@contextmanager
def _open_network(task: Task, main_pid: int) -> Iterator[int]:
    """Yield a descriptor of the task's own network namespace. Raises OSError."""
    namespace = os.open(f"/proc/{main_pid}/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        # This is checked after opening, because another process may have taken the pid.
        has_exited = not is_running(task.pid, task.start_ticks)
        # While a container starts or exits, the pid is that of podman, on the host's network.
        is_of_host = os.path.samestat(os.fstat(namespace), os.stat("/proc/self/ns/net"))
        if is_of_host or has_exited:
            raise OSError(errno.ESRCH, os.strerror(errno.ESRCH))
        yield namespace
    finally:
        os.close(namespace)
