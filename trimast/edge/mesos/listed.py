"""Converts tasks, executors and frameworks for listings, which every viewer may read.

So commands, environments and data are left out: they often contain secrets. `mesos.v1.Task` has no
field for the command of a task itself.
"""

from typing import Final

from msgspec.structs import replace

from protos.mesos.v1 import mesos_pb2
from trimast.edge.mesos.resource_formats import fit_resources
from trimast.edge.wire.check_codec import health_check_to_proto
from trimast.edge.wire.container_codec import container_to_proto
from trimast.edge.wire.discovery_codec import discovery_to_proto
from trimast.edge.wire.executor_codec import executor_info_to_proto
from trimast.edge.wire.framework_codec import framework_info_to_proto
from trimast.edge.wire.labels_codec import labels_to_proto
from trimast.edge.wire.limits_codec import limits_to_proto
from trimast.edge.wire.status_codec import status_to_proto
from trimast.model.checks import HealthCheck
from trimast.model.executor import ExecutorInfo
from trimast.model.framework import DEFAULT_ROLE, FrameworkInfo
from trimast.model.ids import FrameworkId
from trimast.model.status_update import StatusUpdate
from trimast.model.task import TaskInfo

_NS_IN_MS: Final = 1_000_000
_MAY_BE_EMPTY: Final = ("principal", "hostname", "webui_url", "labels")


def listed_executor(info: ExecutorInfo) -> mesos_pb2.ExecutorInfo:
    return executor_info_to_proto(replace(info, command=None, data=b""))


def listed_health_check(check: HealthCheck) -> mesos_pb2.HealthCheck:
    message = health_check_to_proto(check)
    message.ClearField("command")
    return message


def listed_status(update: StatusUpdate) -> mesos_pb2.TaskStatus:
    message = status_to_proto(update)
    message.ClearField("data")
    if update.limitation is not None:
        fit_resources(message.limitation.resources)
    return message


def user_named_by(info: TaskInfo) -> str:
    """Return the Unix user in the task's or executor's command, or "" for the framework's."""
    of_executor = None if info.executor is None else info.executor.command
    return (of_executor or info.command).user


def put_description(message: mesos_pb2.Task, info: TaskInfo) -> None:
    """Add the framework's description of the task to the message."""
    if user := user_named_by(info):
        message.user = user
    if info.labels:
        message.labels.CopyFrom(labels_to_proto(info.labels))
    if info.container is not None:
        message.container.CopyFrom(container_to_proto(info.container))
    if info.health_check is not None:
        message.health_check.CopyFrom(listed_health_check(info.health_check))
    if info.kill_grace_ms is not None:
        message.kill_policy.grace_period.nanoseconds = info.kill_grace_ms * _NS_IN_MS
    if info.discovery is not None:
        message.discovery.CopyFrom(discovery_to_proto(info.discovery))
    limits_to_proto(info.limits, message.limits)


def listed_framework(info: FrameworkInfo, framework_id: FrameworkId) -> mesos_pb2.FrameworkInfo:
    """Return the framework for listings, without the fields that it has not set."""
    message = framework_info_to_proto(info)
    message.id.value = framework_id
    for name in _MAY_BE_EMPTY:
        if not getattr(info, name):
            message.ClearField(name)
    if message.role == DEFAULT_ROLE:
        message.ClearField("role")
    return message
