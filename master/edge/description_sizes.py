"""Limits the size of framework and task descriptions, which every master keeps in memory.

The limits apply to new messages only. The log may contain larger descriptions.
"""

from typing import Final

from google.protobuf.message import Message

from protos.mesos.v1 import mesos_pb2
from trimast.edge.large_input import size_of
from trimast.edge.wire.bad_message import BadMessage

FRAMEWORK_BYTES_MAX: Final = 64 * 1024
LABELS_BYTES_MAX: Final = 64 * 1024
TASK_BYTES_MAX: Final = 1024 * 1024
"""The limit includes the task's executor and the executor's data."""
HEALTHY_STATUSES_MAX: Final = 1_000
"""An integer takes ten times as much space in memory as in a message."""


def check_framework_size(message: mesos_pb2.FrameworkInfo) -> None:
    """Raise BadMessage if the framework's description is too large."""
    _check("'FrameworkInfo'", message, FRAMEWORK_BYTES_MAX)


def check_task_size(message: mesos_pb2.TaskInfo) -> None:
    """Raise BadMessage if the task's description is too large."""
    _check("'TaskInfo.labels'", message.labels, LABELS_BYTES_MAX)
    _check("'TaskInfo'", message, TASK_BYTES_MAX)
    statuses = len(message.health_check.http.statuses)
    if statuses > HEALTHY_STATUSES_MAX:
        raise BadMessage(
            f"'HealthCheck.http' has {statuses} statuses, and {HEALTHY_STATUSES_MAX} are allowed"
        )


def _check(what: str, message: Message, bytes_max: int) -> None:
    size = size_of(message)
    if size > bytes_max:
        raise BadMessage(f"{what} has {size} bytes, and {bytes_max} are allowed")
