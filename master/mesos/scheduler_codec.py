"""Converts Mesos scheduler API messages to leader events and from effects, and limits sizes."""

import math
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, assert_never

from google.protobuf.message import Message

from trimast.master.leader import effects as fx
from trimast.master.leader import events as ev
from trimast.master.leader.events import OperationAcknowledged, OperationStatesRequested
from trimast.master.leader.presence import StreamId
from trimast.master.leader.steps import InvalidGroup, InvalidOperation, InvalidTask, Step, TaskGroup
from trimast.mesos.codecs.frameworks import framework_info_from_proto
from trimast.mesos.codecs.offers import (
    UnsupportedOperation,
    fill_offer,
    operation_from_proto,
    operation_update_to_proto,
    resources_of,
)
from trimast.mesos.codecs.statuses import status_to_proto, task_state_from_number
from trimast.mesos.codecs.tasks import (
    COMMAND_OR_EXECUTOR,
    executor_info_from_proto,
    kill_grace_ms_from_proto,
    task_info_from_proto,
)
from trimast.model.framework import REFUSE_DEFAULT_MS, REFUSE_MAX_MS, ROLE_CHARS_MAX, FrameworkInfo
from trimast.model.ids import (
    ID_CHARS_MAX,
    AgentId,
    ExecutorId,
    FrameworkId,
    OfferId,
    OperationId,
    TaskId,
    validate_id,
)
from trimast.model.operation import Operation
from trimast.model.resource_kind import names_in
from trimast.model.status_update import UUID_BYTES
from trimast.model.task import ExecutorInfo, TaskInfo, validate_task_settings
from trimast.net.grpc.messages import (
    BadMessage,
    check_resource_count,
    check_resource_names,
    missing_fields,
    reads_a_message,
)
from trimast.net.server.large_input import size_of
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2
from trimast.protos.trimast.v1 import scheduler_link_pb2

STEPS_MAX: Final = 10_000
"""The limit for one ACCEPT. Frameworks with more tasks send several calls, so that other clients
are served in between.
"""
GROUP_TASKS_MAX: Final = 1_000
"""The leader launches or rejects all tasks of a group in one event loop iteration."""
NAMED_ROLES_MAX: Final = 20_000
"""More roles than fit into the description of a framework."""
RECONCILED_MAX: Final = 50_000

_Call = scheduler_pb2.Call
_LAUNCHES = {mesos_pb2.Offer.Operation.LAUNCH, mesos_pb2.Offer.Operation.LAUNCH_GROUP}
FrameworkEffect = (
    fx.ConfirmSubscription
    | fx.SendOffers
    | fx.RescindOffer
    | fx.SendUpdate
    | fx.SendOperationUpdate
    | fx.AnnounceAgentFailure
    | fx.AnnounceExecutorExit
    | fx.SendExecutorMessage
    | fx.SendHeartbeat
)

StreamEffect = FrameworkEffect | fx.CloseFrameworkStream | fx.ConfirmStates
"""Effects that are written to the stream of a framework."""


