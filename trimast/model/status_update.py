"""A status update: the new state of a task."""

from enum import StrEnum
from typing import Final

from trimast.model.checks import CheckResult
from trimast.model.container import ContainerStatus
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, TaskId
from trimast.model.jobs.checkpoints import TakenCheckpoint
from trimast.model.jobs.ranges import RangeResult
from trimast.model.jobs.results import Upload
from trimast.model.jobs.start_error import StartError
from trimast.model.resources import Resources
from trimast.model.task_lifecycle import TaskState
from trimast.model.value import Value

GPUS_LABEL: Final = "trimast.gpus"
"""The label with the numbers of the GPUs that an agent has given to a task, like 0,2."""
IMAGE_DIGEST_LABEL: Final = "trimast.image_digest"
"""The label with the digest that an agent has looked up for the image of a job's task.

For an image that comes from no registry, the value is the id of the image.
"""
EXITED_LABEL: Final = "trimast.exited"
"""The label of an instance that is still RUNNING after its exit. Its value is an `ExitStage`."""
WAITING_TO_START: Final = "waiting to start"
"""The prefix of the message of an instance that a transient error keeps from starting."""
WAITING_TO_UPLOAD: Final = "waiting to upload its results"
"""The prefix of the message of an instance that has exited while its store is unavailable."""
EXITED: Final = "it has exited, and its agent is cleaning up"
"""The message of a service's instance until its container is removed and its results are stored."""
UUID_BYTES: Final = 16
TIMESTAMP_MS_MAX: Final = 2**53
"""Executors choose their timestamps, and the log stores only 64 bits."""
EXIT_CODE_LABEL: Final = "trimast.exit_code"
SIGNAL_LABEL: Final = "trimast.signal"
PAUSED_LABEL: Final = "trimast.paused"
RESERVED_LABELS: Final = {EXIT_CODE_LABEL, SIGNAL_LABEL, PAUSED_LABEL}
"""Frameworks receive fields of an update in these labels, so no update has them itself."""


class StatusSource(StrEnum):
    MASTER = "master"
    AGENT = "agent"
    EXECUTOR = "executor"


class StatusReason(StrEnum):
    """The reason for a status, named as in `mesos.v1.TaskStatus.Reason` without its prefix."""

    AGENT_DISCONNECTED = "agent_disconnected"
    AGENT_DRAINING = "agent_draining"
    AGENT_REMOVED = "agent_removed"
    AGENT_REMOVED_BY_OPERATOR = "agent_removed_by_operator"
    AGENT_REREGISTERED = "agent_reregistered"
    AGENT_RESTARTED = "agent_restarted"
    AGENT_UNKNOWN = "agent_unknown"
    COMMAND_EXECUTOR_FAILED = "command_executor_failed"
    CONTAINER_LAUNCH_FAILED = "container_launch_failed"
    CONTAINER_LIMITATION = "container_limitation"
    CONTAINER_LIMITATION_DISK = "container_limitation_disk"
    CONTAINER_LIMITATION_MEMORY = "container_limitation_memory"
    CONTAINER_PREEMPTED = "container_preempted"
    CONTAINER_UPDATE_FAILED = "container_update_failed"
    EXECUTOR_REGISTRATION_TIMEOUT = "executor_registration_timeout"
    EXECUTOR_REREGISTRATION_TIMEOUT = "executor_reregistration_timeout"
    EXECUTOR_TERMINATED = "executor_terminated"
    EXECUTOR_UNREGISTERED = "executor_unregistered"
    FRAMEWORK_REMOVED = "framework_removed"
    GC_ERROR = "gc_error"
    INVALID_FRAMEWORKID = "invalid_frameworkid"
    INVALID_OFFERS = "invalid_offers"
    IO_SWITCHBOARD_EXITED = "io_switchboard_exited"
    MASTER_DISCONNECTED = "master_disconnected"
    MAX_COMPLETION_TIME_REACHED = "max_completion_time_reached"
    RECONCILIATION = "reconciliation"
    RESOURCES_UNKNOWN = "resources_unknown"
    TASK_CHECK_STATUS_UPDATED = "task_check_status_updated"
    TASK_GROUP_INVALID = "task_group_invalid"
    TASK_GROUP_UNAUTHORIZED = "task_group_unauthorized"
    TASK_HEALTH_CHECK_STATUS_UPDATED = "task_health_check_status_updated"
    TASK_INVALID = "task_invalid"
    TASK_KILLED_DURING_LAUNCH = "task_killed_during_launch"
    TASK_UNAUTHORIZED = "task_unauthorized"
    TASK_UNKNOWN = "task_unknown"


