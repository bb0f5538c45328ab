"""Runs commands inside tasks, for health checks and `task exec`.

An exec process shares the task's cgroup, user, limits and namespaces. Its usage is charged to the
task, and it never outlives the task, the agent or the launcher. Nothing about it is recorded.

A task can change what /proc says about it: servers overwrite their environment with a title, and a
setuid program or a user namespace shows more privileges than the task was given. The order that
started the task therefore takes precedence over /proc, as long as the launcher has it.
"""

import ctypes
import errno
import json
import os
import selectors
import signal
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from stat import S_ISFIFO
from typing import Any, Final, NoReturn

from msgspec import Struct
from msgspec.structs import replace

from trimast.agent.launcher.fork import adopt_context, reset_oom_score, reset_signals
from trimast.agent.launcher.launch import Launch, is_same_process
from trimast.agent.launcher.log import log
from trimast.agent.launcher.messages import ExecReport, LaunchPhase, Restrictions, StartExec, User
from trimast.agent.launcher.namespaces import FIXED_SANDBOX, TaskNamespaces, fork_inside
from trimast.agent.launcher.proc_stat import (
    CODE_START,
    ENVIRONMENT_END,
    ENVIRONMENT_START,
    FLAGS,
    GONE,
    PF_FORKNOEXEC,
    STATE,
    stat_of,
)
from trimast.agent.launcher.processes import process_facts
from trimast.agent.launcher.unix_sockets import receive_files
from trimast.model.ids import LaunchId
from trimast.process.system_calls import close_other_files, pidfd_open

LOADING_MAX_S: Final = 5.0
_RETRY_S: Final = 0.001
_TASK_PID: Final = "2"
"""The pid of a task in a pid namespace of its own: see `namespaces.py`."""


class ProcessContext(Struct, frozen=True):
    """The context in which a task runs.

    Attributes:
        pid: The task's own pid, even if the launcher's child only waits for it.
        environment: The environment that the process was started with.
        user: None for the launcher's own user.
    """

    pid: int
    environment: dict[bytes, bytes]
    user: User | None
    restrictions: Restrictions


def context_of_task(launch: Launch) -> ProcessContext:
    """Return a task's context. Raise OSError if it has exited or its privileges are unknown."""
    found = context_of(launch.pid)
    order = launch.order
    if order is None:
        _check_unchanged(found, launch.directory)
        return found
    variables = {os.fsencode(name): os.fsencode(text) for name, text in order.environment.items()}
    restrictions = replace(order.restrictions, rlimits=found.restrictions.rlimits)
    return replace(found, environment=variables, user=order.user, restrictions=restrictions)


def _check_unchanged(found: ProcessContext, sandbox: str) -> None:
    """Raise OSError if a task no longer runs as the user that owns its sandbox."""
    assert found.user is not None
    if not _is_user_of(sandbox, found.user[0]):
        reason = (
            "the task has changed its user, and the launcher that knew its privileges has exited"
        )
        raise OSError(errno.EPERM, reason)


def _is_user_of(sandbox: str, uid: int) -> bool:
    return os.stat(sandbox).st_uid in {0, uid}


def has_changed_user(pid: int, sandbox: str) -> bool:
    """Return whether a task is seen to run as another user than the one that owns its sandbox."""
    try:
        uid = int(_status_of(_find_task_pid(pid))["Uid"].split()[0])
        return not _is_user_of(sandbox, uid)
    except OSError:
        return False


def context_of(pid: int) -> ProcessContext:
    """Read a process's context. Raise OSError if it does not exist or cannot be inspected."""
    pid = _find_task_pid(pid)
    variables = [pair.partition(b"=") for pair in _environ_of(pid).split(b"\0") if b"=" in pair]
    status = _status_of(pid)
    bounding_set = int(status["CapBnd"], 16)
    restrictions = Restrictions(
        rlimits=_limits_of(pid),
        capabilities=tuple(number for number in range(64) if bounding_set >> number & 1),
        no_new_privs=status.get("NoNewPrivs", "0").strip() == "1",
    )
    user = (
        int(status["Uid"].split()[0]),
        int(status["Gid"].split()[0]),
        tuple(map(int, status["Groups"].split())),
    )
    environment = {name: value for name, _, value in variables}
    return ProcessContext(pid, environment, user, restrictions)


