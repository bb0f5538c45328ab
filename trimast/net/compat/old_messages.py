"""Recognizes the messages of releases 1.0 and 1.1, where their responses have no code.

Those releases no longer change, so the strings here must not follow a message that is reworded.
"""

import re
from collections.abc import Sequence

from trimast.model.jobs.start_error import StartError


def is_unknown_job(message: str) -> bool:
    """Return whether a `not_found` error without a `reason` is about a job."""
    return message.startswith("there is no job ")


def is_unknown_route(status: int, message: str) -> bool:
    """Return whether an agent lacks the route itself, and not the task in its path."""
    return status == 404 and message == "Not Found"


def is_unknown_parameter(status: int, message: str) -> bool:
    """Return whether a master has refused a query parameter of a later release."""
    return status == 400 and message.startswith("unknown query parameter")


def is_environment_unknown(message: str) -> bool:
    """Return whether a master of release 1.0 has refused a job for its field `environment`."""
    return "unknown field 'environment'" in message


def is_provenance_unknown(message: str) -> bool:
    """Return whether a master before release 1.2 has refused a job for its field `provenance`."""
    return "unknown field 'provenance'" in message


def are_parameters_unknown(message: str) -> bool:
    """Return whether a master before release 1.2 has refused a job for its parameters."""
    return "unknown field 'grid'" in message or "strings or integers or numbers, not" in message


def is_internal_error(details: str) -> bool:
    """Return whether the status INTERNAL comes from a master, and not from gRPC itself."""
    return "caused an internal error" in details


def infer_own_error(error: str) -> str:
    """Return `MasterStatus.own_error` from the `error` of a master."""
    if error == "no write can commit: fewer than a majority of the masters can write":
        return ""
    return error


def infer_end_reason(message: str) -> str | None:
    """Return the `reason` of a failed instance, or None if clients need not tell it apart."""
    if message.startswith("its health check has failed"):
        return "health_check"
    if message.startswith("Cannot start the task: "):
        return "never_started"
    if re.fullmatch(r"Command exited with status [0-9]+", message):
        return "exited"
    return None


def infer_start_error(message: str) -> StartError:
    """Return the `start_error` of an attempt that has never started."""
    if message.startswith("Cannot start the task: its environment cannot be built"):
        return StartError.BUILD
    if "cannot write the output file " in message:
        return StartError.OUTPUT_FILE
    if "No such file or directory" in message:
        return StartError.PROGRAM_MISSING
    return StartError.OTHER


def infer_is_waiting(lines: Sequence[str]) -> bool:
    """Return `is_waiting` from the lines of a job's explanation."""
    return "  no instances are waiting" not in lines


def remove_ages(lines: Sequence[str]) -> list[str]:
    """Return an explanation without the ages of pool requests, which change every second."""
    return [re.sub(r"requested [0-9]+ s ago", "requested", line) for line in lines]
