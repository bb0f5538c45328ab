"""Remembers the outcomes of users' requests, so that each request takes effect at most once.

Source: Ongaro, "Consensus: Bridging Theory and Practice", section 6.3. Our clients have no
sessions. Instead, a request names a log index from before its first attempt, which shows whether
its outcome may have been forgotten. See docs/decisions/0123-requests-take-effect-once.md.
"""

from typing import Final

from msgspec import Struct, field

from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.collections import add_key, drop_key
from trimast.model.ids import JobName
from trimast.model.refusal import Refused
from trimast.model.value import Value

RETENTION_MS: Final = 3_600_000
OUTCOMES_PER_USER_MAX: Final = 10_000
DETAIL_CHARS_MAX: Final = 1_000
_EXPIRED_PER_REQUEST: Final = 4
"""More outcomes expire than are added, and yet no command takes long."""


class ClientRequest(Value):
    """What all attempts of one request have in common.

    Attributes:
        user: The user who sent it. The requests of different users never match.
        key: A digest of its id and of the object that it changes.
        fingerprint: A digest of its content, which shows that an id was reused.
        since_index: A log index that was applied before its first attempt, or None if unknown.
    """

    user: str
    key: bytes
    fingerprint: bytes = b""
    since_index: int | None = None


class JobRevision(Value):
    """The numbers of a job right after a request; see `JobRecord`."""

    name: JobName
    index: int
    version: int
    modify_index: int


class RequestOutcome(Value):
    """What a repeated request is told.

    Attributes:
        refusal: None if the request was applied.
        http_status: The status of a refusal by a route, or 0 if it follows from the reason.
        job: The job that the request concerned.
        fence: None if the outcome is final. Otherwise an action outside the registry has begun,
            which may be resumed while this number, such as the epoch, stays the same.
    """

    refusal: Refused | None = None
    http_status: int = 0
    job: JobRevision | None = None
    fence: int | None = None

    @property
    def is_final(self) -> bool:
        return self.fence is None


class RequestRecord(Value):
    """An outcome, with the log index and the time on the cluster's clock of its commit."""

    request: ClientRequest
    outcome: RequestOutcome
    index: int
    clock_ms: ClusterMs


class RequestOutcomes(Struct):
    """The outcomes of recent requests.

    Attributes:
        records: The records by user and key, oldest first.
        forgotten_index: The log index of each user's newest forgotten outcome.
    """

    records: dict[tuple[str, bytes], RequestRecord] = field(default_factory=dict)
    forgotten_index: dict[str, int] = field(default_factory=dict)
    _keys_of_user: dict[str, dict[bytes, None]] = field(default_factory=dict)

    def find(self, request: ClientRequest) -> RequestRecord | None:
        return self.records.get((request.user, request.key))

    def add(self, record: RequestRecord) -> None:
        """Store the newest outcome, and forget those that exceed the limits."""
        user = record.request.user
        if self.find(record.request) is not None:
            self._remove(record.request)
        self.restore(record)
        keys = self._keys_of_user[user]
        if len(keys) > OUTCOMES_PER_USER_MAX:
            self._forget(self.records[user, next(iter(keys))])
        for _ in range(_EXPIRED_PER_REQUEST):
            oldest = next(iter(self.records.values()))
            if record.clock_ms - oldest.clock_ms <= RETENTION_MS:
                break
            self._forget(oldest)

    def restore(self, record: RequestRecord) -> None:
        """Add the next record of a snapshot."""
        request = record.request
        self.records[request.user, request.key] = record
        add_key(self._keys_of_user, request.user, request.key)

    def _forget(self, record: RequestRecord) -> None:
        self._remove(record.request)
        self.forgotten_index[record.request.user] = record.index

    def _remove(self, request: ClientRequest) -> None:
        del self.records[request.user, request.key]
        drop_key(self._keys_of_user, request.user, request.key)
