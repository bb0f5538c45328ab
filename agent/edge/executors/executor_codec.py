"""Converts calls of the executor API to events, and messages for executors to protobuf."""

from typing import Final, assert_never

from agent.container_names import container_id
from agent.events import ExecutorMessageReceived, ExecutorReported, ExecutorSubscribed
from agent.executor_messages import (
    Acknowledged,
    EndTask,
    ExecutorMessage,
    ExecutorStatus,
    FrameworkMessage,
    Launch,
    LaunchGroup,
    Shutdown,
    Subscribed,
)
from agent.state import AgentState
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.executor import executor_pb2
from trimast.edge.mesos.attribute_types import fit_attributes
from trimast.edge.mesos.listed import listed_framework
from trimast.edge.mesos.resource_formats import fit_resources
from trimast.edge.wire.agent_codec import agent_info_to_proto
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.executor_codec import executor_info_to_proto
from trimast.edge.wire.resources_codec import check_few, resources_from_proto
from trimast.edge.wire.status_codec import (
    EXIT_CODE_LABEL,
    SIGNAL_LABEL,
    UUID_BYTES,
    status_from_proto,
)
from trimast.edge.wire.task_codec import task_info_to_proto
from trimast.model.addresses import address_in
from trimast.model.ids import ExecutorId, ExecutorKey, FrameworkId, TaskId, TaskKey, validate_id
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState

STATUS_BYTES_MAX: Final = 64 * 1024
"""The size limit of a status, since every status is written to the masters' log."""
LAST_STATUS_BYTES_MAX: Final = 512 * 1024
"""The size limit of a terminal status.

It is higher because a terminal status may carry a result, and the task cannot finish without it.
Masters keep up to 100 statuses of a task, but only one terminal status.
"""
MESSAGE_BYTES_MAX: Final = 1024 * 1024

_Call = executor_pb2.Call
_Event = executor_pb2.Event
_ADDRESS_CHARS_MAX: Final = 64
"""The length limit of an address, since an IPv6 address may end with an arbitrary string."""
_MS_IN_NS: Final = 1_000_000
_BODIES: Final = {_Call.SUBSCRIBE: "subscribe", _Call.UPDATE: "update", _Call.MESSAGE: "message"}
_MASTER_ONLY_STATES: Final = {TaskState.UNREACHABLE, TaskState.UNKNOWN}


def check_call(call: executor_pb2.Call) -> None:
    """Validate a call.

    Raises:
        BadMessage: The call is invalid. The message is the same as in Mesos, where Mesos has one.
    """
    if not call.HasField("type") or call.type == _Call.UNKNOWN:
        raise BadMessage("Expecting 'type' to be present")
    for what, text in (
        ("framework", call.framework_id.value),
        ("executor", call.executor_id.value),
    ):
        error = validate_id(text)
        if error is not None:
            raise BadMessage(f"{what} id: {error}")
    body = _BODIES.get(call.type)
    if body is not None and body not in {field.name for field, _ in call.ListFields()}:
        raise BadMessage(f"Expecting '{body}' to be present")
    if call.type == _Call.UPDATE:
        _check_status(call, call.update.status)
    for update in call.subscribe.unacknowledged_updates:
        _check_status(call, update.status)
    if len(call.message.data) > MESSAGE_BYTES_MAX:
        raise BadMessage(f"a message must not have more than {MESSAGE_BYTES_MAX} bytes")


def key_of(call: executor_pb2.Call) -> ExecutorKey:
    return ExecutorKey(FrameworkId(call.framework_id.value), ExecutorId(call.executor_id.value))


def event_from_subscribe(
    call: executor_pb2.Call, stream_id: int, now_ms: int
) -> ExecutorSubscribed:
    """Convert a SUBSCRIBE call to an event.

    Args:
        now_ms: The wall clock time, for statuses without a timestamp.
    """
    body = call.subscribe
    return ExecutorSubscribed(
        key_of(call),
        stream_id,
        frozenset(TaskId(task.task_id.value) for task in body.unacknowledged_tasks),
        tuple(_status(call, update.status, now_ms) for update in body.unacknowledged_updates),
    )


def event_from_update(call: executor_pb2.Call, now_ms: int) -> ExecutorReported:
    return ExecutorReported(key_of(call), _status(call, call.update.status, now_ms))


def event_from_message(call: executor_pb2.Call) -> ExecutorMessageReceived:
    return ExecutorMessageReceived(key_of(call), call.message.data)