def _environ_of(pid: int) -> bytes:
    """Read a process's environment, waiting while it appears empty during an exec."""
    deadline_s = time.monotonic() + LOADING_MAX_S
    while True:
        with open(f"/proc/{pid}/environ", "rb") as file:
            text = file.read()
        if text or _has_no_variables(pid):
            return text
        if time.monotonic() > deadline_s:
            raise OSError(errno.EAGAIN, "the task is still starting its program")
        time.sleep(_RETRY_S)


def _has_no_variables(pid: int) -> bool:
    """Return whether the environment is really empty.

    The kernel sets the program's code address only after it has set up the environment.
    """
    stat = stat_of(pid)
    if stat is None or stat[STATE] in GONE:
        raise ProcessLookupError(errno.ESRCH, "the task has just exited")
    return stat[CODE_START] != b"0" and stat[ENVIRONMENT_START] == stat[ENVIRONMENT_END]


def _find_task_pid(pid: int) -> int:
    """Return the pid of the task itself.

    If the task has its own pid namespace or a terminal, the launcher's child only waits for it.
    """
    if not _is_launcher_fork(pid):
        return pid
    # Without CAP_SYS_PTRACE, the namespaces of a fork that has changed its user cannot be read.
    if any(len(_list_pids(child)) > len(_list_pids(pid)) for child in _children_of({pid})):
        pid = _first_task_inside(pid)
    if _is_launcher_fork(pid) and (children := _children_of({pid})):
        pid = children[0]  # It serves the terminal.
    if _is_launcher_fork(pid):
        raise OSError(errno.EAGAIN, "the task is still starting its program")
    return pid


def _first_task_inside(pid: int) -> int:
    """Return the pid of a task in its own pid namespace, a grandchild of the forked process."""
    for first in _children_of({pid}):
        for second in _children_of({first}):
            if _list_pids(second)[-1:] == [_TASK_PID]:
                return second
    raise ProcessLookupError(errno.ESRCH, "the task has just exited")


def _list_pids(pid: int) -> list[str]:
    """Return the pid of a process in each namespace, the innermost last."""
    return _status_of(pid).get("NSpid", "").split()


def _is_launcher_fork(pid: int) -> bool:
    """Return whether the process is a fork of the launcher that has not called exec yet."""
    stat = stat_of(pid)
    return stat is not None and bool(int(stat[FLAGS]) & PF_FORKNOEXEC)


def _children_of(parents: set[int]) -> list[int]:
    found: list[int] = []
    for name in os.listdir("/proc"):
        if name.isdigit():
            with suppress(OSError), open(f"/proc/{name}/stat", "rb") as file:
                text = file.read()
                if int(text[text.rindex(b")") + 2 :].split()[1]) in parents:
                    found.append(int(name))
    return [pid for pid in found if (facts := process_facts(pid)) and not facts.is_gone]


def _status_of(pid: int) -> dict[str, str]:
    with open(f"/proc/{pid}/status", encoding="utf-8", errors="replace") as file:
        return dict(line.split(":", 1) for line in file if ":" in line)


def _limits_of(pid: int) -> tuple[tuple[int, int | None, int | None], ...]:
    """Return the resource number, soft limit and hard limit of each rlimit.

    `prlimit` would need CAP_SYS_RESOURCE for other users. The kernel writes one line per limit, in
    numeric order; see proc_pid_limits() in fs/proc/base.c.
    """
    with open(f"/proc/{pid}/limits", encoding="ascii") as file:
        _, *lines = file
    return tuple(
        (number, _limit(line[26:46]), _limit(line[47:67])) for number, line in enumerate(lines)
    )


def _limit(text: str) -> int | None:
    if text.strip() == "unlimited":
        return None
    return int(text)


ERROR_BYTES_MAX: Final = 4096
_REASON_CHARS_MAX: Final = ERROR_BYTES_MAX // 16
"""In JSON, a character becomes up to 12 bytes."""
_FAILED: Final = 127
_SET_DEATH_SIGNAL: Final = 1
_OPEN_MODES: Final = (os.O_RDONLY, os.O_WRONLY, os.O_WRONLY)

Failure = dict[str, Any]
"""The fields of an `ExecReport` that say why a process could not start."""


class ExecProcess(Struct):
    """A command that runs inside a task.

    Attributes:
        number: The id that the agent chose, unique within its connection.
        launch: The id of the task's launch.
        handle: A pidfd.
        errors: The pipe on which a failed start reports its error, or -1 once it is closed.
    """

    number: int
    launch: LaunchId
    pid: int
    handle: int
    errors: int
    failure: Failure | None = None


