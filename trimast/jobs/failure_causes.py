"""Classifies failed attempts, so that clients can show a build log or a remedy."""

import re
from enum import Enum, auto
from typing import Final

from trimast.model.jobs.start_error import StartError
from trimast.net.client.responses import AttemptRow, InstanceRow

_COMMAND_NOT_FOUND: Final = 127
"""The exit code of a shell that cannot find a command."""
_MPI_START_ERRORS: Final = ("before MPI_INIT completed", "MPIR_pmi_init")
"""Parts of the errors of Open MPI and MPICH for a program without a process manager."""

_MISSING_LIBRARY: Final = re.compile(
    r"(?P<glibc>[\w.+-]{1,100}): cannot open shared object file"
    r"|Error loading shared library (?P<musl>[\w.+-]{1,100})"
)
_OLD_LIBRARY: Final = re.compile(
    r"(?P<library>[\w.+-]{1,100}): version `(?P<version>[\w.]{1,40})' not found"
)
"""These are the messages of dynamic loaders. A missing library also has the exit code above."""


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
_REMEDIES: Final = {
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


def find_remedy(row: AttemptRow | InstanceRow, *, is_local: bool = False) -> str | None:
    """Return what a user can do about a failure, or None if its message says all that is known.

    Args:
        is_local: Whether the agents run on the user's machine.
    """
    line = row["last_error_line"]
    if found := _MISSING_LIBRARY.search(line):
        return _advise_on_library(found["glibc"] or found["musl"], is_local=is_local)
    if found := _OLD_LIBRARY.search(line):
        return (
            f"the program needs {found['version']}, but {found['library']} on the agent is older; "
            "compile the program in the job, link it statically, or run it with --image"
        )
    cause = classify_row(row)
    if cause is FailureCause.PROGRAM_MISSING and is_local:
        return None
    return _REMEDIES.get(cause)


def _advise_on_library(library: str, *, is_local: bool) -> str:
    problem = f"the program cannot load the library {library}"
    if is_local:
        return f"{problem}; install it, or pass its directory with --env LD_LIBRARY_PATH=DIR"
    return (
        f"{problem} on the agent. A program that was linked on your machine looks for it under "
        "your paths: compile it in the job, or, if the job's conda environment has the library, "
        "start it with LD_LIBRARY_PATH=$CONDA_PREFIX/lib. Otherwise, add the library's package "
        "to the environment or to the agents, or use --image"
    )


def classify_row(row: AttemptRow | InstanceRow) -> FailureCause:
    """Return the cause of the failure of an attempt, or of the attempt that decides an instance."""
    if any(text in row["last_error_line"] for text in _MPI_START_ERRORS):
        return FailureCause.MPI_START
    return classify_failure(row["reason"], row["exit_code"], row["start_error"])
