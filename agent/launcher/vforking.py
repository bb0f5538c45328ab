"""Starts tasks by vfork, for those whose process needs no changes before its program runs.

A forked process is a copy of the launcher until it runs its program, which costs more than the
start of the program itself. With vfork nothing is copied: a worker thread enters the task's cgroup,
and the child is born there.

With vfork there is no moment at which the pid could be recorded before the program runs. Instead,
the start and the name of the cgroup are recorded first. If the launcher dies before it has recorded
more, the next one ends everything that it finds in that cgroup. See
docs/decisions/0007-a-launcher-that-forks.md.
"""

import os
import resource
import signal
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from agent.launcher.hardening import USUAL_CAPABILITIES, limit_capabilities, refuse_new_privileges
from agent.launcher.launch import Launch, launch_of_child
from agent.launcher.messages import Restrictions, StartTask
from agent.launcher.shared_memory import OwnShm
from agent.launcher.worker_thread import WorkerThread
from trimast.edge.system_calls import spawn_session
from trimast.model.ids import LaunchId

PIDS_MAX_LEAST: Final = 8
"""With a lower limit, the launcher's thread might not fit into the cgroup beside the task."""
_OUTPUT: Final = os.O_WRONLY | os.O_APPEND | os.O_NOFOLLOW | os.O_CLOEXEC
_RESET: Final = (signal.SIGPIPE, signal.SIGXFSZ, signal.SIGHUP, signal.SIGINT)
"""Signals that Python or the launcher ignores."""

_Privileges = tuple[bool, bool]
"""Whether its programs may gain privileges, and whether it has only the usual capabilities."""


class Vforker:
    """
    Args:
        boot_id: of the running kernel.
        limits: soft and hard limit of open files that tasks get.
        enter: moves the calling thread into the cgroup of that name. Raises OSError.
        leave: moves the calling thread back. Raises OSError.
        on_left: called for each started task once this thread has left its cgroup.
        own_shm: provides tasks with a /dev/shm of their own.
        on_start, on_started: called right before and after the start of each program.
    """

    def __init__(
        self,
        boot_id: str,
        limits: tuple[int, int],
        enter: Callable[[str], None],
        leave: Callable[[], None],
        on_left: Callable[[Launch, StartTask], None],
        own_shm: OwnShm,
        on_start: Callable[[StartTask], None],
        on_started: Callable[[Launch], None],
    ) -> None:
        self._boot_id = boot_id
        self._limits = limits
        self._enter = enter
        self._leave = leave
        self._on_left = on_left
        self._own_shm = own_shm
        self._on_start, self._on_started = on_start, on_started
        self._own_limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._nothing = os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)
        self._threads: dict[_Privileges, WorkerThread] = {}

    def start_all(self, orders: list[StartTask]) -> tuple[list[Launch], dict[LaunchId, str]]:
        """Returns the launches that run, and for the others why they do not."""
        launches: list[Launch] = []
        failed: dict[LaunchId, str] = {}
        alike: dict[_Privileges, list[StartTask]] = {}
        for order in orders:
            alike.setdefault(_privileges(order.restrictions), []).append(order)
        for privileges, some in alike.items():
            self._thread(privileges).run(partial(self._start, some, launches, failed))
        return launches, failed

    def _thread(self, privileges: _Privileges) -> WorkerThread:
        """A thread cannot take back privileges that it has given up, so there is one of each kind.

        It gives up capabilities only for its children: it keeps its own, which it needs to enter
        cgroups and to set limits.
        """
        thread = self._threads.get(privileges)
        if thread is None:
            thread = self._threads[privileges] = WorkerThread()
            may_gain, is_limited = privileges
            if is_limited:
                thread.run(partial(limit_capabilities, USUAL_CAPABILITIES))
            if not may_gain:
                thread.run(refuse_new_privileges)
        return thread

    def _start(
        self, orders: list[StartTask], launches: list[Launch], failed: dict[LaunchId, str]
    ) -> None:
        """Runs in a worker thread, while the rest of the process waits."""
        started: tuple[Launch, StartTask] | None = None
        try:
            for order in orders:
                try:
                    self._enter(order.cgroup)
                    self._report_left(started)
                    started = None
                    with self._own_shm.for_children(is_wanted=order.own_shm, slot=_slot_of(order)):
                        self._on_start(order)
                        launch = self._start_one(order)
                        self._on_started(launch)
                except (OSError, ValueError) as error:
                    failed[order.launch] = str(error)
                else:
                    launches.append(launch)
                    started = launch, order
        finally:
            os.chdir("/")
            self._leave()
            self._report_left(started)

    def _report_left(self, started: tuple[Launch, StartTask] | None) -> None:
        if started is not None:
            self._on_left(*started)

    def _start_one(self, order: StartTask) -> Launch:
        os.chdir(order.folder)
        outputs: list[int] = []
        try:
            outputs.extend(os.open(path, _OUTPUT) for path in (order.stdout, order.stderr))
            pid = self._spawn(order, [self._nothing, *outputs])
        finally:
            for file in outputs:
                os.close(file)
        return launch_of_child(order, pid, self._boot_id)

    def _spawn(self, order: StartTask, files: list[int]) -> int:
        error: OSError | None = None
        resource.setrlimit(resource.RLIMIT_NOFILE, self._limits)
        try:
            for path in _existing(_paths_of(order.program, order.environment)):
                try:
                    return spawn_session(
                        path,
                        order.arguments,
                        order.environment,
                        files=files,
                        default_signals=_RESET,
                    )
                except (FileNotFoundError, NotADirectoryError) as not_found:
                    error = error or not_found
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, self._own_limits)
        assert error is not None
        raise error


def can_vfork(order: StartTask) -> bool:
    """The process needs no changes between its birth and its program."""
    wanted = order.restrictions
    pids_max = None if order.bounds is None else order.bounds.pids_max
    # In cgroups v1, the worker thread could not return to its original `devices` cgroup.
    closes_devices = order.bounds is not None and bool(order.bounds.closed_devices)
    return (
        bool(order.cgroup)
        and not closes_devices
        and order.user is None
        and order.terminal is None
        and order.bridge is None
        and not wanted.rlimits
        and not wanted.namespaces
        and (wanted.capabilities is None or _is_usual(wanted) or os.geteuid() != 0)
        and (pids_max is None or pids_max >= PIDS_MAX_LEAST)
    )


def _slot_of(order: StartTask) -> str:
    """See `slots.py`. With more capabilities, a task could change the mounts of the next one."""
    return order.cgroup if order.predecessor and _is_usual(order.restrictions) else ""


def _privileges(restrictions: Restrictions) -> _Privileges:
    return not restrictions.no_new_privs, _is_usual(restrictions)


def _is_usual(restrictions: Restrictions) -> bool:
    return sorted(restrictions.capabilities or ()) == [*USUAL_CAPABILITIES]


def _existing(paths: Iterator[str]) -> list[str]:
    """Each attempt to run a program that is not there would cost a process; the first path if none
    is there, for the error."""
    found = list(paths)
    return [path for path in found if os.path.exists(path)] or found[:1]


def _paths_of(program: str, environment: dict[str, str]) -> Iterator[str]:
    """Where `os.execvpe` would look for the program; at least one path."""
    if os.path.dirname(program):
        yield program
        return
    for folder in os.get_exec_path(environment):
        yield os.path.join(folder, program)