@reads_a_message
def event_from_call(stream_id: StreamId, call: scheduler_pb2.Call) -> ev.LeaderEvent | None:
    """Convert a call to a leader event, or return None for a valid call that has no effect.

    Raises:
        BadMessage: The call is invalid. The message matches that of Mesos where clients rely on it.
    """
    _require_body(call)
    match call.type:
        case _Call.ACKNOWLEDGE:
            return _acknowledged(stream_id, call.acknowledge)
        case _Call.ACCEPT:
            return _accepted(stream_id, call.accept)
        case _Call.DECLINE:
            offer_ids = _offer_ids(call.decline.offer_ids)
            return ev.OffersDeclined(stream_id, offer_ids, _refuse_ms(call.decline.filters))
        case _Call.REVIVE:
            return ev.OffersRevived(stream_id, _distinct_roles(call.revive.roles))
        case _Call.SUPPRESS:
            return ev.OffersSuppressed(stream_id, _distinct_roles(call.suppress.roles))
        case _Call.KILL:
            return _kill(stream_id, call.kill)
        case _Call.RECONCILE:
            if len(call.reconcile.tasks) > RECONCILED_MAX:
                raise BadMessage(f"A RECONCILE names at most {RECONCILED_MAX} tasks")
            requested = (
                (TaskId(t.task_id.value), _agent_id(t.agent_id)) for t in call.reconcile.tasks
            )
            return ev.ReconciliationRequested(stream_id, tuple(requested))
        case _Call.MESSAGE:
            agent_id, executor_id = _executor_ids(call.message.agent_id, call.message.executor_id)
            return ev.FrameworkMessageReceived(stream_id, agent_id, executor_id, call.message.data)
        case _Call.SHUTDOWN:
            agent_id, executor_id = _executor_ids(call.shutdown.agent_id, call.shutdown.executor_id)
            return ev.ExecutorShutdownRequested(stream_id, agent_id, executor_id)
        case _Call.ACKNOWLEDGE_OPERATION_STATUS:
            return operation_acknowledged(stream_id, call.acknowledge_operation_status)
        case _Call.RECONCILE_OPERATIONS:
            return operation_states_requested(stream_id, call.reconcile_operations)
        case _Call.TEARDOWN:
            return ev.TeardownRequested(stream_id)
        case _Call.SUBSCRIBE:
            return _subscribed(stream_id, call)
        case _Call.UPDATE_FRAMEWORK:
            return _updated(stream_id, call)
        case _Call.REQUEST:
            return None  # The allocator of Mesos ignores requests for resources, too.
        case _Call.ACCEPT_INVERSE_OFFERS | _Call.DECLINE_INVERSE_OFFERS:
            return None  # No inverse offers are made, and Mesos ignores calls about unknown ones.
        case _:
            raise BadMessage(f"{_Call.Type.Name(call.type)} calls are not supported yet")


@reads_a_message
def event_from_check(
    stream_id: StreamId, check: scheduler_link_pb2.StateCheck
) -> ev.StateCheckRequested:
    """Convert a state check to a leader event.

    Raises:
        BadMessage: The check has too many tasks or an unknown state.
    """
    if len(check.task_ids) > RECONCILED_MAX:
        raise BadMessage(f"A check names at most {RECONCILED_MAX} tasks")
    try:
        state = task_state_from_number(check.state)
    except KeyError as error:
        raise BadMessage(f"{check.state} is not a task state") from error
    return ev.StateCheckRequested(
        stream_id, check.number, state, tuple(map(TaskId, check.task_ids))
    )


def event_from_effect(
    effect: FrameworkEffect, *, heartbeat_s: float, master: mesos_pb2.MasterInfo
) -> scheduler_pb2.Event:
    event = scheduler_pb2.Event()
    match effect:
        case fx.SendUpdate():
            event.type = scheduler_pb2.Event.UPDATE
            event.update.status.CopyFrom(status_to_proto(effect.update))
        case fx.SendOffers():
            event.type = scheduler_pb2.Event.OFFERS
            for offer in effect.offers:
                fill_offer(event.offers.offers.add(), offer)
        case fx.SendOperationUpdate():
            event.type = scheduler_pb2.Event.UPDATE_OPERATION_STATUS
            status = operation_update_to_proto(effect.update)
            event.update_operation_status.status.CopyFrom(status)
        case fx.SendHeartbeat():
            event.type = scheduler_pb2.Event.HEARTBEAT
        case fx.RescindOffer():
            event.type = scheduler_pb2.Event.RESCIND
            event.rescind.offer_id.value = effect.offer_id
        case fx.AnnounceAgentFailure():
            event.type = scheduler_pb2.Event.FAILURE
            event.failure.agent_id.value = effect.agent_id
        case fx.AnnounceExecutorExit():
            event.type = scheduler_pb2.Event.FAILURE
            event.failure.agent_id.value = effect.agent_id
            event.failure.executor_id.value = effect.executor_id
            event.failure.status = effect.status
        case fx.SendExecutorMessage():
            event.type = scheduler_pb2.Event.MESSAGE
            event.message.agent_id.value = effect.agent_id
            event.message.executor_id.value = effect.executor_id
            event.message.data = effect.data
        case fx.ConfirmSubscription():
            event.type = scheduler_pb2.Event.SUBSCRIBED
            event.subscribed.framework_id.value = effect.framework_id
            event.subscribed.heartbeat_interval_seconds = heartbeat_s
            event.subscribed.master_info.CopyFrom(master)
        case _:
            assert_never(effect)
    return event


