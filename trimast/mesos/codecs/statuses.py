"""Converts status updates to and from `mesos.v1.TaskStatus`."""

from sys import intern

from trimast.mesos.codecs.checks import check_result_from_proto, check_result_to_proto
from trimast.mesos.codecs.containers import container_status_from_proto, container_status_to_proto
from trimast.mesos.codecs.labels import labels_from_proto, labels_to_proto
from trimast.mesos.codecs.resources import resources_from_proto, resources_to_proto
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, TaskId
from trimast.model.status_update import (
    EXIT_CODE_LABEL,
    PAUSED_LABEL,
    RESERVED_LABELS,
    SIGNAL_LABEL,
    TIMESTAMP_MS_MAX,
    UUID_BYTES,
    StatusReason,
    StatusSource,
    StatusUpdate,
)
from trimast.model.task_lifecycle import TaskState
from trimast.net.grpc.messages import BadMessage, valid_text
from trimast.protos.mesos.v1 import mesos_pb2

_STATE_TO_PROTO = {s: mesos_pb2.TaskState.Value(f"TASK_{s.name}") for s in TaskState}
_STATE_FROM_PROTO = {number: state for state, number in _STATE_TO_PROTO.items()}
_STATE_FROM_NUMBER = {int(number): state for number, state in _STATE_FROM_PROTO.items()}
_SOURCE_TO_PROTO = {s: mesos_pb2.TaskStatus.Source.Value(f"SOURCE_{s.name}") for s in StatusSource}
_SOURCE_FROM_PROTO = {number: source for source, number in _SOURCE_TO_PROTO.items()}
_REASON_TO_PROTO = {r: mesos_pb2.TaskStatus.Reason.Value(f"REASON_{r.name}") for r in StatusReason}
_REASON_FROM_PROTO = {number: reason for reason, number in _REASON_TO_PROTO.items()}


def task_state_to_proto(state: TaskState) -> mesos_pb2.TaskState.ValueType:
    return _STATE_TO_PROTO[state]


def task_state_from_number(number: int) -> TaskState:
    """Return the task state with this number, or raise KeyError if it is unknown."""
    return _STATE_FROM_NUMBER[number]


def status_to_proto(update: StatusUpdate) -> mesos_pb2.TaskStatus:
    """Return the status for frameworks, with the exit code or signal in its labels."""
    message = mesos_pb2.TaskStatus(
        task_id=mesos_pb2.TaskID(value=update.task_id),
        state=_STATE_TO_PROTO[update.state],
        source=_SOURCE_TO_PROTO[update.source],
        timestamp=update.timestamp_ms / 1000,
    )
    if update.agent_id:
        message.agent_id.value = update.agent_id
    if update.uuid:
        message.uuid = update.uuid
    if update.uuid or update.executor_id:
        # Mesos names the executor of a command task after the task, and clients rely on it.
        message.executor_id.value = update.executor_id or update.task_id
    if update.message:
        message.message = update.message
    if update.reason is not None:
        message.reason = _REASON_TO_PROTO[update.reason]
    if update.healthy is not None:
        message.healthy = update.healthy
    if update.check is not None:
        message.check_status.CopyFrom(check_result_to_proto(update.check))
    if update.data:
        message.data = update.data
    if update.labels:
        message.labels.CopyFrom(labels_to_proto(update.labels))
    if update.exit_code is not None:
        message.labels.labels.add(key=EXIT_CODE_LABEL, value=str(update.exit_code))
    if update.signal is not None:
        message.labels.labels.add(key=SIGNAL_LABEL, value=str(update.signal))
    if update.limitation is not None:
        message.limitation.resources.extend(resources_to_proto(update.limitation))
    if update.container is not None:
        container_status_to_proto(update.container, message.container_status)
    if update.is_paused:
        message.labels.labels.add(key=PAUSED_LABEL, value="true")
    if update.unreachable_ms:
        message.unreachable_time.nanoseconds = update.unreachable_ms * 1_000_000
    return message


def status_from_proto(message: mesos_pb2.TaskStatus, framework_id: FrameworkId) -> StatusUpdate:
    """Convert a task status.

    Raises:
        BadMessage: The uuid has the wrong length, or a number or the limitation is invalid.
    """
    if message.uuid and len(message.uuid) != UUID_BYTES:
        raise BadMessage(f"a status uuid must have {UUID_BYTES} bytes, not {len(message.uuid)}")
    labels = labels_from_proto(message.labels) if message.HasField("labels") else ()
    label_values = dict(labels)
    return StatusUpdate(
        framework_id=framework_id,
        task_id=TaskId(valid_text(message.task_id.value)),
        agent_id=AgentId(intern(message.agent_id.value)),
        state=_STATE_FROM_PROTO[message.state],
        source=_SOURCE_FROM_PROTO[message.source],
        timestamp_ms=min(max(round(message.timestamp * 1000), 0), TIMESTAMP_MS_MAX),
        uuid=message.uuid,
        reason=_REASON_FROM_PROTO.get(message.reason) if message.HasField("reason") else None,
        message=valid_text(message.message),
        exit_code=_number(label_values.get(EXIT_CODE_LABEL)),
        signal=_number(label_values.get(SIGNAL_LABEL)),
        executor_id=_executor_id(message),
        healthy=message.healthy if message.HasField("healthy") else None,
        check=(
            check_result_from_proto(message.check_status)
            if message.HasField("check_status")
            else None
        ),
        data=message.data,
        limitation=(
            resources_from_proto(message.limitation.resources)
            if message.HasField("limitation")
            else None
        ),
        is_paused=PAUSED_LABEL in label_values,
        container=(
            container_status_from_proto(message.container_status)
            if message.HasField("container_status")
            else None
        ),
        labels=tuple(label for label in labels if label[0] not in RESERVED_LABELS),
    )


def _executor_id(message: mesos_pb2.TaskStatus) -> ExecutorId | None:
    name = valid_text(message.executor_id.value)
    if name and name != message.task_id.value:
        return ExecutorId(name)
    return None


def _number(text: str | None) -> int | None:
    if text is None:
        return None
    try:
        return int(text[:8])
    except ValueError:
        raise BadMessage(f"an exit code or signal must be a number, not {text[:80]!r}") from None