class ExecProcesses:
    """The running exec processes.

    Args:
        enter: Moves the calling process into the named cgroup, or raises OSError.
        selector: Watches the file descriptors of each process.
        send: Sends a report to the agent.
    """

    def __init__(
        self,
        enter: Callable[[str], None],
        selector: selectors.BaseSelector,
        send: Callable[[ExecReport], None],
    ) -> None:
        self._enter = enter
        self._selector = selector
        self._send = send
        self._running: dict[int, ExecProcess] = {}

    def start(self, order: StartExec, launch: Launch | None, agent_pid: int) -> None:
        """Start a command, or report why it cannot start.

        Args:
            agent_pid: The process that holds the command's stdin, stdout and stderr open.
        """
        number = order.number
        if launch is None or not _is_running(launch) or number in self._running:
            self._send_failed(
                number, {"reason": "the task does not run", "errno": 3, "at": "start"}
            )
            return
        try:
            self._running[number] = self._fork(order, launch, agent_pid)
        except OSError as error:
            log("exec_failed", launch=launch.name, error=str(error))
            self._send_failed(number, _failure(error, "start"))

    def _fork(self, order: StartExec, launch: Launch, agent_pid: int) -> ExecProcess:
        errors, errors_out = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        own_pid = os.getpid()
        try:
            pid = os.fork()
        except OSError:
            os.close(errors)
            os.close(errors_out)
            raise
        if pid == 0:
            self._run_child(order, launch, agent_pid, own_pid, errors_out)
        os.close(errors_out)
        process = ExecProcess(order.number, launch.name, pid, pidfd_open(pid), errors)
        self._selector.register(process.handle, selectors.EVENT_READ, process)
        self._selector.register(process.errors, selectors.EVENT_READ, process)
        return process

    def signal(self, number: int, signal_number: int) -> None:
        process = self._running.get(number)
        if process is not None:
            _signal(process, signal_number)

    def list_pids(self, launch: LaunchId) -> list[int]:
        return [process.pid for process in self._running.values() if process.launch == launch]

    def kill_for_launch(self, launch: LaunchId) -> None:
        """Kill the exec processes of a task that has exited."""
        for process in self._running.values():
            if process.launch == launch:
                _kill(process)

    def kill_all(self) -> None:
        """Kill all exec processes when the agent disconnects. The next agent is not told."""
        for process in self._running.values():
            _kill(process)
        self._running.clear()

    def handle_ready(self, process: ExecProcess, file: int) -> None:
        if process.errors != -1:
            self._read_errors(process)
        if file == process.handle:
            self._reap(process)

    def _read_errors(self, process: ExecProcess) -> None:
        try:
            failure = os.read(process.errors, ERROR_BYTES_MAX)
        except BlockingIOError:
            failure = b""
        self._selector.unregister(process.errors)
        os.close(process.errors)
        process.errors = -1
        if failure:
            process.failure = json.loads(failure)
        elif self._running.get(process.number) is process:
            self._send(ExecReport(process.number, LaunchPhase.RUNNING, process.pid))

    def _reap(self, process: ExecProcess) -> None:
        self._selector.unregister(process.handle)
        os.close(process.handle)
        # Kill its children first, because the process group id can be reused once it is reaped.
        _kill(process)
        _, status = os.waitpid(process.pid, 0)
        if self._running.get(process.number) is not process:
            return
        del self._running[process.number]
        if process.failure is not None:
            self._send_failed(process.number, process.failure)
            return
        code = os.waitstatus_to_exitcode(status)
        self._send(ExecReport(process.number, LaunchPhase.ENDED, code=code))

    def _send_failed(self, number: int, failure: Failure) -> None:
        self._send(ExecReport(number, LaunchPhase.FAILED, **failure))

    def _run_child(
        self, order: StartExec, launch: Launch, agent_pid: int, own_pid: int, errors: int
    ) -> NoReturn:
        """Set up the forked process and exec the command."""
        at = "start"
        try:
            os.setsid()
            if launch.cgroup:
                self._enter(launch.cgroup)
            for target, file in enumerate(_open_streams(order, agent_pid)):
                os.dup2(file, target)
            close_other_files(errors)
            reset_oom_score()
            context, namespaces = _inspect_task(launch)
            namespaces.join_launcher_created()
            if namespaces.has_own_pids:
                _die_with_parent()
                fork_inside(errors)
            elif os.getppid() != own_pid:
                os._exit(_FAILED)
            reset_signals()
            user = _user_of(order, context)
            if user is not None:
                _hand_over_streams(user)
            directory = _locate_sandbox(order.directory)
            adopt_context(directory, context.restrictions, user)
            if namespaces.join_task_created():
                os.chdir(directory)
            _die_with_parent()
            at = "program"
            os.execvpe(order.program, order.arguments, _environment_of(order, context))
        except Exception as error:
            os.write(errors, json.dumps(_failure(error, at)).encode("ascii"))
        finally:
            os._exit(_FAILED)