def error_event(message: str) -> scheduler_pb2.Event:
    event = scheduler_pb2.Event(type=scheduler_pb2.Event.ERROR)
    event.error.message = message
    return event


_BODIES = {
    _Call.SUBSCRIBE: "subscribe",
    _Call.ACCEPT: "accept",
    _Call.DECLINE: "decline",
    _Call.KILL: "kill",
    _Call.ACKNOWLEDGE: "acknowledge",
    _Call.RECONCILE: "reconcile",
    _Call.MESSAGE: "message",
    _Call.SHUTDOWN: "shutdown",
    _Call.REQUEST: "request",
    _Call.ACCEPT_INVERSE_OFFERS: "accept_inverse_offers",
    _Call.DECLINE_INVERSE_OFFERS: "decline_inverse_offers",
    _Call.UPDATE_FRAMEWORK: "update_framework",
    _Call.ACKNOWLEDGE_OPERATION_STATUS: "acknowledge_operation_status",
    _Call.RECONCILE_OPERATIONS: "reconcile_operations",
}


def _require_body(call: scheduler_pb2.Call) -> None:
    if not call.HasField("type"):
        raise BadMessage("Expecting 'type' to be present")
    body = _BODIES.get(call.type)
    present = {field.name for field, _ in call.ListFields()}
    if body is not None and body not in present:
        raise BadMessage(f"Expecting '{body}' to be present")
    if not call.IsInitialized():
        raise BadMessage(f"Not initialized: {missing_fields(call)}")


def _subscribed(stream_id: StreamId, call: scheduler_pb2.Call) -> ev.FrameworkSubscribed:
    message = call.subscribe.framework_info
    if call.framework_id.value != message.id.value:
        raise BadMessage("'framework_id' differs from 'subscribe.framework_info.id'")
    framework_id: FrameworkId | None = None
    if message.id.value:
        error_message = validate_id(message.id.value)
        if error_message is not None:
            raise BadMessage(f"framework id: {error_message}")
        framework_id = FrameworkId(message.id.value)
    check_framework_size(message)
    info = framework_info_from_proto(message)
    suppressed = _suppressed(info, call.subscribe.suppressed_roles)
    return ev.FrameworkSubscribed(stream_id, framework_id, info, suppressed)


def _updated(stream_id: StreamId, call: scheduler_pb2.Call) -> ev.FrameworkUpdateRequested:
    message = call.update_framework.framework_info
    if call.framework_id.value != message.id.value:
        raise BadMessage("'framework_id' differs from 'update_framework.framework_info.id'")
    check_framework_size(message)
    info = framework_info_from_proto(message)
    suppressed = _suppressed(info, call.update_framework.suppressed_roles)
    return ev.FrameworkUpdateRequested(stream_id, info, suppressed)


def _distinct_roles(roles: Sequence[str]) -> tuple[str, ...]:
    # A thread does not help with a long list, since building the dictionary holds the GIL.
    if len(roles) > NAMED_ROLES_MAX:
        raise BadMessage(f"A call names at most {NAMED_ROLES_MAX} roles")
    return tuple(dict.fromkeys(roles))


