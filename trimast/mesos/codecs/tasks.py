"""Converts tasks and executors to and from their Mesos messages."""

import math
from collections.abc import Mapping, MutableMapping
from sys import intern

from trimast.mesos.codecs.checks import (
    check_from_proto,
    check_to_proto,
    health_check_from_proto,
    health_check_to_proto,
)
from trimast.mesos.codecs.commands import command_from_proto, command_to_proto
from trimast.mesos.codecs.containers import container_from_proto, container_to_proto
from trimast.mesos.codecs.labels import (
    discovery_from_proto,
    discovery_to_proto,
    labels_from_proto,
    labels_to_proto,
)
from trimast.mesos.codecs.resources import resources_from_proto, resources_to_proto
from trimast.model.container import ContainerInfo
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, TaskId, validate_id
from trimast.model.resources import SCALAR_MILLI_MAX, Resources, milli_text
from trimast.model.task import (
    LIMITED_RESOURCES,
    NO_COMMAND,
    ExecutorInfo,
    ExecutorKind,
    Limits,
    TaskInfo,
)
from trimast.model.units import NS_PER_MS
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2

COMMAND_OR_EXECUTOR = (
    "Task should have at least one (but not both) of CommandInfo or ExecutorInfo present"
)
"""The error of Mesos. Only the tasks of a group may have both a command and an executor."""
_DEFAULT = mesos_pb2.ExecutorInfo.DEFAULT


def task_info_from_proto(
    message: mesos_pb2.TaskInfo, *, executor: ExecutorInfo | None = None
) -> TaskInfo:
    """Convert a task, or raise BadMessage with Mesos's message where there is one.

    Args:
        executor: The message's executor, if the caller has converted it already.
    """
    error = validate_id(message.task_id.value)
    if error is not None:
        raise BadMessage(f"Task has invalid ID: {error}")
    is_custom = message.HasField("executor") and message.executor.type != _DEFAULT
    has_command = message.HasField("command")
    if not has_command and not is_custom:
        raise BadMessage(COMMAND_OR_EXECUTOR)
    if executor is None and message.HasField("executor"):
        executor = executor_info_from_proto(message.executor)
    resources = resources_from_proto(message.resources)
    if resources.is_empty:
        raise BadMessage("Task uses no resources")
    container = _container_from_proto(message)
    has_image = container is not None and container.image is not None
    if has_image and not is_custom:  # A custom executor decides what to do with the container.
        _refuse_beside_image(message)
    command = NO_COMMAND
    if has_command:
        command = command_from_proto(message.command, has_image=has_image)
    return TaskInfo(
        task_id=TaskId(message.task_id.value),
        name=message.name,
        agent_id=AgentId(intern(message.agent_id.value)),
        resources=resources,
        command=command,
        kill_grace_ms=_kill_grace_ms(message),
        labels=labels_from_proto(message.labels) if message.HasField("labels") else (),
        data=message.data,
        limits=limits_from_proto(message.limits, resources) if message.limits else (),
        container=container,
        executor=executor,
        check=check_from_proto(message.check) if message.HasField("check") else None,
        health_check=(
            health_check_from_proto(message.health_check)
            if message.HasField("health_check")
            else None
        ),
        max_completion_ms=_max_completion_ms(message),
        discovery=(
            discovery_from_proto(message.discovery) if message.HasField("discovery") else None
        ),
    )


def task_info_to_proto(task: TaskInfo) -> mesos_pb2.TaskInfo:
    message = mesos_pb2.TaskInfo(
        name=task.name,
        task_id=mesos_pb2.TaskID(value=task.task_id),
        agent_id=mesos_pb2.AgentID(value=task.agent_id),
        resources=resources_to_proto(task.resources),
    )
    if task.command != NO_COMMAND:
        message.command.CopyFrom(command_to_proto(task.command))
    if task.executor is not None:
        message.executor.CopyFrom(executor_info_to_proto(task.executor))
    if task.check is not None:
        message.check.CopyFrom(check_to_proto(task.check))
    if task.health_check is not None:
        message.health_check.CopyFrom(health_check_to_proto(task.health_check))
    if task.max_completion_ms is not None:
        message.max_completion_time.nanoseconds = task.max_completion_ms * NS_PER_MS
    if task.kill_grace_ms is not None:
        message.kill_policy.grace_period.nanoseconds = task.kill_grace_ms * NS_PER_MS
    if task.labels:
        message.labels.CopyFrom(labels_to_proto(task.labels))
    if task.container is not None:
        message.container.CopyFrom(container_to_proto(task.container))
    limits_to_proto(task.limits, message.limits)
    if task.data:
        message.data = task.data
    if task.discovery is not None:
        message.discovery.CopyFrom(discovery_to_proto(task.discovery))
    return message


def kill_grace_ms_from_proto(policy: mesos_pb2.KillPolicy) -> int | None:
    """Return the grace period of a kill policy, or None if it has none."""
    if not policy.HasField("grace_period"):
        return None
    if policy.grace_period.nanoseconds < 0:
        raise BadMessage("Task's 'kill_policy.grace_period' must be non-negative")
    return policy.grace_period.nanoseconds // NS_PER_MS


def _container_from_proto(message: mesos_pb2.TaskInfo) -> ContainerInfo | None:
    if message.HasField("container"):
        return container_from_proto(message.container)
    return None


def _refuse_beside_image(message: mesos_pb2.TaskInfo) -> None:
    """Refuse settings that would take effect outside of the container."""
    if message.check.HasField("command") or message.health_check.HasField("command"):
        raise BadMessage("Task with an image can be checked by HTTP and TCP, not by a command yet")


