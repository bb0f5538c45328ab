"""Converts tasks, executors, frameworks and attributes for listings.

Commands, environments and data are omitted, because they often contain secrets. `mesos.v1.Task` has
no field for a task's own command.
"""

import re
from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from trimast.mesos.codecs.checks import health_check_to_proto
from trimast.mesos.codecs.containers import container_to_proto
from trimast.mesos.codecs.frameworks import framework_info_to_proto
from trimast.mesos.codecs.labels import discovery_to_proto, labels_to_proto
from trimast.mesos.codecs.statuses import status_to_proto
from trimast.mesos.codecs.tasks import executor_info_to_proto, limits_to_proto
from trimast.mesos.resource_formats import fit_resources
from trimast.model.attributes import Attribute
from trimast.model.checks import HealthCheck
from trimast.model.framework import DEFAULT_ROLE, FrameworkInfo
from trimast.model.ids import FrameworkId
from trimast.model.status_update import StatusUpdate
from trimast.model.task import ExecutorInfo, TaskInfo
from trimast.model.units import NS_PER_MS
from trimast.protos.mesos.v1 import mesos_pb2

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
    message.ClearField("message")  # It may quote an item, a path or a line of output.
    if update.limitation is not None:
        fit_resources(message.limitation.resources)
    return message


def user_named_by(info: TaskInfo) -> str:
    """Return the Unix user in the task's or executor's command, or "" for the framework's."""
    if info.executor is not None and info.executor.command is not None:
        return info.executor.command.user
    return info.command.user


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
        message.kill_policy.grace_period.nanoseconds = info.kill_grace_ms * NS_PER_MS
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


_NUMBER: Final = re.compile(r"-?[0-9]{1,15}(\.[0-9]+)?")
_SPAN: Final = r" *([0-9]{1,18})-([0-9]{1,18}) *"
_RANGES: Final = re.compile(rf"\[{_SPAN}(,{_SPAN})*\]")


def attributes_document(attributes: Iterable[Attribute]) -> dict[str, str | float]:
    """Return the attributes in the format of the pre-v1 endpoints."""
    document: dict[str, str | float] = {}
    for attribute in attributes:
        if _NUMBER.fullmatch(attribute.text):
            document[attribute.name] = float(attribute.text)
        else:
            document[attribute.name] = attribute.text
    return document


def fit_attributes(attributes: Iterable[mesos_pb2.Attribute]) -> None:
    """Change `3` to a SCALAR, and `[1-2]` to RANGES."""
    for attribute in attributes:
        text = attribute.text.value
        if _NUMBER.fullmatch(text):
            attribute.ClearField("text")
            attribute.type = mesos_pb2.Value.SCALAR
            attribute.scalar.value = float(text)
        elif _RANGES.fullmatch(text):
            attribute.ClearField("text")
            attribute.type = mesos_pb2.Value.RANGES
            for first, last in re.findall(_SPAN, text):
                attribute.ranges.range.add(begin=int(first), end=int(last))
