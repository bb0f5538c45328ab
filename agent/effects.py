"""Effects: what the agent's core orders its edge to do."""

from agent.checkpoints.records import Record
from agent.executor_messages import ExecutorMessage
from agent.held.task import ProbeOf
from agent.log_notes import NoteAdmitted, NoteEnded, NoteExecutor, NoteFound, NoteTaken, RefuseOrder
from trimast.model.access import AccessRules
from trimast.model.agent_link import AgentMessage, LinkId
from trimast.model.checks import Probe
from trimast.model.ids import AgentId, ExecutorId, ExecutorKey, LaunchId, TaskKey
from trimast.model.resource_kind import VolumeName
from trimast.model.resources import Resources
from trimast.model.task import Limits, TaskInfo
from trimast.model.value import Value
from trimast.model.volume import VolumeRecord


class OpenLink(Value):
    """Find the leader and connect to it. Retry until there is a link.

    Attributes:
        epoch_min: masters that lead an earlier epoch were replaced.
    """

    epoch_min: int


class CloseLink(Value):
    link_id: LinkId
    why: str


class WriteRecords(Value):
    """Append them to the journal in order. `RecordsWritten` follows once they are on disk."""

    batch_id: int
    records: tuple[Record, ...]


class StartProcess(Value):
    """Ordered at most once for a key and fence, ever.

    Attributes:
        group: tasks with the same group and fence share a directory.
        predecessor: start it as soon as that task has succeeded, with that fence; None: at once.
        gpus: numbers of those that are its own.
        is_executor: then its tasks may get further GPUs later.
    """

    agent_id: AgentId
    key: TaskKey
    fence: int
    task: TaskInfo
    user: str
    group: ExecutorId | None = None
    predecessor: LaunchId | None = None
    gpus: tuple[str, ...] = ()
    is_executor: bool = False


class FindProcess(Value):
    """Find out what happened to a process from before a restart of the agent.

    Attributes:
        pid, start_ticks, boot_id: identify the process; pid is 0 if it was not recorded.
    """

    agent_id: AgentId
    key: TaskKey
    fence: int
    pid: int = 0
    start_ticks: int = 0
    boot_id: str = ""


class TerminateProcess(Value):
    """Send SIGTERM to all its processes.

    Attributes:
        by_order: a framework has killed it; False if the agent stops.
    """

    key: TaskKey
    fence: int
    by_order: bool = True


class KillProcess(Value):
    """Send SIGKILL to all its processes."""

    key: TaskKey
    fence: int


class PauseProcess(Value):
    """Pause or resume all its processes. `ProcessPaused` follows."""

    key: TaskKey
    fence: int
    paused: bool


class ResizeProcess(Value):
    """Change the limits of a running process."""

    key: TaskKey
    fence: int
    resources: Resources
    limits: Limits


class CancelStart(Value):
    """Do not start it after all. `StartFailed` follows, unless it has started already."""

    key: TaskKey
    fence: int


class ReleaseSandbox(Value):
    """The masters know the end of the task, so its files may be removed when they are old."""

    key: TaskKey
    fence: int


class EndAgent(Value):
    exit_code: int
    why: str


class KeepAccessRules(Value):
    """Apply them to the HTTP port, and keep them for a restart."""

    rules: AccessRules


class ReconcileVolumes(Value):
    """Create or destroy persistent volumes, as each record says."""

    volumes: tuple[VolumeRecord, ...]


class LinkVolumes(Value):
    """Link volumes into the sandbox of an executor. `VolumesLinked` follows.

    Attributes:
        key, fence: of the task that uses the volumes.
        volumes: each with the role that it is reserved for.
    """

    agent_id: AgentId
    key: TaskKey
    fence: int
    executor: ExecutorKey
    executor_fence: int
    volumes: tuple[tuple[str, VolumeName], ...]


class SendToExecutor(Value):
    key: ExecutorKey
    stream_id: int
    message: ExecutorMessage


class CloseExecutorStream(Value):
    key: ExecutorKey
    stream_id: int


class RunProbe(Value):
    """`ProbeEnded` follows, at the latest after the timeout.

    Attributes:
        environment, user, group: for a command.
        address: of the task; "" if it has that of the machine.
    """

    agent_id: AgentId
    key: TaskKey
    fence: int
    of: ProbeOf
    number: int
    probe: Probe
    timeout_ms: int
    environment: tuple[tuple[str, str], ...] = ()
    user: str = ""
    group: ExecutorId | None = None
    address: str = ""


AgentEffect = (
    AgentMessage
    | OpenLink
    | CloseLink
    | WriteRecords
    | StartProcess
    | FindProcess
    | CancelStart
    | TerminateProcess
    | KillProcess
    | PauseProcess
    | ResizeProcess
    | RefuseOrder
    | NoteAdmitted
    | NoteFound
    | NoteEnded
    | NoteTaken
    | ReleaseSandbox
    | EndAgent
    | LinkVolumes
    | SendToExecutor
    | CloseExecutorStream
    | NoteExecutor
    | RunProbe
    | ReconcileVolumes
    | KeepAccessRules
)
