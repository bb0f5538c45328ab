"""The exceptions with which a route refuses a request, or passes it on."""

from typing import Final

from trimast.master.server.grpc_status import http_status_of
from trimast.model.refusal import RefusalReason, Refused
from trimast.net.errors import ErrorCode, ErrorReason

_CODES: Final = {
    RefusalReason.OVERLOADED: ErrorCode.OVERLOADED,
    RefusalReason.REQUEST_EXPIRED: ErrorCode.REQUEST_EXPIRED,
    RefusalReason.REQUEST_WITHDRAWN: ErrorCode.REQUEST_WITHDRAWN,
}
"""The codes that do not follow from the status."""
_REASONS: Final = {
    RefusalReason.JOB_UNKNOWN: ErrorReason.JOB_UNKNOWN,
    RefusalReason.MASTER_OUTDATED: ErrorReason.MASTER_OUTDATED,
}


class ApiError(Exception):
    """A request is refused. The message names the problem and the remedy."""

    def __init__(
        self,
        status: int,
        message: str,
        code: ErrorCode | None = None,
        *,
        retry_after_s: int = 0,
        reason: ErrorReason | None = None,
    ) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s
        self.status = status
        self.code = code
        self.reason = reason

    @classmethod
    def from_refusal(cls, refusal: Refused) -> ApiError:
        error = cls(http_status_of(refusal.reason), refusal.detail, _CODES.get(refusal.reason))
        error.reason = _REASONS.get(refusal.reason)
        return error

    @classmethod
    def from_outcome(cls, refusal: Refused, status: int) -> ApiError:
        """Return the error that was stored with this status and its `refusal_reason`."""
        return cls(status, refusal.detail, reason=_REASONS.get(refusal.reason))

    @property
    def refusal_reason(self) -> RefusalReason:
        """The form in which the outcome of a request stores `reason`."""
        for refusal_reason, reason in _REASONS.items():
            if reason is self.reason:
                return refusal_reason
        return RefusalReason.INVALID

    @property
    def is_final(self) -> bool:
        """Whether the client takes the error for the outcome, instead of trying again later."""
        return self.status < 500 and self.status != 429


class NotLeader(Exception):
    """The request needs the leader, so it is passed on. It must have had no effect yet."""
