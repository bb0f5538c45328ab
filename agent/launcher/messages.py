"""Messages between an agent and its launcher: orders one way, reports the other.

A launcher outlives its agent, so after an upgrade the two may be of different releases. Class names
and the order of fields are the format. A new field goes at the end and needs a default; the other
side ignores it. A position is never reused. Any other change needs a new `VERSION`. `Hello` and the
first two fields of `Greeting` never change, so that every release can detect a mismatch.
"""

import signal
from enum import StrEnum
from typing import Final

from msgspec import Struct

from trimast.agent.launcher.bridge import Bridge
from trimast.agent.launcher.cgroups.interface import PROCESS, Bounds, Usage
from trimast.model.ids import LaunchId
from trimast.model.jobs.placeholder_files import PlaceholderRead
from trimast.model.jobs.start_error import StartError
from trimast.model.value import Value

PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
VERSION: Final = 1

User = tuple[int, int, tuple[int, ...]]
"""Uid, gid and supplementary groups."""


class BadMessage(ValueError):
    """An invalid message. Nothing that follows it on the same connection can be trusted."""


class LaunchPhase(StrEnum):
    RUNNING = "running"
    ENDED = "ended"
    FAILED = "failed"
    """The process could not be started."""
    REVOKED = "revoked"
    """The launch was cancelled, and will not start."""
    VANISHED = "vanished"
    """The process is gone, and its exit status is unknown."""
    UNKNOWN = "unknown"
    """The launcher has no record of the launch."""


class Restrictions(Struct, frozen=True):
    """The restrictions that are applied to a process before its program starts.

    Attributes:
        rlimits: The resource number, soft limit and hard limit of each; None is unlimited.
        capabilities: The numbers of the capabilities to keep, or None for all.
        namespaces: The namespaces to create, out of "pid", "ipc" and "net".
    """

    rlimits: tuple[tuple[int, int | None, int | None], ...] = ()
    capabilities: tuple[int, ...] | None = None
    namespaces: tuple[str, ...] = ()
    no_new_privs: bool = False


UNRESTRICTED: Final = Restrictions()


class Terminal(Struct, frozen=True):
    """The terminal of a task.

    Attributes:
        socket: The path of the socket through which agents attach.
        rows, columns: The size, or 0 if unknown.
    """

    socket: str
    rows: int = 0
    columns: int = 0


class Streams(Struct, frozen=True):
    """What a relay does with the standard streams of a task; see `relay.py`.

    Attributes:
        socket: The path of the socket through which agents send input, or "" for no input.
        output: The file for a copy of stdout, and of stderr unless `error` is set; "" for none.
        error: The file for a copy of stderr, or "" for none.
        has_pipes: Whether stdout and stderr are pipes even without such a file.
    """

    socket: str = ""
    output: str = ""
    error: str = ""
    has_pipes: bool = False


class Totals(Value):
    """What a task has used; see `meter.py`. A value that is not known is 0.

    Attributes:
        exited_s: The Unix time at which the exit of the main process was seen.
    """

    run_ms: int = 0
    peak_bytes: int = 0
    cpu_ms: int = 0
    exited_s: float = 0.0


NO_TOTALS: Final = Totals()


class Shortage(Value):
    """A time in which the disk was full; see `disk_monitor.py`.

    Attributes:
        since_s: The Unix time at which the disk last had room before, or 0 if that is unknown.
        is_warning: Whether no write of the task is known to be in doubt. Only journals have it.
        until_s: The Unix time at which the disk had room again, or 0 if that was not seen.
    """

    since_s: float
    lacks_inodes: bool
    is_warning: bool = False
    until_s: float = 0.0


class Lease(Value):
    """The permission of a task to run; see `leases.py`. Times are seconds of CLOCK_BOOTTIME.

    Attributes:
        pid_file: A file with the pid of the task's container, if that is in no cgroup; or "".
        frozen_since_s: When the task was frozen, or None if it is not.
        frozen_s: The duration of its earlier freezes.
        was_paused: Whether it stays paused after the freeze, because an order has paused it.
    """

    until_s: float = 0.0
    pid_file: str = ""
    frozen_since_s: float | None = None
    frozen_s: float = 0.0
    was_paused: bool = False


