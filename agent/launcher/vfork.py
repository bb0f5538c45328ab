"""Starts tasks with vfork, if their process needs no changes before exec.

A forked process is a copy of the launcher until it calls exec, which costs more than starting the
program itself. With vfork nothing is copied: a worker thread enters the task's cgroup, and the
child is created there.

With vfork, the pid cannot be recorded before the program runs. Instead, the start and the name of
the cgroup are recorded first. If the launcher dies before it records more, the next launcher kills
everything in that cgroup. See docs/decisions/0007-a-launcher-that-forks.md.
"""

import _thread
import contextlib
import os
import resource
import signal
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from trimast.agent.launcher.fork import OOM_SCORE_ADJ
from trimast.agent.launcher.launch import Launch, StartFailure, launch_of_child
from trimast.agent.launcher.messages import Restrictions, StartTask
from trimast.agent.launcher.restrictions import (
    USUAL_CAPABILITIES,
    leave_keyring,
    limit_capabilities,
    limit_rss,
    set_no_new_privs,
)
from trimast.agent.launcher.shared_memory import PrivateShm
from trimast.model.ids import LaunchId
from trimast.process.system_calls import spawn_session
from trimast.process.user_paths import open_task_file

# The kernel keeps some state for each thread, such as its cgroups in v1. A job in a worker thread
# can change that state without affecting the caller, which waits for the job.


class WorkerThread:
    def __init__(self) -> None:
        self._job: Callable[[], None]
        self._failure: Exception | None = None
        self._has_job = _thread.allocate_lock()
        self._is_done = _thread.allocate_lock()
        self._has_job.acquire()
        self._is_done.acquire()
        _thread.start_new_thread(self._work, ())

    def run(self, job: Callable[[], None]) -> None:
        """Run a job in the thread and wait for it, re-raising its exception."""
        self._job = job
        self._has_job.release()
        self._is_done.acquire()
        failure = self._failure
        self._failure = None
        if failure is not None:
            raise failure

    def _work(self) -> None:
        while True:
            self._has_job.acquire()
            try:
                self._job()
            except Exception as error:
                self._failure = error
            self._is_done.release()


EXACT_RSS_BYTES_MIN: Final = 256 * 1024 * 1024
VFORK_PIDS_MIN: Final = 8
"""With a lower limit, the launcher's thread might not fit into the cgroup beside the task."""
_SHELL: Final = "/bin/sh"
_OUTPUT: Final = os.O_WRONLY | os.O_APPEND
_RESET: Final = (signal.SIGPIPE, signal.SIGXFSZ, signal.SIGHUP, signal.SIGINT)
"""Signals that Python or the launcher ignores."""

_Privileges = tuple[bool, bool, bool]
"""Whether a task may gain privileges, has only the default capabilities, and has a new keyring."""


class Vforker:
    """Starts the processes of tasks from worker threads.

    Args:
        boot_id: The kernel's boot id.
        limits: The soft and hard limit of open files for tasks.
        enter: Moves the calling thread into the named cgroup, or raises OSError.
        leave: Moves the calling thread back, or raises OSError.
        on_left: Called for each started task once the thread has left its cgroup.
        own_shm: Provides tasks with a private /dev/shm.
        on_start, on_started: Called right before and after the start of each program.
    """

    def __init__(
        self,
        boot_id: str,
        limits: tuple[int, int],
        enter: Callable[[str], None],
        leave: Callable[[], None],
        on_left: Callable[[Launch, StartTask], None],
        own_shm: PrivateShm,
        on_start: Callable[[StartTask], None],
        on_started: Callable[[Launch], None],
    ) -> None:
        self._boot_id = boot_id
        self._limits = limits
        self._enter = enter
        self._leave = leave
        self._on_left = on_left
        self._own_shm = own_shm
        self._on_start = on_start
        self._on_started = on_started
        self._own_limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._own_rss = resource.getrlimit(resource.RLIMIT_RSS)
        self._devnull = os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)
        self._oom_score = os.open(OOM_SCORE_ADJ, os.O_RDWR | os.O_CLOEXEC)
        self._own_oom_score = int(os.read(self._oom_score, 16))
        self._threads: dict[_Privileges, WorkerThread] = {}

    def start_all(
        self, orders: list[StartTask]
    ) -> tuple[list[Launch], dict[LaunchId, StartFailure]]:
        """Return the launches that started, and the failure of each of the others."""
        launches: list[Launch] = []
        failed: dict[LaunchId, StartFailure] = {}
        by_privileges: dict[_Privileges, list[StartTask]] = {}
        for order in orders:
            by_privileges.setdefault(_privileges(order), []).append(order)
        for privileges, batch in by_privileges.items():
            self._thread(privileges).run(partial(self._start, batch, launches, failed))
        return launches, failed

    def _thread(self, privileges: _Privileges) -> WorkerThread:
        """Return the worker thread for these privileges, which a thread cannot regain once dropped.

        The thread drops capabilities only for its children. It keeps its own, which it needs to
        enter cgroups and set limits.
        """
        thread = self._threads.get(privileges)
        if thread is None:
            thread = self._threads[privileges] = WorkerThread()
            may_gain, is_limited, _ = privileges
            if is_limited:
                thread.run(partial(limit_capabilities, USUAL_CAPABILITIES))
            if not may_gain:
                thread.run(set_no_new_privs)
        return thread

    def _start(
        self, orders: list[StartTask], launches: list[Launch], failed: dict[LaunchId, StartFailure]
    ) -> None:
        """Start tasks in a worker thread, while the rest of the process waits."""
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
                    failed[order.launch] = StartFailure.from_error(error)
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
        os.chdir(order.cwd or order.directory)
        if _needs_exact_rss(order):
            leave_keyring()  # As if it were forked, like a task of this size without a shell.
        outputs: list[int] = []
        try:
            outputs.extend(open_task_file(path, _OUTPUT) for path in (order.stdout, order.stderr))
            pid = self._spawn(order, [self._devnull, *outputs])
        finally:
            for file in outputs:
                os.close(file)
        limit_rss(pid, order.rss_bytes)
        return launch_of_child(order, pid, self._boot_id)

    def _spawn(self, order: StartTask, files: list[int]) -> int:
        error: OSError | None = None
        resource.setrlimit(resource.RLIMIT_NOFILE, self._limits)
        is_adjusted = order.oom_score_adj > max(0, self._own_oom_score)
        try:
            if order.rss_bytes:
                # Only the soft limit can be inherited, because a hard limit cannot be restored.
                with contextlib.suppress(ValueError):  # The launcher's own limit is lower.
                    resource.setrlimit(resource.RLIMIT_RSS, (order.rss_bytes, self._own_rss[1]))
            if is_adjusted:
                os.write(self._oom_score, b"%d" % order.oom_score_adj)  # The child inherits it.
            for path in _existing(_paths_of(order.program, order.environment)):
                try:
                    return spawn_session(
                        path,
                        arguments_of(order),
                        order.environment,
                        files=files,
                        default_signals=_RESET,
                    )
                except (FileNotFoundError, NotADirectoryError) as not_found:
                    error = error or not_found
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, self._own_limits)
            if order.rss_bytes:
                resource.setrlimit(resource.RLIMIT_RSS, self._own_rss)
            if is_adjusted:
                os.write(self._oom_score, b"%d" % self._own_oom_score)
        assert error is not None
        error.filename = order.program  # It was the first path that the search has tried.
        raise error