def _locate_sandbox(sandbox: str) -> str:
    """Return the path under which a task knows its sandbox. Call this in its mount namespace."""
    with suppress(OSError):
        if os.path.samefile(sandbox, FIXED_SANDBOX):
            return FIXED_SANDBOX
    return sandbox


def _open_streams(order: StartExec, agent_pid: int) -> list[int]:
    """Return stdin, stdout and stderr. Call this only in a forked process. Raises OSError."""
    holder_pid = agent_pid
    descriptors: Sequence[int | None] = order.files
    if order.files_socket:
        holder_pid = os.getpid()
        descriptors = receive_files(order.files_socket, len(order.files))
    files: list[int] = []
    # Opening a terminal again makes it the controlling one, and a pipe gets flags of its own.
    for descriptor, mode in zip(descriptors, _OPEN_MODES, strict=True):
        path = os.devnull if descriptor is None else f"/proc/{holder_pid}/fd/{descriptor}"
        files.append(os.open(path, mode))
    return files


def _hand_over_streams(user: User) -> None:
    """Give the user the pipes or the terminal, so that /dev/stdout and its like can be opened."""
    uid, gid, _groups = user
    for stream in range(len(_OPEN_MODES)):
        # Any other file, such as /dev/null, does not belong to this command alone.
        if S_ISFIFO(os.fstat(stream).st_mode) or os.isatty(stream):
            with suppress(OSError):  # The descriptors themselves work in any case.
                os.fchown(stream, uid, gid)


def _inspect_task(launch: Launch) -> tuple[ProcessContext, TaskNamespaces]:
    """Return a task's context and namespaces. Call this only in a forked process. Raises OSError.

    Root without CAP_SYS_PTRACE, as in a container, can inspect the process of another user only
    with that user's file system ids; see "Ptrace access mode checking" in ptrace(2).
    """
    try:
        context = context_of_task(launch)
        return context, TaskNamespaces(context.pid)
    except PermissionError as error:
        if error.errno != errno.EACCES:
            raise
    libc = ctypes.CDLL(None)
    status = _status_of(launch.pid)
    libc.setfsgid(int(status["Gid"].split()[0]))
    libc.setfsuid(int(status["Uid"].split()[0]))
    try:
        context = context_of_task(launch)
        return context, TaskNamespaces(context.pid)
    finally:
        libc.setfsuid(os.geteuid())
        libc.setfsgid(os.getegid())


def _is_running(launch: Launch) -> bool:
    return launch.is_live and (launch.is_child or is_same_process(launch))


def _environment_of(order: StartExec, context: ProcessContext) -> dict[bytes, bytes]:
    of_task = context.environment
    if order.environment is None:
        return of_task
    given = {os.fsencode(name): os.fsencode(value) for name, value in order.environment.items()}
    inherited = of_task.keys() & map(os.fsencode, order.inherited)
    return given | {name: of_task[name] for name in inherited}


def _user_of(order: StartExec, context: ProcessContext) -> User | None:
    """Return the user to switch to, or None to stay the launcher's. Only root can switch."""
    if os.geteuid() != 0:
        return None
    if order.user is None:
        return context.user
    return order.user


def _failure(error: Exception, at: str) -> Failure:
    number = error.errno if isinstance(error, OSError) else None
    return {"reason": str(error)[:_REASON_CHARS_MAX], "errno": number or 0, "at": at}


def _die_with_parent() -> None:
    ctypes.CDLL(None).prctl(_SET_DEATH_SIGNAL, signal.SIGKILL, 0, 0, 0)


def _kill(process: ExecProcess) -> None:
    _signal(process, signal.SIGKILL)


def _signal(process: ExecProcess, number: int) -> None:
    """Signal the process group, whose id is still valid because its leader is not reaped."""
    send_to = (os.killpg, os.kill) if number == signal.SIGKILL else (os.killpg,)
    for send in send_to:
        try:
            send(process.pid, number)
        except OSError, OverflowError:
            continue  # No process group yet, already exited, or an invalid signal.