# Orders, from the agent.


class Hello(Value, tag=True):
    """The first message of every connection.

    Attributes:
        free_bytes_min, free_inodes_min: The disk is full below these amounts. With 0 bytes, the
            launcher sends no `ShortageReport`.
    """

    version: int = VERSION
    free_bytes_min: int = 0
    free_inodes_min: int = 0


class Loopback(Value):
    """A network with a loopback of its own; see `own_networks.py`.

    Attributes:
        command: The path of `pasta`, and its options.
        hosts, resolvers: The files to mount as /etc/hosts and /etc/resolv.conf, or "" for none.
    """

    command: tuple[str, ...]
    hosts: str = ""
    resolvers: str = ""


class StartTask(Value, tag=True):
    """Start a task. Repeating this order does not start the launch again.

    Attributes:
        user: None for the launcher's own user.
        cgroup: The name of the task's cgroup, or "" for none.
        terminal, bridge, loopback: None for a task without one.
        own_shm: True for a private /dev/shm, if the launcher can provide it.
        own_tmp: A directory to mount as /tmp and /var/tmp if possible, or "" for none.
        predecessor, has_used_cgroup: Unused. They keep the positions of the later fields.
        streams: None for a task that has no input, and writes only to `stdout` and `stderr`.
        is_proxy: True if the program only waits for the task's processes, as `podman run` does.
        rss_bytes: The value of RLIMIT_RSS, or 0 to keep the launcher's.
        oom_score_adj: The value to which its OOM score adjustment is raised.
        cwd: Its working directory, or "" for `directory`.
        passwd: A file to mount as /etc/passwd if possible, or "" for none.
        read_only: Directories of the agent to mount read-only if possible.
        mounts_sandbox: True to mount `directory` on `FIXED_SANDBOX`; see `Greeting`.
        umask: None for the launcher's.
        lease: Set for a task that starts and runs only as `RenewLease` allows.
        stdin: A file at the top of `directory`, or "" for none.
        has_placeholders: True if a sidecar of `directory` lists placeholders to watch.
    """

    launch: LaunchId
    program: str
    arguments: tuple[str, ...]
    environment: dict[str, str]
    directory: str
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
    streams: Streams | None = None
    is_proxy: bool = False
    has_used_cgroup: bool = False
    rss_bytes: int = 0
    oom_score_adj: int = 0
    cwd: str = ""
    passwd: str = ""
    read_only: tuple[str, ...] = ()
    mounts_sandbox: bool = False
    umask: int | None = None
    lease: Lease | None = None
    stdin: str = ""
    has_placeholders: bool = False
    loopback: Loopback | None = None

    @property
    def survives_oom(self) -> bool:
        return self.bounds is not None and self.bounds.survives_oom


class CancelStart(Value, tag=True):
    """Do not start a launch that has not started yet."""

    launch: LaunchId


class WatchTask(Value, tag=True):
    """Report the state of a launch now, and whenever it changes.

    Attributes:
        pid, start_ticks, boot_id: The values that the agent recorded, or 0 and "".
    """

    launch: LaunchId
    pid: int
    start_ticks: int
    boot_id: str
    directory: str
    cgroup: str = ""


class SignalTask(Value, tag=True):
    """Signal the processes of a task.

    Attributes:
        mark: A label that is stored and reported with the exit. Only the first one is kept.
        spares_workers: See `stop.py`. If False, all processes get the signal at once.
    """

    launch: LaunchId
    number: int
    mark: str
    spares_workers: bool = False


class HoldStill(Value, tag=True):
    """Freeze a task for a moment, or thaw it. Unlike a pause, it ends with the connection."""

    launch: LaunchId
    is_still: bool


class PauseTask(Value, tag=True):
    launch: LaunchId
    paused: bool


class RenewLease(Value, tag=True):
    """Let these launches, started or not, run until a time of CLOCK_BOOTTIME; see `Greeting`."""

    until_s: float
    launches: tuple[LaunchId, ...]


class ResizeTask(Value, tag=True):
    launch: LaunchId
    bounds: Bounds


