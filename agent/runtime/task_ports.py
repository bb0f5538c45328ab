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
from trimast.agent.launcher.processes import is_running, list_tree
from trimast.agent.runtime.loopbacks import TASK_ADDRESS
from trimast.agent.runtime.usage import FindMainPids
from trimast.auth.connection_owner import ConnectionOwners
from trimast.model.ids import JOBS, LaunchId
from trimast.model.ports import PORTS
from trimast.model.resource_syntax import resources_from_text
from trimast.net.user_sockets import create_socket_as
from trimast.process.user_paths import access_as

LOOPBACK_HOSTS: Final = ("127.0.0.1", "::1")
CONNECT_MAX_S: Final = 2.0

_CreateSocket = Callable[[AddrInfoType], Awaitable[socket.socket]]
_Listeners = dict[str, dict[int, int]]
"""For each address of the machine, the inodes and uids of the sockets that listen on a port."""


class PortForbidden(Exception):
    """The port does not belong to the task."""


class PortUnreachable(Exception):
    """No connection to the port was established. A later attempt may succeed."""


class _NothingListens(PortUnreachable):
    def __init__(self, port: int) -> None:
        super().__init__(f"nothing listens on port {port}")


class _NetworkInaccessible(PortUnreachable):
    """The agent cannot enter the task's network namespace."""


class TaskPorts:
    """Opens connections to running tasks, from sockets that belong to `uid`.

    Its methods raise PortForbidden and PortUnreachable.
    """

    def __init__(self, state: AgentState, find_main_pids: FindMainPids) -> None:
        self._state = state
        self._owners = ConnectionOwners()
        self._find_main_pids = find_main_pids

    async def connect(self, task: Task, port: int, /, uid: int) -> socket.socket:
        """Connect to a port on which the task listens."""
        address = task.address
        if not task.metadata.has_own_network:
            if not _has_own_loopback(task):
                return await self._connect_on_host(task, port, uid)
            address = TASK_ADDRESS
        create_socket = partial(_create_socket_in_task, task, await self._find_main_pid(task), uid)
        return await _connect_to_any(create_socket, _list_hosts(address), port)

    async def connect_behind(self, task: Task, agent_port: int, /, uid: int) -> socket.socket:
        """Connect to the task's port to which one of the agent's ports leads."""
        port = dict(task.metadata.mapped_ports).get(agent_port)
        if port is not None:
            with suppress(_NetworkInaccessible):
                return await self.connect(task, port, uid)
        elif not task.address:
            return await self.connect(task, agent_port, uid)
        # The agent lacks privileges, or the task's record has no mappings.
        # The published port still reaches a server that listens on all addresses.
        return await self._connect_on_host(task, agent_port, uid)

    async def _connect_on_host(self, task: Task, port: int, uid: int) -> socket.socket:
        """Connect on the machine's network, where anybody may listen on any port."""
        listeners = self._find_listeners(port)
        hosts = await self._select_hosts(task, port, uid, listeners)

        async def create_socket(address: AddrInfoType) -> socket.socket:
            return create_socket_as(uid, address)

        connection = await _connect_to_any(create_socket, hosts, port)
        # Another server may have taken the port since it was checked.
        current = self._find_listeners(port)
        if any(current[host].keys() - listeners[host].keys() for host in hosts):
            connection.close()
            raise PortUnreachable(f"the server on port {port} is just starting")
        return connection

    def _find_listeners(self, port: int) -> _Listeners:
        hosts = _list_hosts(self._state.address)
        return {host: self._owners.listeners_at((host, port)) for host in hosts}

    async def _select_hosts(
        self, task: Task, port: int, uid: int, listeners: _Listeners
    ) -> list[str]:
        """Return the addresses at which a port of the machine leads to the task."""
        is_allocated = _is_allocated(task, port)
        # A daemon or a container's proxy may serve an allocated port from outside the task's tree.
        trusted_uids = {0, uid} if is_allocated else set()
        foreign = {
            inode
            for sockets in listeners.values()
            for inode, socket_uid in sockets.items()
            if socket_uid not in trusted_uids
        }
        if foreign:
            foreign -= await asyncio.to_thread(_list_sockets, task, await self._find_main_pid(task))
        hosts = [host for host, sockets in listeners.items() if foreign.isdisjoint(sockets)]
        if is_allocated and not foreign:
            return hosts  # A port that the firewall redirects has no listener.
        if served := [host for host in hosts if listeners[host]]:
            return served
        if foreign:
            raise PortForbidden(
                f"the server on port {port} of the machine is not a process of the task; see the"
                " task's log for its port, or submit the job with --network bridge"
            )
        raise _NothingListens(port)

    async def _find_main_pid(self, task: Task) -> int:
        launch = LaunchId(task.key, task.fence)
        main_pids = await self._find_main_pids({launch: task.pid})
        return main_pids[launch]


def _has_own_loopback(task: Task) -> bool:
    """Return whether a task of a job has left the machine's network, which its agent decides."""
    if task.key.framework_id != JOBS:
        return False
    try:
        with _open_network(task, task.pid):
            return True
    except OSError:
        return False


def _list_hosts(address: str) -> list[str]:
    """Return the loopback addresses, followed by `address` if there is one."""
    return list(filter(None, (*LOOPBACK_HOSTS, address)))


def _is_allocated(task: Task, port: int) -> bool:
    ranges = dict(resources_from_text(task.metadata.resources).ranges)
    return any(first <= port <= last for first, last in ranges.get(PORTS, ()))


def _list_sockets(task: Task, main_pid: int) -> set[int]:
    """Return the inodes of the sockets that the processes of a task hold. This blocks."""
    inodes: set[int] = set()
    for pid in list_tree(main_pid):
        with suppress(OSError):  # The process has exited, or is hidden from the agent.
            try:
                inodes.update(_read_socket_inodes(pid))
            except PermissionError:  # In a container, root often lacks CAP_SYS_PTRACE.
                owner = os.stat(f"/proc/{pid}")
                with access_as(owner.st_uid, owner.st_gid):
                    inodes.update(_read_socket_inodes(pid))
    # This is checked last, because another process may have taken the pid.
    if not is_running(task.pid, task.start_ticks):
        return set()
    return inodes


def _read_socket_inodes(pid: int) -> Iterator[int]:
    for descriptor in os.listdir(f"/proc/{pid}/fd"):
        with suppress(FileNotFoundError):
            kind, _, inode = os.readlink(f"/proc/{pid}/fd/{descriptor}").partition(":")
            if kind == "socket":
                yield int(inode.strip("[]"))


async def _connect_to_any(
    create_socket: _CreateSocket, hosts: list[str], port: int
) -> socket.socket:
    errors: list[OSError] = []
    for host in hosts:
        try:
            return await _connect(create_socket, host, port)
        except OSError as error:
            errors.append(error)
    # The later errors may only say that the machine has no IPv6.
    if isinstance(errors[0], ConnectionRefusedError):
        raise _NothingListens(port)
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