class ExitStage(StrEnum):
    """What delays the terminal update of an instance that has exited."""

    CLEANUP = "cleanup"
    UPLOAD_DELAYED = "upload_delayed"


class CallCounts(Value):
    """How many of a task's calls have succeeded, and how many have failed."""

    done: int = 0
    failed: int = 0


NO_CALLS: Final = CallCounts()


class RunSummary(Value):
    """What an agent has measured about a task of a job. A value that is not known is 0 or "".

    Attributes:
        run_ms: The time from the start of the process to its exit.
        peak_memory_bytes, cpu_ms: The totals for all processes of the task.
        last_error_line: The line of stderr that describes the failure, if the task has failed.
            After a success, or without such a line, it can be a warning of the agent.
        checkpoint: What became of its checkpoint directory, or None if that was not taken.
        is_silent: Whether it has succeeded, and has left neither output nor a file.
    """

    run_ms: int = 0
    peak_memory_bytes: int = 0
    cpu_ms: int = 0
    last_error_line: str = ""
    upload: Upload = Upload.NONE
    calls: CallCounts = NO_CALLS
    checkpoint: TakenCheckpoint | None = None
    is_silent: bool = False


NO_SUMMARY: Final = RunSummary()
ERROR_LINE_CHARS_MAX: Final = 200


class StatusUpdate(Value):
    """The new state of one task.

    Attributes:
        uuid: 16 bytes for a committed update, which is sent until the framework acknowledges
            it; b"" for a response to a query, which is sent once.
        sequence: counts the agent's reports about this task from 1; 0 in a master's update.
        fence: The fence of the launch that an agent reports about; 0 in a master's update.
        timestamp_ms: wall clock; for display only.
        exit_code, signal: how the task's process ended, if it did; one of them.
        executor_id: None for a task without a custom executor.
        healthy: result of the health check; None if there is none yet.
        check: last result of the check; None if the task has no check.
        limitation: the limit that the task exceeded, such as its memory or disk.
        is_paused: the task is running but paused.
        container: None if the task does not run.
        unreachable_ms: since when its agent is unreachable, by the wall clock; 0 if it is not. Only
            in updates of a master that are not committed.
        data, labels: Passed from the executor to the framework. A task with GPUs has GPUS_LABEL.
        summary: Only in the terminal update of a job's task whose process has started.
        start_error: Only for a job's task that has failed to start.
        range_result: Only for the first member of a range, once the range has been cut.
    """

    framework_id: FrameworkId
    task_id: TaskId
    agent_id: AgentId
    state: TaskState
    source: StatusSource
    timestamp_ms: int
    uuid: bytes = b""
    sequence: int = 0
    fence: int = 0
    reason: StatusReason | None = None
    message: str = ""
    exit_code: int | None = None
    signal: int | None = None
    executor_id: ExecutorId | None = None
    healthy: bool | None = None
    data: bytes = b""
    labels: tuple[tuple[str, str], ...] = ()
    check: CheckResult | None = None
    limitation: Resources | None = None
    is_paused: bool = False
    container: ContainerStatus | None = None
    unreachable_ms: int = 0
    summary: RunSummary | None = None
    start_error: StartError | None = None
    range_result: RangeResult | None = None

    @property
    def exit_stage(self) -> str | None:
        """The value of `EXITED_LABEL`, or None without that label."""
        for name, value in self.labels:
            if name == EXITED_LABEL:
                return value
        return None


def is_ready_status(
    state: TaskState, *, is_paused: bool, is_checked: bool, healthy: bool | None
) -> bool:
    """Return whether a task can serve requests, as far as its own status shows.

    Args:
        is_checked: Whether the task has a health check.
        healthy: The result of that check, or None if there is none yet.
    """
    if state is not TaskState.RUNNING or is_paused:
        return False
    return bool(healthy) or not is_checked