def _max_completion_ms(message: mesos_pb2.TaskInfo) -> int | None:
    if not message.HasField("max_completion_time"):
        return None
    if message.max_completion_time.nanoseconds < 0:
        raise BadMessage("Task's 'max_completion_time' must be non-negative")
    return message.max_completion_time.nanoseconds // NS_PER_MS


def _kill_grace_ms(message: mesos_pb2.TaskInfo) -> int | None:
    if message.HasField("kill_policy"):
        return kill_grace_ms_from_proto(message.kill_policy)
    return None


_Type = mesos_pb2.ExecutorInfo
_KIND_FROM_PROTO = {_Type.CUSTOM: ExecutorKind.CUSTOM, _Type.DEFAULT: ExecutorKind.DEFAULT}
_KIND_TO_PROTO = {kind: number for number, kind in _KIND_FROM_PROTO.items()}


def executor_info_from_proto(message: mesos_pb2.ExecutorInfo) -> ExecutorInfo:
    """Convert an executor, or raise BadMessage with Mesos's message where there is one."""
    error = validate_id(message.executor_id.value)
    if error is not None:
        raise BadMessage(f"Executor has invalid ID: {error}")
    kind = _KIND_FROM_PROTO.get(message.type) if message.HasField("type") else ExecutorKind.CUSTOM
    if kind is None:
        raise BadMessage("'ExecutorInfo.type' must be 'CUSTOM' or 'DEFAULT'")
    is_custom = kind is ExecutorKind.CUSTOM
    if is_custom and not message.HasField("command"):
        raise BadMessage("'ExecutorInfo.command' must be set for 'CUSTOM' executor")
    if not is_custom and message.HasField("command"):
        raise BadMessage("'ExecutorInfo.command' must not be set for 'DEFAULT' executor")
    if message.HasField("container") and not _is_empty_container(message.container):
        raise BadMessage("Executor uses container, which is not supported yet")
    return ExecutorInfo(
        executor_id=ExecutorId(message.executor_id.value),
        kind=kind,
        command=command_from_proto(message.command, "Executor") if is_custom else None,
        resources=resources_from_proto(message.resources),
        name=message.name,
        framework_id=FrameworkId(message.framework_id.value) or None,
        shutdown_grace_ms=_shutdown_grace_ms(message),
        labels=labels_from_proto(message.labels),
        data=message.data,
        source=message.source,
        discovery=(
            discovery_from_proto(message.discovery) if message.HasField("discovery") else None
        ),
    )


def executor_info_to_proto(info: ExecutorInfo) -> mesos_pb2.ExecutorInfo:
    message = mesos_pb2.ExecutorInfo(
        type=_KIND_TO_PROTO[info.kind],
        executor_id=mesos_pb2.ExecutorID(value=info.executor_id),
        resources=resources_to_proto(info.resources),
    )
    if info.framework_id is not None:
        message.framework_id.value = info.framework_id
    if info.command is not None:
        message.command.CopyFrom(command_to_proto(info.command))
    if info.name:
        message.name = info.name
    if info.shutdown_grace_ms is not None:
        message.shutdown_grace_period.nanoseconds = info.shutdown_grace_ms * NS_PER_MS
    if info.labels:
        message.labels.CopyFrom(labels_to_proto(info.labels))
    if info.data:
        message.data = info.data
    if info.source:
        message.source = info.source
    if info.discovery is not None:
        message.discovery.CopyFrom(discovery_to_proto(info.discovery))
    return message


def _is_empty_container(container: mesos_pb2.ContainerInfo) -> bool:
    """Return whether the container has no settings. Some frameworks always send one."""
    try:
        return container_from_proto(container) == ContainerInfo()
    except BadMessage:
        return False


def _shutdown_grace_ms(message: mesos_pb2.ExecutorInfo) -> int | None:
    if not message.HasField("shutdown_grace_period"):
        return None
    if message.shutdown_grace_period.nanoseconds < 0:
        raise BadMessage("ExecutorInfo's 'shutdown_grace_period' must be non-negative")
    return message.shutdown_grace_period.nanoseconds // NS_PER_MS


def limits_from_proto(limits: Mapping[str, mesos_pb2.Value.Scalar], resources: Resources) -> Limits:
    """Convert the resource limits of a task.

    Raises:
        BadMessage: A resource cannot be limited, or its limit is below the task's request.
    """
    return tuple((name, _milli(name, limits[name].value, resources)) for name in sorted(limits))


def limits_to_proto(limits: Limits, messages: MutableMapping[str, mesos_pb2.Value.Scalar]) -> None:
    for name, milli in limits:
        messages[name].value = math.inf if milli is None else milli / 1000


def _milli(name: str, value: float, resources: Resources) -> int | None:
    if name not in LIMITED_RESOURCES:
        raise BadMessage(f"Task has a limit of {name!r}; only cpus and mem can have one")
    requested_milli = resources.amounts.scalar_milli(name)
    if not requested_milli:
        raise BadMessage(f"Task has a limit of {name!r}, of which it uses none")
    if value == math.inf:
        return None
    if math.isnan(value) or value * 1000 > SCALAR_MILLI_MAX:
        raise BadMessage(
            f"Task's limit of {name!r} is at most {SCALAR_MILLI_MAX // 1000}, or Infinity,"
            f" not {value}"
        )
    milli = round(max(value, 0.0) * 1000)
    if milli < requested_milli:
        raise BadMessage(
            f"Task's limit of {name!r}, {value}, is below its request,"
            f" {milli_text(requested_milli)}"
        )
    return milli