def _suppressed(info: FrameworkInfo, suppressed_roles: Sequence[str]) -> frozenset[str]:
    if any(len(role) > ROLE_CHARS_MAX for role in info.roles):
        raise BadMessage(f"A role has at most {ROLE_CHARS_MAX} characters")
    suppressed = frozenset(_distinct_roles(suppressed_roles))
    if not suppressed <= set(info.roles):
        raise BadMessage("Suppressed roles must be contained in the framework's roles")
    return suppressed


def _accepted(stream_id: StreamId, accept: scheduler_pb2.Call.Accept) -> ev.LeaderEvent:
    _check_step_count(accept)
    steps: list[Step] = []
    for operation in accept.operations:
        if operation.HasField("id") and operation.type in _LAUNCHES:
            steps += reject_launch_with_id(operation)
            continue
        if operation.type == mesos_pb2.Offer.Operation.LAUNCH_GROUP:
            steps.append(group_from_proto(operation.launch_group))
            continue
        if operation.type != mesos_pb2.Offer.Operation.LAUNCH:
            steps.append(decode_operation(operation))
            continue
        steps += [_launch(task) for task in operation.launch.task_infos]
    check_resource_names(_resource_names(steps))
    offer_ids = _offer_ids(accept.offer_ids)
    refuse_ms = _refuse_ms(accept.filters)
    if not steps:
        return ev.OffersDeclined(stream_id, offer_ids, refuse_ms)
    return ev.OffersAccepted(stream_id, offer_ids, tuple(steps), refuse_ms)


def _resource_names(steps: Iterable[Step]) -> Iterator[str]:
    for step in steps:
        if isinstance(step, TaskInfo):
            yield from names_in(step.resources)
            if step.executor is not None:
                yield from names_in(step.executor.resources)
        elif isinstance(step, TaskGroup):
            yield from _resource_names(step.tasks)
        elif isinstance(step, Operation):
            yield from names_in(step.resources)


def _check_step_count(accept: scheduler_pb2.Call.Accept) -> None:
    tasks = sum(
        len(operation.launch.task_infos) + len(operation.launch_group.task_group.tasks)
        for operation in accept.operations
    )
    if tasks + len(accept.operations) > STEPS_MAX:
        raise BadMessage(f"An ACCEPT has at most {STEPS_MAX} tasks and operations, not {tasks}")
    for operation in accept.operations:
        group_size = len(operation.launch_group.task_group.tasks)
        if group_size > GROUP_TASKS_MAX:
            raise BadMessage(f"A task group has at most {GROUP_TASKS_MAX} tasks, not {group_size}")


def _launch(task: mesos_pb2.TaskInfo) -> TaskInfo | InvalidTask:
    if task.executor.type == mesos_pb2.ExecutorInfo.DEFAULT:
        return InvalidTask(TaskId(task.task_id.value), "'ExecutorInfo.type' must be 'CUSTOM'")
    if task.HasField("command") and task.HasField("executor"):
        return InvalidTask(TaskId(task.task_id.value), COMMAND_OR_EXECUTOR)
    try:
        check_task_size(task)
        info = task_info_from_proto(task)
    except BadMessage as error:
        return InvalidTask(TaskId(task.task_id.value), str(error))
    error_message = validate_task_settings(info)
    if error_message is not None:
        return InvalidTask(info.task_id, error_message)
    return info


def _acknowledged(
    stream_id: StreamId, acknowledge: scheduler_pb2.Call.Acknowledge
) -> ev.ReportAcknowledged:
    if len(acknowledge.uuid) != UUID_BYTES:
        raise BadMessage(f"Not a valid UUID: it has {len(acknowledge.uuid)} bytes, not 16")
    return ev.ReportAcknowledged(stream_id, TaskId(acknowledge.task_id.value), acknowledge.uuid)


def _kill(stream_id: StreamId, kill: scheduler_pb2.Call.Kill) -> ev.KillRequested:
    grace_ms = kill_grace_ms_from_proto(kill.kill_policy)
    return ev.KillRequested(
        stream_id, TaskId(kill.task_id.value), _agent_id(kill.agent_id), grace_ms
    )


