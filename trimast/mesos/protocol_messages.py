"""Recognizes the messages that the protocol of Apache Mesos uses in place of codes.

Frameworks match these strings too, so our masters send them as Mesos does.
"""

from typing import Final

from trimast.model.framework import FRAMEWORK_REMOVED_MESSAGE

_STALE_STREAM_ERRORS: Final = ("Framework is not subscribed", "didn't match the stream ID")


def is_stale_stream(body: str) -> bool:
    """Return whether a call was refused because the leader of its stream has been replaced."""
    return any(error in body for error in _STALE_STREAM_ERRORS)


def is_framework_removed(message: str) -> bool:
    """Return whether an ERROR event reports the removal of the framework."""
    return FRAMEWORK_REMOVED_MESSAGE in message


def is_task_unknown(message: str) -> bool:
    """Return whether a status says that the masters have no such task.

    The state does not tell, because it is TASK_LOST for a framework that is not partition-aware.
    """
    return message == "Reconciliation: Task is unknown"
