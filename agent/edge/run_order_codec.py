"""Decodes orders to run a task. An undecodable task is refused, and all others start."""

from functools import lru_cache

from protos.mesos.v1 import mesos_pb2
from protos.trimast.v1 import agent_link_pb2
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.framework_codec import framework_info_from_proto
from trimast.edge.wire.task_codec import task_info_from_proto
from trimast.edge.wire.text_check import check_text, valid_text
from trimast.model.agent_link import RunTask
from trimast.model.executor import ExecutorInfo, ExecutorKind
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, TaskId, validate_id
from trimast.model.resource_kind import plain, without_volumes
from trimast.model.resources import NOTHING, Resources
from trimast.model.resources_text import resources_from_text
from trimast.model.task import NO_COMMAND, TaskInfo


def run_task_from_proto(message: agent_link_pb2.RunTask) -> RunTask:
    """Decode an order to run a task.

    Raises:
        BadMessage: The order has no valid key or fence, so no status could be reported for it.
    """
    if not message.fence:
        raise BadMessage("an order to run a task must contain its fence")
    task_id = TaskId(valid_text(message.task.task_id.value))
    for what, text in (("framework", message.framework_id), ("task", task_id)):
        id_error = validate_id(text)
        if id_error is not None:
            raise BadMessage(f"{what} id: {id_error}")
    framework: FrameworkInfo | None = None
    decode_error = ""
    try:
        task = _decode_task(message.task)
        if message.HasField("framework"):
            framework = framework_info_from_proto(message.framework)
    except Exception as error:  # Catch our own bugs too: the master would resend forever.
        task, decode_error = _placeholder_task(task_id, message.task), describe_decode_error(error)
    return RunTask(
        FrameworkId(message.framework_id),
        task,
        message.fence,
        message.user,
        message.ends_with_agent,
        framework,
        message.group_size,
        message.role,
        message.owner,
        decode_error,
        TaskId(message.predecessor) if message.HasField("predecessor") else None,
    )


def describe_decode_error(error: Exception) -> str:
    text = str(error) if isinstance(error, BadMessage) else f"{type(error).__name__}: {error}"
    return text[:900]


def _decode_task(message: mesos_pb2.TaskInfo) -> TaskInfo:
    """Decode and validate a task. Raises BadMessage."""
    check_text(message)
    known_bytes = message.ByteSize()
    message.DiscardUnknownFields()
    if message.ByteSize() != known_bytes:
        raise BadMessage(
            "Task uses a field or a value that only later versions know: update this agent"
        )
    task = task_info_from_proto(message)
    _check_resources(task.resources)
    return task


@lru_cache(maxsize=1024)
def _check_resources(resources: Resources) -> None:
    """Raise BadMessage unless the resources can be parsed from their string in the journal."""
    try:
        resources_from_text(str(plain(without_volumes(resources))))
    except ValueError as error:
        raise BadMessage(f"Task's resources cannot be recorded: {error}") from None


def _placeholder_task(task_id: TaskId, message: mesos_pb2.TaskInfo) -> TaskInfo:
    """Return the minimum that is needed to refuse a task: its id and its task group's executor."""
    executor_id = message.executor.executor_id.value
    executor: ExecutorInfo | None = None
    if isinstance(executor_id, str) and validate_id(executor_id) is None:
        is_default = message.executor.type == mesos_pb2.ExecutorInfo.DEFAULT
        kind = ExecutorKind.DEFAULT if is_default else ExecutorKind.CUSTOM
        executor = ExecutorInfo(ExecutorId(executor_id), kind)
    return TaskInfo(task_id, task_id, AgentId(""), NOTHING, NO_COMMAND, executor=executor)