class StartExec(Value, tag=True):
    """Run a command in a task's cgroup, namespaces and sandbox.

    Attributes:
        number: An id chosen by the agent, unique within its connection.
        environment, user: None to use the task's.
        files: The agent's file descriptors for stdin, stdout and stderr; None for /dev/null.
        inherited: The variables for which the task's values override those in `environment`.
        files_socket: Where the agent offers all three `files`. With "", they are opened in /proc.
    """

    number: int
    launch: LaunchId
    program: str
    arguments: tuple[str, ...]
    environment: dict[str, str] | None
    directory: str
    user: User | None
    files: tuple[int | None, int | None, int | None]
    inherited: tuple[str, ...] = ()
    files_socket: str = ""


class SignalExec(Value, tag=True):
    number: int
    signal: int = signal.SIGKILL


class GetUsage(Value, tag=True):
    pass


class ListTasks(Value, tag=True):
    """List all launches, and remove the cgroups that belong to none of them."""


class ForgetTasks(Value, tag=True):
    """Forget launches whose exit the agent has recorded."""

    launches: tuple[LaunchId, ...]


class Detach(Value, tag=True):
    """Exit after the last task instead of waiting for another agent."""


class Shutdown(Value, tag=True):
    """Kill all tasks, then exit."""


Order = (
    Hello
    | StartTask
    | CancelStart
    | WatchTask
    | SignalTask
    | PauseTask
    | HoldStill
    | RenewLease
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


class ShortageReport(Value, tag=True):
    """The disk was full while a task of a job ran. This precedes the report of its exit."""

    launch: LaunchId
    shortage: Shortage


class Greeting(Value, tag=True):
    """The response to `Hello`.

    Attributes:
        damage: The copies of damaged journals, each with the offset of the damage.
        isolation: How tasks are limited: one of the kinds in `agent/launcher/cgroups/interface.py`.
        isolation_reason: Why cgroups are unavailable, if `isolation` is PROCESS.
        can_close_devices: True if the launcher can deny tasks access to devices.
        can_mount: True if the launcher obeys `StartTask.read_only`.
        shortages: The marks of all launches. For None, see `agent/migrations.py`.
        can_mount_sandbox: True if the launcher obeys `StartTask.mounts_sandbox`. Read it through
            `agent/migrations.py`.
        build: The build of the agent that has started the launcher, or "" if that is unknown.
        holds_leases: True if the launcher knows `RenewLease`.
    """

    version: int
    pid: int
    damage: tuple[str, ...] = ()
    isolation: str = PROCESS
    isolation_reason: str = ""
    can_close_devices: bool = False
    can_mount: bool = False
    shortages: tuple[ShortageReport, ...] | None = None
    can_mount_sandbox: bool = False
    build: str = ""
    holds_leases: bool = False


class TaskReport(Value, tag=True):
    """The state of a launch, as `launch.py` describes it."""

    launch: LaunchId
    phase: LaunchPhase
    pid: int
    start_ticks: int
    boot_id: str
    exit_code: int | None
    signal: int | None
    reason: str
    mark: str
    memory: tuple[int | None, ...] = ()
    paused: bool = False
    totals: Totals = NO_TOTALS
    errno: int | None = None
    start_error: StartError | None = None
    lease: Lease | None = None
    placeholder_read: PlaceholderRead | None = None


class ExecReport(Value, tag=True):
    """The state of an exec process.

    Attributes:
        phase: RUNNING, ENDED or FAILED.
        code: Its exit code, or the negated number of the signal that killed it.
        at: The step that failed: "program" for the exec itself, "start" for the setup.
    """

    number: int
    phase: LaunchPhase
    pid: int = 0
    code: int = 0
    reason: str = ""
    errno: int = 0
    at: str = ""


class TaskList(Value, tag=True):
    live: tuple[LaunchId, ...]
    done: tuple[LaunchId, ...]


class UsageReport(Value, tag=True):
    """The resource usage of tasks.

    Attributes:
        at: The Unix time of the measurement, in seconds.
        launches: The usage of each launch that has a cgroup.
    """

    at: float
    launches: tuple[tuple[LaunchId, Usage], ...]


Report = Greeting | TaskReport | ExecReport | TaskList | UsageReport | ShortageReport
