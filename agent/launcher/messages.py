"""Messages between an agent and its launcher: orders one way, reports the other.

A launcher outlives its agent, so after an upgrade the two may be of different releases. Class names
and the order of fields are the format. A new field goes at the end and needs a default; the other
side ignores it. Any other change needs a new `VERSION`. `Hello` and the first two fields of
`Greeting` never change, so that every release can detect a mismatch.
"""

import signal
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from agent.launcher.bridging import Bridge
from agent.launcher.cgroups.contract import PROCESS, Bounds, Usage
from trimast.model.ids import LaunchId
from trimast.model.value import Value

VERSION: Final = 1

User = tuple[int, int, tuple[int, ...]]
"""Uid, gid and supplementary groups."""


class BadMessage(ValueError):
    """An invalid message. Nothing that follows it on the same connection can be trusted."""


class LaunchPhase(StrEnum):
    RUNNING = "running"
    ENDED = "ended"
    FAILED = "failed"
    """There never was a process."""
    REVOKED = "revoked"
    """It waited for another launch, and will not start."""
    VANISHED = "vanished"
    """The process is gone, and its exit status is unknown."""
    UNKNOWN = "unknown"
    """The launcher has no record of it."""


@dataclass(frozen=True, slots=True)
class Restrictions:
    """Rights and resources that a process loses before its program starts.

    Attributes:
        rlimits: number, soft and hard limit of each; None is unlimited.
        capabilities: numbers of those that it keeps; None for all.
        namespaces: "pid", "ipc", "net": those that it gets for itself.
    """

    rlimits: tuple[tuple[int, int | None, int | None], ...] = ()
    capabilities: tuple[int, ...] | None = None
    namespaces: tuple[str, ...] = ()
    no_new_privs: bool = False


UNRESTRICTED: Final = Restrictions()


@dataclass(frozen=True, slots=True)
class Terminal:
    """The terminal of a task.

    Attributes:
        socket: path of the socket at which agents attach to it.
        rows, columns: 0 if unknown.
    """

    socket: str
    rows: int = 0
    columns: int = 0


# Orders, from the agent.


class Hello(Value, tag=True):
    """The first message of every connection."""

    version: int = VERSION


class StartTask(Value, tag=True):
    """Start a task. A launch is started once, however often this is repeated.

    Attributes:
        user: None for the launcher's own.
        cgroup: "" for none.
        terminal, bridge: None for a task without one. Without a terminal it cannot read input.
        own_shm: give it a /dev/shm of its own, if the launcher can.
        own_tmp: a folder to give it as /tmp and /var/tmp, if the launcher can; "" for none.
        predecessor: start it only if and when that launch succeeds; None to start it now.
    """

    launch: LaunchId
    program: str
    arguments: tuple[str, ...]
    environment: dict[str, str]
    folder: str
    stdout: str
    stderr: str
    user: User | None
    restrictions: Restrictions = UNRESTRICTED
    cgroup: str = ""
    bounds: Bounds | None = None
    terminal: Terminal | None = None
    own_shm: bool = False
    own_tmp: str = ""
    predecessor: LaunchId | None = None
    bridge: Bridge | None = None


class CancelStart(Value, tag=True):
    """Do not start a launch that still waits for another one."""

    launch: LaunchId


class WatchTask(Value, tag=True):
    """Report the state of a launch now, and whenever it changes.

    Attributes:
        pid, start_ticks, boot_id: as the agent has recorded them; 0 and "" if it has not.
    """

    launch: LaunchId
    pid: int
    start_ticks: int
    boot_id: str
    folder: str
    cgroup: str = ""


class SignalTask(Value, tag=True):
    """Signal all processes of a task.

    Attributes:
        mark: stored with the launch and reported with its end; the first one counts.
    """

    launch: LaunchId
    number: int
    mark: str


class PauseTask(Value, tag=True):
    launch: LaunchId
    paused: bool


class ResizeTask(Value, tag=True):
    launch: LaunchId
    bounds: Bounds


class StartExec(Value, tag=True):
    """Run a command in a task: in its cgroup, namespaces and sandbox.

    Attributes:
        number: the agent's, unique within its connection.
        environment, user: None for the task's.
        files: the agent's file descriptors for stdin, stdout and stderr; None for /dev/null.
        inherited: names of variables for which the task's values replace those of `environment`.
    """

    number: int
    launch: LaunchId
    program: str
    arguments: tuple[str, ...]
    environment: dict[str, str] | None
    folder: str
    user: User | None
    files: tuple[int | None, int | None, int | None]
    inherited: tuple[str, ...] = ()


class SignalExec(Value, tag=True):
    number: int
    signal: int = signal.SIGKILL


class GetUsage(Value, tag=True):
    pass


class ListTasks(Value, tag=True):
    """Also ends all cgroups that belong to none of them."""


class ForgetTasks(Value, tag=True):
    """The agent has recorded how these have ended."""

    launches: tuple[LaunchId, ...]


class Detach(Value, tag=True):
    """The agent disconnects; end with the last task instead of waiting for another agent."""


class Shutdown(Value, tag=True):
    """End all tasks, then the launcher."""


Order = (
    Hello
    | StartTask
    | CancelStart
    | WatchTask
    | SignalTask
    | PauseTask
    | ResizeTask
    | StartExec
    | SignalExec
    | GetUsage
    | ListTasks
    | ForgetTasks
    | Detach
    | Shutdown
)


# Input for the terminal of a task, from an attached agent.


class TerminalInput(Value, tag=True):
    data: bytes


class TerminalResize(Value, tag=True):
    rows: int
    columns: int


TerminalMessage = TerminalInput | TerminalResize


# Reports, from the launcher.


class Greeting(Value, tag=True):
    """The answer to `Hello`.

    Attributes:
        damage: copies of damaged journals, each with the place of the damage.
        isolation: how it limits tasks: a kind of `cgroups/contract.py`.
        isolation_why: why that is only PROCESS.
        can_close_devices: whether this machine lets it deny tasks access to devices.
    """

    version: int
    pid: int
    damage: tuple[str, ...] = ()
    isolation: str = PROCESS
    isolation_why: str = ""
    can_close_devices: bool = False


class TaskReport(Value, tag=True):
    """The state of a launch, as `launch.py` describes it."""

    launch: LaunchId
    phase: LaunchPhase
    pid: int
    start_ticks: int
    boot_id: str
    exit_code: int | None
    signal: int | None
    why: str
    mark: str
    memory: tuple[int | None, ...] = ()
    paused: bool = False


class ExecReport(Value, tag=True):
    """The state of an exec process.

    Attributes:
        phase: RUNNING, ENDED or FAILED.
        code: its exit code, or the negative number of the signal that ended it.
        at: if it failed: "program" if the program cannot be run, "start" if nothing can.
    """

    number: int
    phase: LaunchPhase
    pid: int = 0
    code: int = 0
    why: str = ""
    errno: int = 0
    at: str = ""


class TaskList(Value, tag=True):
    live: tuple[LaunchId, ...]
    done: tuple[LaunchId, ...]


class UsageReport(Value, tag=True):
    """
    Attributes:
        at: seconds since 1970.
        launches: those that have a cgroup.
    """

    at: float
    launches: tuple[tuple[LaunchId, Usage], ...]


Report = Greeting | TaskReport | ExecReport | TaskList | UsageReport
