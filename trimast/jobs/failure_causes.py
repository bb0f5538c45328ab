"""Classifies failed attempts, so that clients can show a build log or a remedy."""

from enum import Enum, auto
from typing import Final

from trimast.model.jobs.start_error import StartError
from trimast.net.client.responses import AttemptRow, InstanceRow

_COMMAND_NOT_FOUND: Final = 127
"""The exit code of a shell that cannot find a command."""
_MPI_START_ERRORS: Final = ("before MPI_INIT completed", "MPIR_pmi_init")
"""Parts of the errors of Open MPI and MPICH for a program without a process manager."""


class FailureCause(Enum):
    """Why an attempt has failed, as far as clients act on it."""

    BUILD = auto()
    """Its environment cannot be built. The sandbox has the log of the build."""
    HEALTH_CHECK = auto()
    MPI_START = auto()
    OUTPUT_FILE = auto()
    PROGRAM_MISSING = auto()
    OTHER = auto()


_START_CAUSES: Final[dict[str, FailureCause]] = {
    StartError.BUILD: FailureCause.BUILD,
    StartError.OUTPUT_FILE: FailureCause.OUTPUT_FILE,
    StartError.PROGRAM_MISSING: FailureCause.PROGRAM_MISSING,
}
REMEDIES: Final = {
    FailureCause.HEALTH_CHECK: (
        "check the path in --health, or allow more time with the job's field `health`"
    ),
    FailureCause.MPI_START: (
        "MPI has not started; submit with --nodes, and use srun --mpi=pmix or the mpiexec of the"
        " program's own MPI"
    ),
    FailureCause.OUTPUT_FILE: "the task's user must be allowed to write the file on the agent",
    FailureCause.PROGRAM_MISSING: (
        "the program must be installed on the agents; upload it with --file, or `files` in Python"
    ),
}


def classify_failure(
    reason: str | None, exit_code: int | None, start_error: str | None = None
) -> FailureCause:
    """Return the cause of a failure from the fields of its attempt."""
    if reason == "health_check":
        return FailureCause.HEALTH_CHECK
    if reason == "never_started":
        return _START_CAUSES.get(start_error or "", FailureCause.OTHER)
    if exit_code == _COMMAND_NOT_FOUND:
        return FailureCause.PROGRAM_MISSING
    return FailureCause.OTHER


def classify_row(row: AttemptRow | InstanceRow) -> FailureCause:
    """Return the cause of the failure of an attempt, or of the attempt that decides an instance."""
    if any(text in row["last_error_line"] for text in _MPI_START_ERRORS):
        return FailureCause.MPI_START
    return classify_failure(row["reason"], row["exit_code"], row["start_error"])
