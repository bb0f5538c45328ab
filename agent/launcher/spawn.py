"""Starts ordinary tasks through `trampoline.py`, without copying the launcher.

The steps do what `fork.py` does in a forked process, in the same order. The trampoline waits for
its steps, so no task runs before its pid is recorded.
"""

import contextlib
import errno
import fcntl
import os
import resource
import signal
import socket
import struct
from collections.abc import Iterator, Sequence
from functools import lru_cache, partial
from typing import Final, NamedTuple

from trimast.agent.launcher import trampoline
from trimast.agent.launcher.fork import OOM_SCORE_ADJ, explain_missing_program
from trimast.agent.launcher.launch import Launch, StartFailure, launch_of_child
from trimast.agent.launcher.messages import Restrictions, StartTask, User
from trimast.agent.launcher.namespaces import NAMESPACE_FLAGS, Mounts
from trimast.agent.launcher.restrictions import (
    CAPBSET_DROP,
    JOIN_SESSION_KEYRING,
    SET_NO_NEW_PRIVS,
    list_dropped,
    pack_capabilities,
)
from trimast.agent.launcher.trampoline import OnError, Step
from trimast.process.durable_files import replace_file
from trimast.process.system_calls import encode_strings, spawn_session
from trimast.process.user_paths import open_task_file

_AT_FDCWD: Final = -100
_NEXT_FILE: Final = trampoline.CHANNEL + 1
"""The descriptor of each file that the trampoline opens, since it has no others."""
_ID_MAX: Final = 2**32 - 2
"""The kernel truncates larger uids and gids, or takes them for "unchanged"."""
_OUTPUT: Final = os.O_WRONLY | os.O_APPEND
_RESET: Final = (signal.SIGPIPE, signal.SIGXFSZ, signal.SIGHUP, signal.SIGINT)
"""Signals that Python or the launcher ignores."""
_MISSING: Final = (errno.ENOENT, errno.ENOTDIR)


class Plan(NamedTuple):
    """The steps that turn a trampoline into a task, and their message."""

    steps: list[Step]
    message: bytes


class Spawner:
    """Starts trampolines from a file in the launcher's directory.

    Args:
        boot_id: The kernel's boot id.
        limits: The soft and hard limit of open files for tasks.

    Raises:
        OSError: The trampoline cannot run on this machine.
    """

    def __init__(self, directory: str, boot_id: str, limits: tuple[int, int]) -> None:
        machine = os.uname().machine
        if machine not in trampoline.PROCESSORS:
            raise OSError(f"there is no trampoline for the processor {machine}")
        self._processor = trampoline.PROCESSORS[machine]
        self._boot_id = boot_id
        self._limits = limits
        path = os.path.join(directory, trampoline.NAME)
        program = trampoline.build_program(self._processor)
        replace_file(path, program, draft=f"{path}.new", sync=False, mode=0o700)
        self._devnull = os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)
        # A task's own /tmp may hide the directory, so the trampoline runs from a descriptor.
        self._path = f"/proc/self/fd/{os.open(path, os.O_RDONLY | os.O_CLOEXEC)}"
        pid, channel = self._spawn_trampoline([self._devnull] * 3)
        os.close(channel)
        _, status = os.waitpid(pid, 0)
        if os.waitstatus_to_exitcode(status) != -trampoline.NOT_STARTED:
            raise OSError(f"{path} has crashed")

    def plan(
        self, order: StartTask, cgroup_files: Sequence[str], *, resets_oom_score: bool
    ) -> Plan | None:
        """Return the plan for a task, or None if it must be forked.

        Args:
            cgroup_files: See `Groups.list_entries`.
        """
        restrictions = order.restrictions
        needs_processes = order.terminal or order.streams or order.bridge
        if needs_processes or restrictions.rlimits or set(restrictions.namespaces) - {"ipc"}:
            return None
        try:
            steps = [
                Step("fcntl", (trampoline.CHANNEL, fcntl.F_SETFD, fcntl.FD_CLOEXEC)),
                *(step for path in cgroup_files for step in _write_file(path, b"0")),
                *self._list_limits(order, resets_oom_score=resets_oom_score),
                *_list_privilege_steps(restrictions, order.user),
                *_run_program(order),
            ]
        except ValueError, struct.error:
            return None  # A forked process reports what is wrong with the order.
        message = trampoline.encode_steps(self._processor, steps)
        return Plan(steps, message) if len(message) <= trampoline.MESSAGE_BYTES_MAX else None

    def spawn(self, order: StartTask, plan: Plan, mounts: Mounts) -> Launch:
        """Start a trampoline, which waits for `release`. Raises OSError and ValueError."""
        with contextlib.ExitStack() as opened:
            files = [self._devnull]
            for path in (order.stdout, order.stderr):
                files.append(open_task_file(path, _OUTPUT))
                opened.callback(os.close, files[-1])
            pid, channel = self._spawn_trampoline(files)
        launch = launch_of_child(order, pid, self._boot_id, errors=channel)
        launch.decode_failure = partial(_decode_failure, order, mounts, plan.steps)
        return launch

    def release(self, launch: Launch, plan: Plan) -> None:
        """Let a trampoline become its task."""
        try:
            os.write(launch.errors, plan.message)
        except OSError as error:
            launch.reason, launch.errno, launch.start_error = StartFailure.from_error(error)
            os.kill(launch.pid, signal.SIGKILL)

    def _spawn_trampoline(self, files: list[int]) -> tuple[int, int]:
        """Return the pid of a new trampoline, and the launcher's end of its socket."""
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with ours, theirs:
            ours.setblocking(False)
            files = [*files, theirs.fileno()]
            pid = spawn_session(
                self._path, [trampoline.NAME], {}, files=files, default_signals=_RESET
            )
            return pid, ours.detach()

    def _list_limits(self, order: StartTask, *, resets_oom_score: bool) -> Iterator[Step]:
        if order.restrictions.namespaces:
            yield Step("unshare", (NAMESPACE_FLAGS["ipc"],))
        # These two fail if the launcher's own value is stricter.
        if order.oom_score_adj or resets_oom_score:
            yield from _write_file(OOM_SCORE_ADJ, b"%d" % order.oom_score_adj, OnError.CONTINUE)
        if order.rss_bytes:
            yield _set_limit(
                resource.RLIMIT_RSS, order.rss_bytes, order.rss_bytes, OnError.CONTINUE
            )
        yield _set_limit(resource.RLIMIT_NOFILE, *self._limits)
        directory = order.cwd or order.directory
        yield Step("chdir", (*encode_strings([directory]),), path=directory)
        if order.umask is not None:
            yield Step("umask", (order.umask,))


