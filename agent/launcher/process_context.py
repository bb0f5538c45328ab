"""Finds the environment, user and limits of a task, for exec processes.

A task can change what /proc says about it: servers overwrite their environment with a title, and a
setuid program or a user namespace shows more privileges than the task was given. The order that
started the task therefore takes precedence, as long as the launcher has it.
"""

import errno
import os
import time
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from agent.launcher.launch import Launch
from agent.launcher.messages import Restrictions, User
from agent.launcher.proc_stat import (
    CODE_START,
    ENVIRONMENT_END,
    ENVIRONMENT_START,
    FLAGS,
    GONE,
    STATE,
    stat_of,
)
from agent.launcher.processes import process_facts

LOADING_MAX_S: Final = 5.0
_RETRY_S: Final = 0.001
_PF_FORKNOEXEC: Final = 0x40
_TASK_PID: Final = "2"
"""The pid of a task in a pid namespace of its own: see `namespaces.py`."""


@dataclass(frozen=True, slots=True)
class ProcessContext:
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
    found, order = context_of(launch.pid), launch.order
    if order is None:
        _check_unchanged(found, launch.folder)
        return found
    variables = {os.fsencode(name): os.fsencode(text) for name, text in order.environment.items()}
    restrictions = replace(order.restrictions, rlimits=found.restrictions.rlimits)
    return replace(found, environment=variables, user=order.user, restrictions=restrictions)


def _check_unchanged(found: ProcessContext, sandbox: str) -> None:
    """Raise OSError if a task no longer runs as the user that owns its sandbox."""
    assert found.user is not None
    if os.stat(sandbox).st_uid not in {0, found.user[0]}:
        why = "the task has changed its user, and the launcher that knew its rights has ended"
        raise OSError(errno.EPERM, why)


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
    end_s = time.monotonic() + LOADING_MAX_S
    while True:
        with open(f"/proc/{pid}/environ", "rb") as file:
            text = file.read()
        if text or _has_no_variables(pid):
            return text
        if time.monotonic() > end_s:
            raise OSError(errno.EAGAIN, "the task is still starting its program")
        time.sleep(_RETRY_S)


def _has_no_variables(pid: int) -> bool:
    """Return whether the environment is really empty.

    The kernel sets the program's code address only after it has set up the environment.
    """
    stat = stat_of(pid)
    if stat is None or stat[STATE] in GONE:
        raise ProcessLookupError(errno.ESRCH, "the task has just ended")
    return stat[CODE_START] != b"0" and stat[ENVIRONMENT_START] == stat[ENVIRONMENT_END]


def _find_task_pid(pid: int) -> int:
    """Return the pid of the task itself.

    If the task has its own pid namespace or a terminal, the launcher's child only waits for it.
    """
    if not _is_launcher_fork(pid):
        return pid
    if _namespace(pid, "pid_for_children") != _namespace(pid, "pid"):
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
            if _status_of(second).get("NSpid", "").split()[-1:] == [_TASK_PID]:
                return second
    raise ProcessLookupError(errno.ESRCH, "the task has just ended")


def _is_launcher_fork(pid: int) -> bool:
    """Return whether the process is a fork of the launcher that has not called exec yet."""
    stat = stat_of(pid)
    return stat is not None and bool(int(stat[FLAGS]) & _PF_FORKNOEXEC)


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


def _namespace(pid: int, name: str) -> str:
    return os.readlink(f"/proc/{pid}/ns/{name}")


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
    return None if text.strip() == "unlimited" else int(text)
