"""Gives a task a network of its own, whose outgoing connections `pasta` makes; see decision 217.

`pasta` runs as the task's user, creates the network namespace, and runs a holder in it. Both exit
when the holder's stdin closes. The launcher and the task's relay keep that pipe open, so the
network outlives the launcher, but never both.

As a program, this tries the `pasta` command in its arguments, and fails with the reason. That
command must lead `GATEWAY` to the machine's loopback.
"""

import os
import select
import signal
import socket
import stat
import sys
import time
from contextlib import suppress
from typing import Final, NoReturn

from msgspec import Struct

from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.messages import StartTask
from trimast.agent.launcher.namespaces import join_network, provide_tun_device
from trimast.agent.launcher.processes import list_tree
from trimast.model.ids import LaunchId
from trimast.process.system_calls import close_other_files, memfd_create

IDLE_MAX_S: Final = 5.0
START_MAX_S: Final = 30
GATEWAY: Final = "169.254.7.1"
_RESPONSE_MAX_S: Final = 10
_HOLDER: Final = ("/bin/sh", "-c", "echo; read line")
_NOBODY: Final = 65534
_TUN: Final = "/dev/net/tun"


class OwnNetwork(Struct):
    """A `pasta` process, which is a child of this process.

    Attributes:
        hold: The write end of the holder's stdin.
        ready: The holder's stdout, which has data once the network works. Nobody reads it.
        errors: The stderr of `pasta`.
        due_s: When it is closed unless a task takes it, by the monotonic clock.
    """

    command: tuple[str, ...]
    pid: int
    hold: int
    ready: int
    errors: int
    due_s: float = 0.0

    @property
    def files(self) -> tuple[int, ...]:
        return self.hold, self.ready, self.errors

    @property
    def is_running(self) -> bool:
        return os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is None

    def join(self) -> None:
        """Wait until the network works, and move this process into it. Raises OSError."""
        holders = list_tree(self.pid)[1:] if self._wait(START_MAX_S) else []
        if not holders:
            lines = os.pread(self.errors, 4096, 0).decode(errors="replace").strip().splitlines()
            raise OSError(f"pasta has not created a network: {lines[-1] if lines else 'no reason'}")
        namespace = os.open(f"/proc/{holders[0]}/ns/net", os.O_RDONLY | os.O_CLOEXEC)
        join_network(namespace)
        os.close(namespace)

    def close(self) -> None:
        pids = list_tree(self.pid)
        if self._wait(0):
            pids.remove(self.pid)  # It reaps the holder, and then exits.
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for file in self.files:
            os.close(file)

    def _wait(self, timeout_s: int) -> bool:
        """Return whether the holder runs, after waiting for it."""
        waiting = select.poll()
        waiting.register(self.ready, select.POLLIN)
        return waiting.poll(timeout_s * 1000) == [(self.ready, select.POLLIN)]


class OwnNetworks:
    """The networks of running tasks, and the empty ones that a user's next task may take."""

    def __init__(self) -> None:
        self._used: dict[LaunchId, OwnNetwork] = {}
        self._idle: list[OwnNetwork] = []
        self._closed: list[int] = []

    @property
    def due_s(self) -> float | None:
        """When `close_idle` has work by the monotonic clock, or None."""
        if self._closed:
            return time.monotonic() + 1
        return self._idle[0].due_s if self._idle else None

    def find(self, order: StartTask) -> OwnNetwork | None:
        return self._used.get(order.launch)

    def acquire(self, order: StartTask) -> None:
        """Choose the network of a task that wants one, without waiting for it. Raises OSError."""
        if order.loopback is None:
            return
        uid, gid, _groups = order.user or (os.geteuid(), os.getegid(), ())
        command = _complete_command(order.loopback.command, uid, gid)
        for network in reversed(self._idle):
            if network.command == command and network.is_running:
                self._idle.remove(network)
                self._used[order.launch] = network
                return
        self._used[order.launch] = _start_network(command, uid, gid)

    def release(self, launch: Launch) -> None:
        """Take back the network of a task that has exited."""
        network = self._used.pop(launch.name, None)
        if network is None:
            return
        # Only a cgroup proves that the task has left no server behind.
        if launch.cgroup and not launch.reason:
            network.due_s = time.monotonic() + IDLE_MAX_S
            self._idle.append(network)
        else:
            self._close(network)

    def close_idle(self, now_s: float) -> None:
        while self._idle and self._idle[0].due_s <= now_s:
            self._close(self._idle.pop(0))
        self._closed = [pid for pid in self._closed if not os.waitpid(pid, os.WNOHANG)[0]]

    def _close(self, network: OwnNetwork) -> None:
        network.close()
        self._closed.append(network.pid)