def _executor_ids(
    agent: mesos_pb2.AgentID, executor: mesos_pb2.ExecutorID
) -> tuple[AgentId, ExecutorId]:
    for what, text in (("agent", agent.value), ("executor", executor.value)):
        error_message = validate_id(text)
        if error_message is not None:
            raise BadMessage(f"{what} id: {error_message}")
    return AgentId(agent.value), ExecutorId(executor.value)


def _agent_id(message: mesos_pb2.AgentID) -> AgentId | None:
    if not message.value:
        return None
    return AgentId(message.value)


def _offer_ids(messages: Iterable[mesos_pb2.OfferID]) -> tuple[OfferId, ...]:
    offer_ids = tuple(OfferId(message.value) for message in messages)
    if any(len(offer_id) > ID_CHARS_MAX for offer_id in offer_ids):
        raise BadMessage(f"An offer id has at most {ID_CHARS_MAX} characters")
    return offer_ids


def _refuse_ms(filters: mesos_pb2.Filters) -> int:
    """Return the filter's duration. An invalid value yields the default, as in Mesos."""
    seconds = filters.refuse_seconds
    if not math.isfinite(seconds) and not seconds > 0:
        return REFUSE_DEFAULT_MS
    if seconds < 0:
        return REFUSE_DEFAULT_MS
    if seconds * 1000 > REFUSE_MAX_MS:
        return REFUSE_MAX_MS
    return round(seconds * 1000)


def group_from_proto(
    message: mesos_pb2.Offer.Operation.LaunchGroup,
) -> TaskGroup | InvalidGroup:
    try:
        return TaskGroup(_group_tasks(message))
    except BadMessage as error:
        ids = (TaskId(task.task_id.value) for task in message.task_group.tasks)
        return InvalidGroup(tuple(ids), str(error))


def _group_tasks(message: mesos_pb2.Offer.Operation.LaunchGroup) -> tuple[TaskInfo, ...]:
    """Return the tasks of the group, or raise BadMessage if the group is invalid."""
    if not message.executor.HasField("type"):
        raise BadMessage("'ExecutorInfo.type' must be set for a task group")
    executor = executor_info_from_proto(message.executor)
    tasks = message.task_group.tasks
    if not tasks:
        raise BadMessage("Task group cannot be empty")
    names = [task.task_id.value for task in tasks]
    if len(set(names)) < len(names):
        raise BadMessage("Task group has duplicate task IDs")
    if executor.executor_id in names:
        raise BadMessage(f"Task {executor.executor_id} of the group has the ID of its executor")
    copied_bytes = len(tasks) * size_of(message.executor)
    if copied_bytes > TASK_BYTES_MAX:
        raise BadMessage(
            f"'ExecutorInfo' is stored with each task of its group, which takes {copied_bytes}"
            f" bytes, and {TASK_BYTES_MAX} are allowed"
        )
    return tuple(_group_task(task, message.executor, executor) for task in tasks)


def _group_task(
    task: mesos_pb2.TaskInfo, executor: mesos_pb2.ExecutorInfo, converted_executor: ExecutorInfo
) -> TaskInfo:
    if task.HasField("executor") and task.executor != executor:
        raise BadMessage(
            f"The `ExecutorInfo` of task '{task.task_id.value}' is different from executor "
            f"'{executor.executor_id.value}' of its group"
        )
    with_executor = mesos_pb2.TaskInfo()
    with_executor.CopyFrom(task)
    with_executor.executor.CopyFrom(executor)
    check_task_size(with_executor)
    info = task_info_from_proto(with_executor, executor=converted_executor)
    error = validate_task_settings(info)
    if error is not None:
        raise BadMessage(error)
    return info


_Operation = mesos_pb2.Offer.Operation
RECONCILED_OPERATIONS_MAX: Final = 5_000
"""The leader reconciles all operations of a call in one event loop iteration."""


