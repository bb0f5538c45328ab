"""Classifies failed attempts, so that clients can show a build log or a remedy.

The record of an attempt has one reason, `never_started`, for all failures of a start. Their kind
is stored only in the agent's message, also in snapshots and in the manifests of result stores. The
three phrases below are therefore stored formats, and only this module reads them.
"""

from enum import Enum, auto
from typing import Final

from trimast.model.jobs.choices import BUILD_FAILED
from trimast.net.compat.old_messages import infer_end_reason
from trimast.net.responses import AttemptRow, InstanceRow

_BUILD_FAILED: Final = f"Cannot start the task: {BUILD_FAILED}"
_OUTPUT_UNWRITABLE: Final = "cannot write the output file "
_ENOENT: Final = "No such file or directory"
_COMMAND_NOT_FOUND: Final = 127
"""The exit code of a shell that cannot find a command."""


class FailureCause(Enum):
    """Why an attempt has failed, as far as clients act on it."""

    BUILD = auto()
    """Its environment cannot be built. The sandbox has the log of the build."""
    HEALTH_CHECK = auto()
    OUTPUT_FILE = auto()
    PROGRAM_MISSING = auto()
    OTHER = auto()


REMEDIES: Final = {
    FailureCause.HEALTH_CHECK: (
        "check the path in --health, or allow more time with the job's field `health`"
    ),
    FailureCause.OUTPUT_FILE: "the task's user must be allowed to write the file on the agent",
    FailureCause.PROGRAM_MISSING: (
        "the program must be installed on the agents; upload it with --file, or `files` in Python"
    ),
}


def classify_failure(reason: str | None, exit_code: int | None, message: str) -> FailureCause:
    """Return the cause of a failure from the fields of its attempt."""
    if reason == "health_check":
        return FailureCause.HEALTH_CHECK
    if reason == "never_started":
        return _classify_failed_start(message)
    if exit_code == _COMMAND_NOT_FOUND:
        return FailureCause.PROGRAM_MISSING
    return FailureCause.OTHER


def classify_row(row: AttemptRow | InstanceRow) -> FailureCause:
    """Return the cause of the failure of an attempt, or of the attempt that decides an instance."""
    return classify_failure(end_reason_of(row), row["exit_code"], row["message"])


def end_reason_of(row: AttemptRow | InstanceRow) -> str | None:
    """Return the `reason` of a row, which masters before release 1.2 omit for an instance."""
    if "reason" in row:
        return row["reason"]
    return infer_end_reason(row["message"])


def _classify_failed_start(message: str) -> FailureCause:
    if message.startswith(_BUILD_FAILED):
        return FailureCause.BUILD
    if _OUTPUT_UNWRITABLE in message:
        return FailureCause.OUTPUT_FILE
    if _ENOENT in message:
        return FailureCause.PROGRAM_MISSING
    return FailureCause.OTHER