def _complete_command(command: tuple[str, ...], uid: int, gid: int) -> tuple[str, ...]:
    return (*command, "--runas", f"{uid}:{gid}", "--", *_HOLDER)


def _start_network(command: tuple[str, ...], uid: int, gid: int) -> OwnNetwork:
    """Start `pasta`. Raises OSError."""
    files: list[int] = []
    try:
        files += os.pipe()
        files += os.pipe()
        files.append(memfd_create("pasta"))
        pid = os.fork()
    except OSError:
        for file in files:
            os.close(file)
        raise
    stdin, hold, ready, stdout, errors = files
    if pid == 0:
        _run_pasta(command, uid, gid, (stdin, stdout, errors))
    os.close(stdin)
    os.close(stdout)
    return OwnNetwork(command, pid, hold, ready, errors)


def _run_pasta(
    command: tuple[str, ...], uid: int, gid: int, streams: tuple[int, int, int]
) -> NoReturn:
    try:
        os.setsid()
        for stream, file in enumerate(streams):
            os.dup2(file, stream)
        close_other_files()
        os.chdir("/")
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # Otherwise older versions fail.
        if not (os.path.exists(_TUN) and os.stat(_TUN).st_mode & stat.S_IWOTH):
            provide_tun_device()
        # If `pasta` changed its user itself, it could not write its own files in /proc.
        os.setgroups([])
        os.setregid(gid, gid)
        os.setreuid(uid, uid)
        os.execve(command[0], command, {"PATH": os.defpath})
    except OSError as error:
        os.write(2, str(error).encode())
    finally:
        os._exit(1)


def _try_network(command: tuple[str, ...]) -> str | None:
    """Return why a user without privileges gets no sound network and the remedy, or None."""
    try:
        network = _start_network(_complete_command(command, _NOBODY, _NOBODY), _NOBODY, _NOBODY)
        try:
            with socket.create_server(("127.0.0.1", 0)) as listener:
                network.join()
                is_sound = _can_half_close(listener)
        finally:
            network.close()
            os.waitpid(network.pid, 0)
    except OSError as error:
        return f"{error}; pasta needs user namespaces and /dev/net/tun"
    if not is_sound:
        return (
            "pasta corrupts half-closed connections; install passt of May 2025 or later,"
            " and restart the agent"
        )
    return None


def _can_half_close(listener: socket.socket) -> bool:
    """Return whether a client that has finished sending gets the exact response. Raises OSError.

    The `pasta` of Debian 12 then repeats bytes, and loses the end of the stream. Its version does
    not tell, since that build prints none, and distributions backport fixes.
    """
    listener.settimeout(_RESPONSE_MAX_S)
    address = (GATEWAY, listener.getsockname()[1])
    with socket.create_connection(address, _RESPONSE_MAX_S) as client:
        server, _ = listener.accept()
        with server, suppress(TimeoutError):
            server.settimeout(_RESPONSE_MAX_S)
            client.sendall(b"?")
            server.recv(1)
            client.shutdown(socket.SHUT_WR)
            server.recv(1)
            for byte in (b"a", b"b", b"c"):
                server.sendall(byte)
                if client.recv(2) != byte:
                    return False
            server.close()
            return not client.recv(1)
    return False


if __name__ == "__main__":
    sys.exit(_try_network(tuple(sys.argv[1:])))