def can_vfork(order: StartTask) -> bool:
    """Return whether the process needs no setup between its creation and exec."""
    wanted = order.restrictions
    pids_max = None if order.bounds is None else order.bounds.pids_max
    # In cgroups v1, the worker thread could not return to its original `devices` cgroup.
    closes_devices = order.bounds is not None and bool(order.bounds.closed_devices)
    return (
        bool(order.cgroup)
        and not closes_devices
        and order.user is None
        and not order.own_tmp
        and not order.passwd
        and not order.read_only
        and not order.mounts_sandbox
        and order.terminal is None
        and order.streams is None
        and order.bridge is None
        and not wanted.rlimits
        and (not _needs_exact_rss(order) or _is_shell_command(order))
        and not wanted.namespaces
        and (wanted.capabilities is None or _is_usual(wanted) or os.geteuid() != 0)
        and (pids_max is None or pids_max >= VFORK_PIDS_MIN)
    )


def _needs_exact_rss(order: StartTask) -> bool:
    """Return whether the hard RLIMIT_RSS must be set before the task's program runs.

    With vfork, the launcher sets it a moment after the start. That is good enough for prefetched
    tasks, which are short, and for tasks that are too small for Dask.
    """
    return order.rss_bytes >= EXACT_RSS_BYTES_MIN and order.predecessor is None


def _is_shell_command(order: StartTask) -> bool:
    return order.program == _SHELL and order.arguments[1:-1] == ("-c",)


def arguments_of(order: StartTask) -> tuple[str, ...]:
    """Return the arguments of a task, behind a shell that sets RLIMIT_RSS if that is needed.

    A second exec costs far less than a fork. Only shell commands can start that way, because a
    shell changes the environment, and would hide the error of a program that cannot run.
    """
    if not _needs_exact_rss(order):
        return order.arguments
    name, _, command = order.arguments
    # `ulimit` fails if the launcher's own limit is lower.
    script = f'ulimit -m {order.rss_bytes // 1024} 2>/dev/null; exec {_SHELL} -c "$1" "$0"'
    return name, "-c", script, name, command


def _slot_of(order: StartTask) -> str:
    """Return the slot for the task's /dev/shm, or ""; see `starter.py`.

    A task with more than the default capabilities could change the mounts of its successor.
    """
    if order.predecessor and _is_usual(order.restrictions):
        return order.cgroup
    return ""


def _privileges(order: StartTask) -> _Privileges:
    restrictions = order.restrictions
    return not restrictions.no_new_privs, _is_usual(restrictions), _needs_exact_rss(order)


def _is_usual(restrictions: Restrictions) -> bool:
    return sorted(restrictions.capabilities or ()) == [*USUAL_CAPABILITIES]


def _existing(paths: Iterator[str]) -> list[str]:
    """Return the paths that exist, or else the first path, which produces the error.

    Each attempt to run a missing program would cost a process.
    """
    found = list(paths)
    return [path for path in found if os.path.exists(path)] or found[:1]


def _paths_of(program: str, environment: dict[str, str]) -> Iterator[str]:
    """Yield the paths at which `os.execvpe` would look for the program, at least one."""
    if os.path.dirname(program):
        yield program
        return
    for directory in os.get_exec_path(environment):
        yield os.path.join(directory, program)