def _write_file(path: str, data: bytes, on_error: OnError = OnError.ABORT) -> Iterator[Step]:
    yield Step("openat", (_AT_FDCWD, os.fsencode(path), os.O_WRONLY), path=path)
    yield Step("write", (_NEXT_FILE, data, len(data)), on_error, path)
    yield Step("close", (_NEXT_FILE,))


def _set_limit(number: int, soft: int, hard: int, on_error: OnError = OnError.ABORT) -> Step:
    return Step("prlimit64", (0, number, struct.pack("2q", soft, hard)), on_error)


@lru_cache(64)  # These are most of the steps, and the same for all tasks of a job.
def _list_privilege_steps(restrictions: Restrictions, user: User | None) -> tuple[Step, ...]:
    return tuple(_drop_privileges(restrictions, user))


def _drop_privileges(restrictions: Restrictions, user: User | None) -> Iterator[Step]:
    """Yield the steps of `adopt_context`. Raises ValueError."""
    for number in list_dropped(restrictions.capabilities):
        yield Step("prctl", (CAPBSET_DROP, number))
    uid = os.geteuid()
    if user is not None:
        uid, gid, groups = user
        if not all(0 <= number <= _ID_MAX for number in (uid, gid, *groups)):
            raise ValueError("a uid or gid is out of range")
        yield Step("setgroups", (len(groups), struct.pack(f"{len(groups)}I", *groups)))
        yield Step("setresgid", (gid, gid, gid))
        yield Step("setresuid", (uid, uid, uid))
    if restrictions.capabilities is not None and uid == 0:
        yield Step("capset", pack_capabilities(restrictions.capabilities))
    if restrictions.no_new_privs:
        yield Step("prctl", (SET_NO_NEW_PRIVS, 1))
    yield Step("keyctl", (JOIN_SESSION_KEYRING,), OnError.CONTINUE)


def _run_program(order: StartTask) -> Iterator[Step]:
    """Yield the search of `os.execvpe`. Raises ValueError.

    The launcher must not search itself, because a directory may be on a file server that hangs.
    """
    if not order.program or not order.arguments or "=" in "".join(order.environment):
        raise ValueError("the command or the name of a variable is invalid")
    arguments = tuple(encode_strings(order.arguments))
    variables = tuple(encode_strings(list(map("=".join, order.environment.items()))))
    paths = [order.program]
    if "/" not in order.program:
        directories = order.environment.get("PATH", os.defpath).split(":")
        paths = [f"{directory or '.'}/{order.program}" for directory in directories]
    for path in encode_strings(paths):
        # A failed exec costs far more than this check.
        yield Step("faccessat", (_AT_FDCWD, path, os.F_OK), OnError.SKIP_NEXT, order.program)
        yield Step("execve", (path, arguments, variables), OnError.CONTINUE, order.program)


def _decode_failure(
    order: StartTask, mounts: Mounts, steps: list[Step], report: bytes
) -> StartFailure:
    """Return why a trampoline has given up."""
    errors = trampoline.list_errors(steps, report)
    step, number = errors[-1]
    if step.on_error is not OnError.ABORT:
        # As in a shell, a program that cannot run matters more than the places that lack it.
        searches = (number for step, number in errors if step.call in ("faccessat", "execve"))
        number = next((number for number in searches if number not in _MISSING), errno.ENOENT)
    error = OSError(number, f"{step.call}: {os.strerror(number)}")
    if step.path:
        error = OSError(number, os.strerror(number), step.path)
    if isinstance(error, FileNotFoundError) and step.on_error is not OnError.ABORT:
        error = explain_missing_program(order, mounts, error)
    return StartFailure.from_error(error)