def message_to_proto(
    message: ExecutorMessage, key: ExecutorKey, state: AgentState
) -> executor_pb2.Event:
    """Encode a message for the executor with this key."""
    event = executor_pb2.Event()
    match message:
        case Subscribed():
            event.type = _Event.SUBSCRIBED
            _fill_subscribed(event.subscribed, message, state)
        case Launch():
            event.type = _Event.LAUNCH
            _fill_task(event.launch.task, message.task, key, state)
        case LaunchGroup():
            event.type = _Event.LAUNCH_GROUP
            for task in message.tasks:
                _fill_task(event.launch_group.task_group.tasks.add(), task, key, state)
        case EndTask():
            event.type = _Event.KILL
            event.kill.task_id.value = message.task_id
            if message.grace_ms is not None:
                event.kill.kill_policy.grace_period.nanoseconds = message.grace_ms * _MS_IN_NS
        case Acknowledged():
            event.type = _Event.ACKNOWLEDGED
            event.acknowledged.task_id.value = message.task_id
            event.acknowledged.uuid = message.uuid
        case FrameworkMessage():
            event.type = _Event.MESSAGE
            event.message.data = message.data
        case Shutdown():
            event.type = _Event.SHUTDOWN
        case _:
            assert_never(message)
    return event


def _fill_subscribed(
    proto: executor_pb2.Event.Subscribed, message: Subscribed, state: AgentState
) -> None:
    framework_id, info = message.framework_id, message.metadata.info
    proto.executor_info.CopyFrom(executor_info_to_proto(info))
    proto.executor_info.framework_id.value = framework_id
    proto.framework_info.CopyFrom(listed_framework(message.metadata.framework, framework_id))
    proto.agent_info.CopyFrom(agent_info_to_proto(state.info))
    proto.agent_info.id.value = state.agent_id or ""
    key = ExecutorKey(framework_id, info.executor_id)
    proto.container_id.value = container_id(key.process_key, message.fence)
    fit_resources(proto.agent_info.resources)
    fit_attributes(proto.agent_info.attributes)
    executor = state.executors.get(key)
    tasks = () if executor is None else (state.tasks[each] for each in executor.tasks)
    fit_resources(proto.executor_info.resources, role=next((task.role for task in tasks), ""))


def _fill_task(
    proto: mesos_pb2.TaskInfo, task: TaskInfo, key: ExecutorKey, state: AgentState
) -> None:
    """Encode a task. As in Mesos, resources use the newest format even for old frameworks."""
    proto.CopyFrom(task_info_to_proto(task))
    proto.executor.framework_id.value = key.framework_id
    known = state.tasks.get(TaskKey(key.framework_id, task.task_id))
    for resources in (proto.resources, proto.executor.resources):
        fit_resources(resources, role="" if known is None else known.role)


def _check_status(call: executor_pb2.Call, status: mesos_pb2.TaskStatus) -> None:
    executor_id = call.executor_id.value
    if not status.HasField("uuid"):
        raise BadMessage("Expecting 'uuid' to be present")
    if len(status.uuid) != UUID_BYTES:
        raise BadMessage(f"Not a valid UUID: it has {len(status.uuid)} bytes, not {UUID_BYTES}")
    if status.HasField("executor_id") and status.executor_id.value != executor_id:
        raise BadMessage(
            f"ExecutorID in Call: {executor_id} does not match ExecutorID in TaskStatus: "
            f"{status.executor_id.value}"
        )
    if not status.HasField("source") or status.source != mesos_pb2.TaskStatus.SOURCE_EXECUTOR:
        raise BadMessage(
            f"Received Call from executor {executor_id} with invalid source, expecting "
            "'SOURCE_EXECUTOR'"
        )
    error = validate_id(status.task_id.value)
    if error is not None:
        raise BadMessage(f"task id: {error}")
    state = _state(status)
    if state is TaskState.STAGING or state in _MASTER_ONLY_STATES:
        raise BadMessage(
            f"Received TASK_{state.name} from executor {executor_id} which is not allowed"
        )
    if status.ByteSize() > (LAST_STATUS_BYTES_MAX if state.is_terminal else STATUS_BYTES_MAX):
        raise BadMessage(
            f"a status must not have more than {STATUS_BYTES_MAX} bytes, and the last one of a task"
            f" not more than {LAST_STATUS_BYTES_MAX}"
        )
    check_few(status.limitation.resources)
    resources_from_proto(status.limitation.resources)


def _state(status: mesos_pb2.TaskStatus) -> TaskState:
    return TaskState[mesos_pb2.TaskState.Name(status.state).removeprefix("TASK_")]


def _status(call: executor_pb2.Call, status: mesos_pb2.TaskStatus, now_ms: int) -> ExecutorStatus:
    kept = mesos_pb2.TaskStatus()
    kept.CopyFrom(status)
    del kept.labels.labels[:]
    kept.labels.labels.extend(
        label
        for label in status.labels.labels
        if label.key not in {EXIT_CODE_LABEL, SIGNAL_LABEL}  # Only the agent sets these.
    )
    update = status_from_proto(kept, FrameworkId(call.framework_id.value))
    address = "" if update.container is None else update.container.ip_address
    return ExecutorStatus(
        update.task_id,
        update.state,
        update.uuid,
        reason=update.reason,
        message=update.message,
        healthy=update.healthy,
        check=update.check,
        data=update.data,
        labels=update.labels,
        timestamp_ms=update.timestamp_ms if status.HasField("timestamp") else now_ms,
        limitation=update.limitation,
        ip_address=address_in(address[:_ADDRESS_CHARS_MAX]) or "",
    )