def decode_operation(message: _Operation) -> Operation | InvalidOperation:
    """Decode an operation, or return an `InvalidOperation` with the error.

    Raises:
        UnsupportedOperation: Trimast does not implement this type of operation.
    """
    try:
        check_resource_count(resources_of(message))
        return operation_from_proto(message)
    except UnsupportedOperation:
        raise
    except BadMessage as error:
        operation_id = OperationId(message.id.value) if message.id.value else None
        return InvalidOperation(_Operation.Type.Name(message.type), str(error), operation_id)


def reject_launch_with_id(message: _Operation) -> list[Step]:
    """Reject a launch that requests operation feedback, since task statuses are its feedback."""
    kind = _Operation.Type.Name(message.type)
    reason = f"The 'id' field is set, but {kind} operations give no feedback"
    if message.type == _Operation.LAUNCH_GROUP:
        tasks = message.launch_group.task_group.tasks
        return [InvalidGroup(tuple(TaskId(task.task_id.value) for task in tasks), reason)]
    tasks = message.launch.task_infos
    return [InvalidTask(TaskId(task.task_id.value), reason) for task in tasks]


def operation_acknowledged(
    stream_id: StreamId, message: scheduler_pb2.Call.AcknowledgeOperationStatus
) -> OperationAcknowledged:
    """Convert the call to an event, or raise BadMessage if it is invalid."""
    if len(message.uuid) != UUID_BYTES:
        raise BadMessage(f"Not a valid UUID: it has {len(message.uuid)} bytes, not 16")
    if not message.agent_id.value:
        raise BadMessage("Expecting 'agent_id' to be present")
    operation_id = OperationId(message.operation_id.value)
    return OperationAcknowledged(stream_id, operation_id, message.uuid)


def operation_states_requested(
    stream_id: StreamId, message: scheduler_pb2.Call.ReconcileOperations
) -> OperationStatesRequested:
    """Convert the call to an event, or raise BadMessage if it names too many operations."""
    if len(message.operations) > RECONCILED_OPERATIONS_MAX:
        raise BadMessage(
            f"A RECONCILE_OPERATIONS names at most {RECONCILED_OPERATIONS_MAX} operations"
        )
    requested = (
        (OperationId(operation.operation_id.value), _agent_id(operation.agent_id))
        for operation in message.operations
    )
    return OperationStatesRequested(stream_id, tuple(requested))


# Limits the size of framework and task descriptions, which every master keeps in memory.
#
# The limits apply to new messages only. The log may contain larger descriptions.

FRAMEWORK_BYTES_MAX: Final = 64 * 1024
LABELS_BYTES_MAX: Final = 64 * 1024
TASK_BYTES_MAX: Final = 1024 * 1024
"""The limit includes the task's executor and the executor's data."""
HEALTHY_STATUSES_MAX: Final = 1_000
"""An integer takes ten times as much space in memory as in a message."""


def check_framework_size(message: mesos_pb2.FrameworkInfo) -> None:
    """Raise BadMessage if the framework's description is too large."""
    _check_bytes("'FrameworkInfo'", message, FRAMEWORK_BYTES_MAX)


def check_task_size(message: mesos_pb2.TaskInfo) -> None:
    """Raise BadMessage if the task's description is too large."""
    check_resource_count(message.resources)
    if len(message.agent_id.value) > ID_CHARS_MAX:
        raise BadMessage(f"An agent id has at most {ID_CHARS_MAX} characters")
    _check_bytes("'TaskInfo.labels'", message.labels, LABELS_BYTES_MAX)
    _check_bytes("'TaskInfo'", message, TASK_BYTES_MAX)
    statuses = len(message.health_check.http.statuses)
    if statuses > HEALTHY_STATUSES_MAX:
        raise BadMessage(
            f"'HealthCheck.http' has {statuses} statuses, and {HEALTHY_STATUSES_MAX} are allowed"
        )


def _check_bytes(what: str, message: Message, bytes_max: int) -> None:
    size = size_of(message)
    if size > bytes_max:
        raise BadMessage(f"{what} has {size} bytes, and {bytes_max} are allowed")
