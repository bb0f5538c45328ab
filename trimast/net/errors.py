"""Errors of servers that cannot listen, and of requests to the HTTP API."""

import errno
import json
import os
import socket
from contextlib import suppress
from enum import StrEnum
from typing import Final

from trimast.model.addresses import join_host_port

_REMEDIES: Final = {
    errno.EADDRINUSE: "address already in use; stop the process that uses it (see `ss -ltnp`)",
    errno.EADDRNOTAVAIL: "this machine has no such address (see `ip address`); listen on one of "
    "its own addresses, or on 0.0.0.0",
    errno.EACCES: "permission denied; only root may use ports below 1024",
    errno.EAFNOSUPPORT: "IPv6 is disabled on this machine; use an IPv4 address",
}


class CannotListen(Exception):
    """A server cannot listen on its address."""

    def __init__(self, what: str, host: str, port: int, reason: str) -> None:
        super().__init__(f"cannot listen on {join_host_port(host, port)} for {what}: {reason}")


def reason_of(error: OSError) -> str:
    """Return why a server cannot listen, and the remedy if there is a known one."""
    if isinstance(error, socket.gaierror):
        return f"the name cannot be resolved ({error.strerror}); correct it, or use an IP address"
    if error.errno in _REMEDIES:
        return _REMEDIES[error.errno]
    if error.errno:
        return os.strerror(error.errno).lower()
    return str(error)


NO_EFFECT: Final = "the request had no effect"
UNKNOWN_EFFECT: Final = "check whether the request took effect before you retry"
"""The message of a write that has timed out ends with one of these two."""

INDEX_HEADER: Final = "Trimast-Index"
"""The response header for blocking queries."""
LOG_INDEX_HEADER: Final = "Trimast-Log-Index"
"""The response header with the index of the last log entry that the master has applied."""
REQUEST_ID_HEADER: Final = "Trimast-Request-Id"
REQUEST_SINCE_HEADER: Final = "Trimast-Request-Since"
REQUEST_WITHDRAW_HEADER: Final = "Trimast-Request-Withdraw"
REQUEST_HEADERS: Final = (REQUEST_ID_HEADER, REQUEST_SINCE_HEADER, REQUEST_WITHDRAW_HEADER)
"""The options of a change."""
FORWARD_HEADER: Final = "Trimast-Forward"
DO_NOT_FORWARD: Final = {FORWARD_HEADER: "no"}
"""The request header with which a follower redirects to the leader, instead of forwarding."""
ANSWERED_TRAILER: Final = "trimast-answered"
"""The gRPC trailer that tells a master's status INTERNAL from one that gRPC has generated."""
ADDRESSEE_HEADER: Final = "Trimast-Master"
"""The request header with the id of the master whose own state is wanted, whichever receives it."""


class ErrorCode(StrEnum):
    """The stable `code` of an error response. Only its message may change between releases."""

    INVALID = "invalid"
    UNAUTHENTICATED = "unauthenticated"
    DENIED = "denied"
    NOT_FOUND = "not_found"
    CONFLICT = "conflict"
    OVERLOADED = "overloaded"
    INTERNAL = "internal"
    UNAVAILABLE = "unavailable"
    NO_LEADER = "no_leader"
    """Nothing was done, so the request may be repeated."""
    OUTCOME_UNKNOWN = "outcome_unknown"
    """The leader was deposed while it handled the request."""
    REQUEST_EXPIRED = "request_expired"
    """This attempt had no effect, but the masters may have forgotten an earlier one."""
    REQUEST_WITHDRAWN = "request_withdrawn"
    """No attempt of the request has taken effect, and none will."""
    PRECONDITION_FAILED = "precondition_failed"

    @classmethod
    def for_status(cls, status: int) -> ErrorCode:
        """Return the usual code for an HTTP status."""
        usual = {
            401: cls.UNAUTHENTICATED,
            403: cls.DENIED,
            404: cls.NOT_FOUND,
            409: cls.CONFLICT,
            412: cls.PRECONDITION_FAILED,
            429: cls.OVERLOADED,
            503: cls.UNAVAILABLE,
        }
        if status in usual:
            return usual[status]
        if status < 500:
            return cls.INVALID
        return cls.INTERNAL


class ErrorReason(StrEnum):
    """The optional `reason` of an error response, which refines its `code`."""

    JOB_UNKNOWN = "job_unknown"
    MASTER_OUTDATED = "master_outdated"


class ClusterError(Exception):
    """The cluster is unreachable or has refused a request. The message gives the remedy.

    Attributes:
        code: The kind of error.
        subcode: The `reason` of the error response, which refines the code, or None.
    """

    code = ErrorCode.UNAVAILABLE
    subcode: ErrorReason | None = None


class InvalidRequest(ClusterError, ValueError):
    """The request is malformed, or a value in it is not allowed."""

    code = ErrorCode.INVALID


class NotFound(ClusterError, LookupError):
    """There is no such job, task, agent or other object."""

    code = ErrorCode.NOT_FOUND


class Denied(ClusterError):
    """The user lacks a permission, or the cluster refuses the user's certificate."""

    code = ErrorCode.DENIED


class Conflict(ClusterError):
    """The request does not fit the state of the cluster, such as a name that is taken."""

    code = ErrorCode.CONFLICT


class NoLeader(ClusterError):
    """No leader was reached within the timeout. Nothing was changed."""

    code = ErrorCode.NO_LEADER


class OutcomeUnknown(ClusterError):
    """The request was sent, but its response was lost. It may or may not have taken effect."""

    code = ErrorCode.OUTCOME_UNKNOWN

    def __init__(self, problem: str = "", remedy: str | None = None) -> None:
        message = problem if remedy is None else f"{problem}; {remedy}"
        super().__init__(message)
        self.problem = problem


class MasterOutdated(ClusterError):
    """A master does not support the request, or is unreachable and has not said that it does."""

    subcode = ErrorReason.MASTER_OUTDATED


def error_from_response(status: int, body: bytes) -> ClusterError:
    """Return the exception for an error response."""
    try:
        document = json.loads(body)
        message = str(document["error"])
        code = ErrorCode(document["code"])
        reason = document.get("reason")
    except ValueError, KeyError, TypeError:
        message = body.decode(errors="replace").strip()[:1_000] or f"HTTP status {status}"
        code = ErrorCode.for_status(status)
        reason = None
    if reason == ErrorReason.MASTER_OUTDATED:
        return MasterOutdated(message)
    classes = (InvalidRequest, NotFound, Denied, Conflict, NoLeader, OutcomeUnknown)
    kinds = {kind.code: kind for kind in classes}
    kinds[ErrorCode.UNAUTHENTICATED] = Denied
    kinds[ErrorCode.PRECONDITION_FAILED] = Conflict
    kinds[ErrorCode.REQUEST_EXPIRED] = OutcomeUnknown
    error = kinds.get(code, ClusterError)(message)
    error.code = code
    with suppress(ValueError):  # There is no reason, or it is that of a later release.
        error.subcode = ErrorReason(reason)
    return error
