"""Remembers requests that caused an internal error, and refuses them for a while.

A client that mistakes its closed connection for a failover retries the request. Without this
quarantine, the request would crash one leader after another.
"""

from dataclasses import dataclass, field
from typing import Final

from master.leader.events import LeaderEvent
from master.leader.requests import request_digest
from master.registry.internal_errors import RecordInternalError
from trimast.edge.clock import wall_ms

REFUSED_FOR_MS: Final = 600_000
REQUESTS_MAX: Final = 1_000


def name_in_log(digest: bytes) -> str:
    """Return the short id by which a master's log refers to a request."""
    return digest.hex()[:8]


@dataclass(slots=True)
class RefusedRequests:
    """The quarantined requests. They come from the replicated log, so all masters agree on them."""

    _errors: dict[bytes, tuple[RecordInternalError, int]] = field(default_factory=dict)

    def add(self, error: RecordInternalError, at_ms: int) -> None:
        """Quarantine a request, unless its record has expired.

        Args:
            at_ms: The leader's wall-clock time of the record. A restarted master replays old
                records.
        """
        if at_ms + REFUSED_FOR_MS < wall_ms():
            return
        self._errors[error.request] = error, at_ms
        if len(self._errors) > REQUESTS_MAX:
            del self._errors[next(iter(self._errors))]

    def validate_event(self, event: LeaderEvent) -> str | None:
        """Return the reason to refuse the event, or None if it may be handled."""
        if not self._errors:
            return None  # This is the common case, and a digest costs more than most requests.
        digest = request_digest(event)
        error, at_ms = self._errors.get(digest or b"", (None, 0))
        if error is None:
            return None
        left_ms = at_ms + REFUSED_FOR_MS - wall_ms()
        if left_ms <= 0:
            del self._errors[error.request]
            return None
        return (
            f"the same request caused an internal error of {error.master_id}, whose log has"
            f" the details under {name_in_log(error.request)}; it is refused for another"
            f" {left_ms // 1000} s"
        )
