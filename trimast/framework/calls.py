"""Builds the calls that a framework sends to the leader (mesos.v1.scheduler.Call)."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from trimast.framework.launch import Launch
from trimast.mesos.codecs.frameworks import framework_info_to_proto
from trimast.mesos.codecs.offers import operation_to_proto
from trimast.mesos.codecs.statuses import task_state_to_proto
from trimast.mesos.codecs.tasks import executor_info_to_proto, task_info_to_proto
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, OfferId, OperationId, TaskId
from trimast.model.operation import OperationUpdate
from trimast.model.status_update import StatusUpdate
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import NS_PER_MS
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call
from trimast.protos.trimast.v1.scheduler_link_pb2 import StateCheck

RECONCILE_TASKS_MAX: Final = 1_000
"""The maximum number of tasks per call, which keeps it far below the message size limit."""


def subscribe(framework_id: FrameworkId, info: FrameworkInfo, *, suppressed: bool) -> Call:
    call = _call(framework_id, Call.SUBSCRIBE)
    call.subscribe.framework_info.CopyFrom(framework_info_to_proto(info))
    call.subscribe.framework_info.id.value = framework_id
    if suppressed:
        call.subscribe.suppressed_roles.extend(info.roles)
    return call


def accept(framework_id: FrameworkId, launch: Launch) -> Call:
    call = _call(framework_id, Call.ACCEPT)
    call.accept.offer_ids.extend(mesos_pb2.OfferID(value=offer_id) for offer_id in launch.offer_ids)
    call.accept.filters.refuse_seconds = launch.refuse_ms / 1000
    call.accept.operations.extend(map(operation_to_proto, launch.operations))
    messages = map(task_info_to_proto, launch.tasks)
    if launch.tasks and launch.group is not None:
        operation = call.accept.operations.add(type=mesos_pb2.Offer.Operation.LAUNCH_GROUP)
        operation.launch_group.executor.CopyFrom(executor_info_to_proto(launch.group))
        operation.launch_group.task_group.tasks.extend(messages)
    elif launch.tasks:
        operation = call.accept.operations.add(type=mesos_pb2.Offer.Operation.LAUNCH)
        operation.launch.task_infos.extend(messages)
    return call


def decline(framework_id: FrameworkId, offer_ids: Iterable[OfferId], refuse_ms: int) -> Call:
    call = _call(framework_id, Call.DECLINE)
    call.decline.offer_ids.extend(mesos_pb2.OfferID(value=offer_id) for offer_id in offer_ids)
    call.decline.filters.refuse_seconds = refuse_ms / 1000
    return call


def revive(framework_id: FrameworkId) -> Call:
    call = _call(framework_id, Call.REVIVE)
    # Protobuf omits an empty submessage unless it is marked as present.
    call.revive.SetInParent()
    return call


def suppress(framework_id: FrameworkId) -> Call:
    call = _call(framework_id, Call.SUPPRESS)
    call.suppress.SetInParent()
    return call


def kill(framework_id: FrameworkId, task_id: TaskId, grace_ms: int | None) -> Call:
    call = _call(framework_id, Call.KILL)
    call.kill.task_id.value = task_id
    if grace_ms is not None:
        call.kill.kill_policy.grace_period.nanoseconds = grace_ms * NS_PER_MS
    return call


def acknowledge(framework_id: FrameworkId, update: StatusUpdate) -> Call:
    call = _call(framework_id, Call.ACKNOWLEDGE)
    call.acknowledge.agent_id.value = update.agent_id
    call.acknowledge.task_id.value = update.task_id
    call.acknowledge.uuid = update.uuid
    return call


def reconcile(framework_id: FrameworkId, tasks: Sequence[TaskId]) -> Iterator[Call]:
    """Yield calls that reconcile these tasks in batches, or all tasks if none are given.

    The calls name no agent, so an unknown task is reported as UNKNOWN, which means that it never
    ran. With an agent it would be GONE, as in Mesos, which does not rule out that it ran.
    """
    for first in range(0, max(1, len(tasks)), RECONCILE_TASKS_MAX):
        call = _call(framework_id, Call.RECONCILE)
        call.reconcile.SetInParent()
        for task_id in tasks[first : first + RECONCILE_TASKS_MAX]:
            call.reconcile.tasks.add().task_id.value = task_id
        yield call


def check(number: int, state: TaskState, task_ids: Iterable[TaskId]) -> StateCheck:
    """Return a check that requests an update for each task whose state differs from `state`."""
    return StateCheck(number=number, state=task_state_to_proto(state), task_ids=task_ids)


def acknowledge_operation(framework_id: FrameworkId, update: OperationUpdate) -> Call:
    call = _call(framework_id, Call.ACKNOWLEDGE_OPERATION_STATUS)
    call.acknowledge_operation_status.agent_id.value = update.agent_id
    call.acknowledge_operation_status.operation_id.value = update.operation_id
    call.acknowledge_operation_status.uuid = update.uuid
    return call


def reconcile_operations(
    framework_id: FrameworkId, operations: Sequence[OperationId]
) -> Iterator[Call]:
    """Yield calls that reconcile operations, like `reconcile`."""
    for first in range(0, max(1, len(operations)), RECONCILE_TASKS_MAX):
        call = _call(framework_id, Call.RECONCILE_OPERATIONS)
        call.reconcile_operations.SetInParent()
        for operation_id in operations[first : first + RECONCILE_TASKS_MAX]:
            call.reconcile_operations.operations.add().operation_id.value = operation_id
        yield call


def message(
    framework_id: FrameworkId, agent_id: AgentId, executor_id: ExecutorId, data: bytes
) -> Call:
    call = _call(framework_id, Call.MESSAGE)
    call.message.agent_id.value = agent_id
    call.message.executor_id.value = executor_id
    call.message.data = data
    return call


def shutdown(framework_id: FrameworkId, agent_id: AgentId, executor_id: ExecutorId) -> Call:
    call = _call(framework_id, Call.SHUTDOWN)
    call.shutdown.agent_id.value = agent_id
    call.shutdown.executor_id.value = executor_id
    return call


def teardown(framework_id: FrameworkId) -> Call:
    return _call(framework_id, Call.TEARDOWN)


def require_utf8(text: str) -> str:
    """Return `text` unchanged, or raise ValueError if it cannot be encoded as UTF-8.

    Use this for a string that is stored for later calls, so that the error reaches its source.
    """
    text.encode()
    return text


def _call(framework_id: FrameworkId, kind: Call.Type.ValueType) -> Call:
    return Call(framework_id=mesos_pb2.FrameworkID(value=framework_id), type=kind)
