"""Forks the process of each task, and prepares it for its program.

No task runs before its pid is recorded. Each child waits at a gate, a pipe shared by the whole
batch. The launcher records the pids and only then opens the gate. If it dies before that, the gate
closes and the children exit without running their programs.

Forking copies the launcher, so the launcher must stay small and have no other threads.
"""

import contextlib
import errno
import os
import resource
import signal
from collections.abc import Callable
from typing import Final, NoReturn

from trimast.agent.launcher.bridge import join_bridge
from trimast.agent.launcher.launch import ExplainedError, Launch, StartFailure, launch_of_child
from trimast.agent.launcher.messages import Restrictions, StartTask, User
from trimast.agent.launcher.namespaces import Mounts, enter_new_namespaces
from trimast.agent.launcher.own_networks import OwnNetwork
from trimast.agent.launcher.relay import run_behind_relay
from trimast.agent.launcher.restrictions import (
    drop_privileges,
    leave_keyring,
    limit_capabilities,
    limit_resources,
    limit_rss,
)
from trimast.agent.launcher.terminal import run_in_terminal
from trimast.agent.launcher.unix_sockets import listen_on_unix_socket
from trimast.model.jobs.start_error import StartError
from trimast.process.system_calls import close_other_files
from trimast.process.user_paths import open_task_file

BATCH_MAX: Final = 64
"""How many tasks are forked before the gate opens."""
NOT_STARTED: Final = signal.SIGSTKFLT
"""Ends a process that has not become its task. Linux never sends it, whereas programs use every
exit code."""
SIGNAL_IGNORED: Final = 127
"""The exit code if that signal has no effect, as in the first process of a pid namespace."""
UMASK: Final = 0o022
OOM_SCORE_ADJ: Final = "/proc/self/oom_score_adj"
RELAY_NAME: Final = "trimast-relay"
"""The name of a forked process that stays beside its task, with the launcher's command line."""
_TMP: Final = ("/tmp/", "/var/tmp/")
_GO: Final = b"!"


class Forker:
    """Forks the processes of tasks.

    Args:
        boot_id: The kernel's boot id.
        enter: Moves the calling process into the named cgroup, or raises OSError.
        choose_mounts: Returns the mounts that a task gets.
        find_network: Returns the network that a task joins, or None.

    Attributes:
        limits: The soft and hard limit of open files for tasks.
    """

    def __init__(
        self,
        boot_id: str,
        enter: Callable[[str], None],
        choose_mounts: Callable[[StartTask], Mounts],
        find_network: Callable[[StartTask], OwnNetwork | None] = lambda _order: None,
    ) -> None:
        self._find_network = find_network
        self._boot_id = boot_id
        self._choose_mounts = choose_mounts
        self._enter = enter
        self._gate = -1
        self._opener = -1
        self.limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        # The launcher needs a file descriptor for each task, so it takes the hard limit for itself.
        resource.setrlimit(resource.RLIMIT_NOFILE, (self.limits[1], self.limits[1]))

    def fork_all(self, orders: list[StartTask]) -> list[Launch]:
        """Fork children that wait at the gate. If this raises OSError, none of them ever runs."""
        self._gate, self._opener = os.pipe2(os.O_CLOEXEC)
        launches: list[Launch] = []
        try:
            launches.extend(self._fork(order) for order in orders)
        except OSError:
            self._close_gate()
            for launch in launches:
                os.waitpid(launch.pid, 0)
                os.close(launch.errors)
                os.close(launch.handle)
            raise
        return launches

    def open_gate(self, count: int) -> None:
        os.write(self._opener, _GO * count)
        self._close_gate()

    def _close_gate(self) -> None:
        """Close the gate, which makes waiting children exit."""
        os.close(self._opener)
        os.close(self._gate)

    def _fork(self, order: StartTask) -> Launch:
        errors, errors_out = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        pid = os.fork()
        if pid == 0:
            self._run_child(order, errors_out)
        os.close(errors_out)
        return launch_of_child(order, pid, self._boot_id, errors=errors)

    def _run_child(self, order: StartTask, errors: int) -> NoReturn:
        """Set up the forked process and exec the task's program."""
        try:
            os.setsid()
            _name_process(RELAY_NAME)
            self._enter(order.cgroup)
            # Close all of the launcher's files, especially the write end of the gate.
            network = self._find_network(order)
            close_other_files(self._gate, errors, *(network.files if network else ()))
            if os.read(self._gate, 1) != _GO:
                raise OSError("the launcher has not opened the gate")
            mounts = self._choose_mounts(order)
            wanted = order.terminal
            # Listen before the process drops its privileges.
            served = wanted or order.streams
            listener = None
            if served and served.socket:
                listener = listen_on_unix_socket(served.socket)
            if order.bridge is not None:
                join_bridge(order.bridge)
            elif network is not None:
                network.join()
            enter_new_namespaces(order.restrictions.namespaces, errors, mounts)
            self._set_up(order)
            if wanted is not None and listener is not None:
                run_in_terminal((wanted.rows, wanted.columns), listener, errors)
            try:
                program = _find_program(order)
                if order.streams is not None and wanted is None:
                    run_behind_relay(program, order, listener, errors)
                os.execve(program, order.arguments, order.environment)
            except FileNotFoundError as error:
                error.filename = order.program
                raise explain_missing_program(order, mounts, error) from None
        except Exception as error:
            os.write(errors, StartFailure.from_error(error).encode())
        finally:
            os.kill(os.getpid(), NOT_STARTED)
            os._exit(SIGNAL_IGNORED)

    def _set_up(self, order: StartTask) -> None:
        reset_oom_score(order.oom_score_adj)
        limit_rss(order.rss_bytes)
        reset_signals()
        resource.setrlimit(resource.RLIMIT_NOFILE, self.limits)
        output = os.O_WRONLY | os.O_APPEND
        _move_fd(open_task_file(order.stdin or os.devnull, os.O_RDONLY), 0)
        _move_fd(open_task_file(order.stdout, output), 1)
        _move_fd(open_task_file(order.stderr, output), 2)
        adopt_context(order.cwd or order.directory, order.restrictions, order.user)
        if order.umask is not None:
            os.umask(order.umask)


