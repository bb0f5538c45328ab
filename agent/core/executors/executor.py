"""The agent's view of an executor, from its first task until its process exits."""

from msgspec import Struct, field

from trimast.agent.core.tasks.task import Kill, Phase
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import ExecutorId, ExecutorKey, TaskKey
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason
from trimast.model.task import ExecutorInfo, Limits
from trimast.model.value import Value


class ExecutorMetadata(Value):
    """The part of an executor that is written to the journal.

    Attributes:
        token: The secret that authenticates its calls.
        boot_id: The kernel's boot id when the executor was accepted.
        ends_with_agent: True if its framework does not checkpoint.
        gpus: The indexes of the executor's own GPUs, excluding those of its tasks.
        incarnation: The id of the agent's incarnation that has accepted it.
    """

    info: ExecutorInfo
    framework: FrameworkInfo
    user: str
    token: str
    boot_id: str = ""
    ends_with_agent: bool = False
    gpus: tuple[str, ...] = ()
    incarnation: str = ""


class Executor(Struct):
    """A custom executor on this agent.

    Attributes:
        fence: The fence of its first task.
        tasks: Its live tasks.
        stream_id: None while it is not subscribed.
        was_subscribed: True if it has subscribed since the agent started.
        is_recovered: True if it predates an agent restart and has not subscribed since.
        ending: Set once it was asked to shut down.
        needs_resize: True if its tasks have changed since its limits were set.
        granted: The resources and limits that were last set, or None to set them in any case.
        failure_reason: Why the agent killed it, for the reports about its tasks.
    """

    key: ExecutorKey
    fence: int
    phase: Phase
    metadata: ExecutorMetadata
    tasks: dict[TaskKey, None] = field(default_factory=dict)
    stream_id: int | None = None
    was_subscribed: bool = False
    is_recovered: bool = False
    needs_resize: bool = True
    granted: tuple[Resources, Limits] | None = None
    ending: Kill | None = None
    failure_reason: StatusReason | None = None
    pid: int = 0
    start_ticks: int = 0
    boot_id: str = ""

    @property
    def executor_id(self) -> ExecutorId:
        return self.key.executor_id
