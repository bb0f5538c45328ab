"""Messages between an agent and its launcher: orders one way, reports the other.

A launcher outlives its agent, and so an upgrade of it: either side may be older than the other.
Names on the wire therefore never change, new fields have defaults, and unknown fields are ignored.
An agent sends new kinds of orders only to launchers that list them in `Greeting.can`.
"""

import signal
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from agent.launcher.bridging import Bridge
from agent.launcher.cgroups.contract import PROCESS, Bounds, Usage

VERSION: Final = 2
"""See `agent/edge/containerizer/first_protocol.py` for the names of version 1."""
CAN_EXEC: Final = "exec"
CAN_RESIZE: Final = "resize"
CAN_TERMINAL: Final = "terminal"
CAN_LINE_UP: Final = "line_up"
CAN_BRIDGE: Final = "bridge"
CAN_CLOSE_DEVICES: Final = "close_devices"

Plain = dict[str, Any]
"""A message as JSON has it."""
User = tuple[int, int, tuple[int, ...]]
"""Uid, gid and supplementary groups."""


class BadMessage(ValueError):
    """An invalid message. Nothing that follows it on the same connection can be trusted."""


class LaunchPhase(StrEnum):
    RUNNING = "running"
    ENDED = "ended"
    FAILED = "failed"
    """There never was a process."""
    RETURNED = "returned"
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


@dataclass(frozen=True, slots=True)
class Hello:
    """The first message of every connection."""

    version: int = VERSION


@dataclass(frozen=True, slots=True)
class StartTask:
    """Start a task. A launch is started once, however often this is repeated.

    Attributes:
        launch: the agent's name for this start of this task.
        user: None for the launcher's own.
        cgroup: "" for none.
        terminal, bridge: None for a task without one. Without a terminal it cannot read input.
        own_shm: give it a /dev/shm of its own, if the launcher can.
        own_tmp: a folder to give it as /tmp and /var/tmp, if the launcher can; "" for none.
        behind: start it once that launch has succeeded, and else not at all; "" to start it now.
    """

    launch: str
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
    behind: str = ""
    bridge: Bridge | None = None


@dataclass(frozen=True, slots=True)
class CancelStart:
    """Do not start a launch that still waits for another one."""

    launch: str


@dataclass(frozen=True, slots=True)
class WatchTask:
    """Report the state of a launch now, and whenever it changes.

    Attributes:
        pid, start_ticks, boot_id: as the agent has recorded them; 0 and "" if it has not.
    """

    launch: str
    pid: int
    start_ticks: int
    boot_id: str
    folder: str
    cgroup: str = ""


@dataclass(frozen=True, slots=True)
class SignalTask:
    """Signal all processes of a task.

    Attributes:
        mark: stored with the launch and reported with its end; the first one counts.
    """

    launch: str
    number: int
    mark: str


@dataclass(frozen=True, slots=True)
class PauseTask:
    launch: str
    paused: bool


@dataclass(frozen=True, slots=True)
class ResizeTask:
    launch: str
    bounds: Bounds


@dataclass(frozen=True, slots=True)
class StartExec:
    """Run a command in a task: in its cgroup, namespaces and sandbox.

    Attributes:
        number: the agent's, unique within its connection.
        environment, user: None for the task's.
        files: the agent's file descriptors for stdin, stdout and stderr; None for /dev/null.
        inherited: names of variables for which the task's values replace those of `environment`.
    """

    number: int
    launch: str
    program: str
    arguments: tuple[str, ...]
    environment: dict[str, str] | None
    folder: str
    user: User | None
    files: tuple[int | None, int | None, int | None]
    inherited: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class SignalExec:
    number: int
    signal: int = signal.SIGKILL


@dataclass(frozen=True, slots=True)
class GetUsage:
    pass


@dataclass(frozen=True, slots=True)
class ListTasks:
    """Also ends all cgroups that belong to none of them."""


@dataclass(frozen=True, slots=True)
class ForgetTasks:
    """The agent has recorded how these have ended."""

    launches: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Leave:
    """The agent disconnects; end with the last task instead of waiting for another agent."""


@dataclass(frozen=True, slots=True)
class EndAll:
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
    | Leave
    | EndAll
)


# Reports, from the launcher.


@dataclass(frozen=True, slots=True)
class Greeting:
    """The answer to `Hello`.

    Attributes:
        damage: copies of damaged journals, each with the place of the damage.
        can: orders that not every version of the launcher knows.
        isolation: how it limits tasks: a kind of `cgroups/contract.py`.
        isolation_why: why that is only PROCESS.
    """

    version: int
    pid: int
    damage: tuple[str, ...]
    can: tuple[str, ...] = ()
    isolation: str = PROCESS
    isolation_why: str = "its launcher is of an earlier version"


@dataclass(frozen=True, slots=True)
class TaskReport:
    """The state of a launch, as `launch.py` describes it."""

    launch: str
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


@dataclass(frozen=True, slots=True)
class ExecReport:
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


@dataclass(frozen=True, slots=True)
class TaskList:
    live: tuple[str, ...]
    done: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class UsageReport:
    """
    Attributes:
        at: seconds since 1970.
        launches: those that have a cgroup.
    """

    at: float
    launches: dict[str, Usage]


Report = Greeting | TaskReport | ExecReport | TaskList | UsageReport