def _name_process(name: str) -> None:
    file = os.open("/proc/self/comm", os.O_WRONLY)
    os.write(file, name.encode())
    os.close(file)


def explain_missing_program(order: StartTask, mounts: Mounts, error: OSError) -> OSError:
    """Return the error for a program that was not found."""
    if not mounts.own_tmp or not order.program.startswith(_TMP):
        return error
    reason = "the task has a /tmp of its own, so keep the program in another directory"
    return ExplainedError(f"{error}: {reason}", StartError.PROGRAM_MISSING)


def _find_program(order: StartTask) -> str:
    """Return the first executable file in PATH, or else one whose start fails. Raises OSError."""
    if "/" in order.program:
        return order.program
    directories = order.environment.get("PATH", os.defpath).split(":")
    paths = [f"{directory or '.'}/{order.program}" for directory in directories]
    for path in paths:
        if os.access(path, os.X_OK) and os.path.isfile(path):
            return path
    existing = next(filter(os.path.exists, paths), None)
    if existing is None:
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
    return existing


def reset_signals() -> None:
    """Restore the default action of signals that Python or the launcher ignores."""
    for number in (signal.SIGPIPE, signal.SIGXFSZ, signal.SIGHUP, signal.SIGINT):
        signal.signal(number, signal.SIG_DFL)


def adopt_context(directory: str, restrictions: Restrictions, user: User | None) -> None:
    """Change the working directory, limits and user of this process. Raises OSError, ValueError.

    Args:
        user: None to keep the current user.
    """
    os.chdir(directory)
    os.umask(UMASK)
    limit_resources(restrictions)
    limit_capabilities(restrictions.capabilities)
    if user is not None:
        uid, gid, groups = user
        os.setgroups(groups)
        os.setregid(gid, gid)
        os.setreuid(uid, uid)
    drop_privileges(restrictions)
    leave_keyring()


def _move_fd(file: int, target: int) -> None:
    if file != target:
        os.dup2(file, target)
        os.close(file)
    else:
        os.set_inheritable(file, True)


def reset_oom_score(adjustment: int = 0) -> None:
    """Remove any OOM killer protection that was inherited from the agent's service manager."""
    if adjustment or is_protected_from_oom():
        file = os.open(OOM_SCORE_ADJ, os.O_WRONLY | os.O_TRUNC)
        with contextlib.suppress(PermissionError):  # The launcher's own value is higher.
            os.write(file, b"%d" % adjustment)
        os.close(file)


def is_protected_from_oom() -> bool:
    file = os.open(OOM_SCORE_ADJ, os.O_RDONLY)
    sign = os.read(file, 1)
    os.close(file)
    return sign == b"-"
