"""Maps refusals to gRPC and HTTP status codes, and aborts gRPC calls with them."""

from typing import Any, Final, NoReturn

import grpc
import grpc.aio
from grpc import StatusCode

from trimast.model.refusal import RefusalReason
from trimast.net.errors import ANSWERED_TRAILER

_STATUS: Final = {
    RefusalReason.AGENT_GONE: StatusCode.NOT_FOUND,
    RefusalReason.AGENT_UNKNOWN: StatusCode.NOT_FOUND,
    RefusalReason.EXECUTOR_GONE: StatusCode.NOT_FOUND,
    RefusalReason.FRAMEWORK_REMOVED: StatusCode.NOT_FOUND,
    RefusalReason.FRAMEWORK_UNKNOWN: StatusCode.NOT_FOUND,
    RefusalReason.INTERNAL_ERROR: StatusCode.INTERNAL,
    RefusalReason.INVALID: StatusCode.INVALID_ARGUMENT,
    RefusalReason.JOB_EXISTS: StatusCode.ALREADY_EXISTS,
    RefusalReason.JOB_UNKNOWN: StatusCode.NOT_FOUND,
    RefusalReason.MASTER_OUTDATED: StatusCode.UNIMPLEMENTED,
    RefusalReason.NOT_ALLOWED: StatusCode.PERMISSION_DENIED,
    RefusalReason.NOT_ENOUGH_RESOURCES: StatusCode.ABORTED,
    RefusalReason.NOTHING_TO_DO: StatusCode.ALREADY_EXISTS,
    RefusalReason.OUT_OF_ORDER: StatusCode.ABORTED,
    RefusalReason.OVERLOADED: StatusCode.RESOURCE_EXHAUSTED,
    RefusalReason.PRECONDITION_FAILED: StatusCode.ABORTED,
    RefusalReason.REQUEST_EXPIRED: StatusCode.ABORTED,
    RefusalReason.REQUEST_WITHDRAWN: StatusCode.ABORTED,
    RefusalReason.STALE_EPOCH: StatusCode.ABORTED,
    RefusalReason.TASK_EXISTS: StatusCode.ALREADY_EXISTS,
    RefusalReason.TASK_UNKNOWN: StatusCode.NOT_FOUND,
    RefusalReason.UNREADABLE: StatusCode.UNIMPLEMENTED,
}
"""FAILED_PRECONDITION and UNAVAILABLE must not appear here, because clients retry such requests
at the next leader (see `failure_of` in `trimast/net/grpc/failover.py`).
"""
_HTTP_STATUS: Final = {
    StatusCode.ABORTED: 409,
    StatusCode.ALREADY_EXISTS: 409,
    StatusCode.INTERNAL: 500,
    StatusCode.INVALID_ARGUMENT: 400,
    StatusCode.NOT_FOUND: 404,
    StatusCode.PERMISSION_DENIED: 403,
    StatusCode.RESOURCE_EXHAUSTED: 503,
    StatusCode.UNIMPLEMENTED: 503,
}


def status_of(reason: RefusalReason) -> StatusCode:
    return _STATUS[reason]


def http_status_of(reason: RefusalReason) -> int:
    if reason is RefusalReason.PRECONDITION_FAILED:
        return 412
    return _HTTP_STATUS[status_of(reason)]


def mesos_status_of(reason: RefusalReason) -> int:
    """Return the HTTP status for the Mesos API, where an unknown object is a bad request."""
    status = http_status_of(reason)
    if status == 404:
        return 400
    return status


TEXT_CHARS_MAX: Final = 1_000
"""gRPC sends the message in a header of at most 8 KiB. A longer message causes a different
error.
"""


async def abort(
    context: grpc.aio.ServicerContext[Any, Any],
    code: grpc.StatusCode,
    text: str,
    trailing_metadata: tuple[tuple[str, str], ...] = (),
) -> NoReturn:
    """Abort the call with a status code and an error message.

    Args:
        text: The message, which may quote client input. It is truncated, and invalid UTF-8 is
            escaped, because gRPC would otherwise send no response.
    """
    if len(text) > TEXT_CHARS_MAX:
        text = f"{text[:TEXT_CHARS_MAX]}…"
    text = text.encode("utf-8", "backslashreplace").decode("utf-8")
    if code is StatusCode.INTERNAL:
        trailing_metadata = (*trailing_metadata, (ANSWERED_TRAILER, "1"))
    await context.abort(code, text, trailing_metadata)
