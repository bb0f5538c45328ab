"""An executor as its agent knows it, from its first task until its process has ended."""

from dataclasses import dataclass, field

from agent.held.task import Kill, Phase
from trimast.model.executor import ExecutorInfo
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import ExecutorId, ExecutorKey, TaskKey
from trimast.model.status_update import StatusReason
from trimast.model.value import Value


class ExecutorMetadata(Value):
    """The recorded part of an executor.

    Attributes:
        token: authenticates its calls.
        boot_id: of the kernel when it was accepted.
        ends_with_agent: its framework does not checkpoint.
        gpus: the numbers of those that it has asked for itself; its tasks have their own.
    """

    info: ExecutorInfo
    framework: FrameworkInfo
    user: str
    token: str
    boot_id: str = ""
    ends_with_agent: bool = False
    gpus: tuple[str, ...] = ()


@dataclass(slots=True)
class Executor:
    """
    Attributes:
        fence: of its first task.
        tasks: those that have not ended.
        stream_id: None while it is not subscribed.
        was_subscribed: since the agent started.
        is_recovered: it was started before the agent restarted, and has not subscribed since.
        ending: set once it was asked to shut down.
        is_resized: its tasks have changed since its limits were set.
        verdict: why the agent has killed it, for the reports about its tasks.
    """

    key: ExecutorKey
    fence: int
    phase: Phase
    metadata: ExecutorMetadata
    tasks: dict[TaskKey, None] = field(default_factory=dict)
    stream_id: int | None = None
    was_subscribed: bool = False
    is_recovered: bool = False
    is_resized: bool = True
    ending: Kill | None = None
    verdict: StatusReason | None = None
    pid: int = 0
    start_ticks: int = 0
    boot_id: str = ""

    @property
    def executor_id(self) -> ExecutorId:
        return self.key.executor_id
