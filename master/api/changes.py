"""Carries out a request that changes the cluster, at most once for all of its attempts.

The command of a request stores the outcome together with the effect. If there is no such command,
a `RecordOutcome` stores it before the response is sent. A request without an id cannot be
recognized again, so its response only needs the confirmation that any read needs.

A batch has no outcome of its own. Each of its parts is a request, which its position identifies.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable
from contextlib import asynccontextmanager, suppress
from hashlib import blake2b
from random import Random
from typing import Annotated, Final, TypeVar

import msgspec
from aiohttp import web
from msgspec import Struct
from msgspec.structs import replace

from trimast.auth.principal import current_principal
from trimast.master.api.errors import ApiError, NotLeader
from trimast.master.leader.effects import RespondToOperator
from trimast.master.leader.events import CommandRequested, LeaderEvent
from trimast.master.registry.request_outcomes import DETAIL_CHARS_MAX, ClientRequest, RequestOutcome
from trimast.master.registry.requests import validate_request
from trimast.master.registry.state import RegistryState
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.operator_requests import LeadershipLost, OperatorRequests
from trimast.model.refusal import RefusalReason, Refused
from trimast.net.errors import UNKNOWN_EFFECT, ErrorCode
from trimast.net.server.http_server import is_client_connected

ResponseT = TypeVar("ResponseT")

_KEY_BYTES: Final = 16
_KEYS: Final = Random()
"""Keys must be unique, but not secret, so they need no system call."""
_FINGERPRINT_BYTES: Final = 8
_UNCHANGED: Final = RequestOutcome(Refused(RefusalReason.NOTHING_TO_DO, ""))
_WITHDRAWN: Final = Refused(RefusalReason.REQUEST_WITHDRAWN, "the request was withdrawn")


class ChangeOptions(Struct, frozen=True):
    """The query parameters of every route that changes the cluster. Headers can replace them.

    Attributes:
        request_id: A random string. If the response is lost, repeat the request with the same id.
            It then has no second effect, and returns the first outcome.
        request_since: The `Trimast-Log-Index` of any response before the first attempt. The request
            is refused if the masters may have forgotten its outcome.
        request_withdraw: Return the outcome of an earlier attempt. If there is none, ensure that no
            attempt takes effect.
    """

    request_id: Annotated[str, msgspec.Meta(max_length=64)] = ""
    request_since: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] | None = None
    request_withdraw: bool = False


class _NamedObject(msgspec.Struct):
    name: str = ""


def identify_request(request: web.Request, options: ChangeOptions, body: bytes) -> ClientRequest:
    """Return what identifies a request. Without an id, it equals no other request."""
    user = current_principal().by
    if not options.request_id:
        return ClientRequest(user, _KEYS.randbytes(_KEY_BYTES))
    # The submissions of different jobs may have the same id.
    name = ""
    with suppress(ValueError, RecursionError):  # The route reports a malformed body.
        name = msgspec.json.decode(body, type=_NamedObject).name
    subject = ascii((options.request_id, request.method, request.path, name)).encode()
    query = sorted(
        pair for pair in request.query.items() if pair[0] not in ChangeOptions.__struct_fields__
    )
    content = subject + ascii(query).encode() + body
    return ClientRequest(
        user,
        key=blake2b(subject, digest_size=_KEY_BYTES).digest(),
        fingerprint=blake2b(content, digest_size=_FINGERPRINT_BYTES).digest(),
        since_index=options.request_since,
    )


class KeyedLocks:
    """Lets one request with each key run at a time, so that the next one finds its outcome."""

    def __init__(self) -> None:
        self._running: dict[Hashable, asyncio.Event] = {}

    @asynccontextmanager
    async def hold(self, key: Hashable) -> AsyncIterator[None]:
        while key in self._running:
            await self._running[key].wait()
        self._running[key] = asyncio.Event()
        try:
            yield
        finally:
            self._running.pop(key).set()

    async def wait_for(self, key: Hashable) -> None:
        """Wait until the request that holds a key now, if any, has released it."""
        if key in self._running:
            await self._running[key].wait()


class Change(Struct):
    """One attempt of a request, at one leader.

    Attributes:
        on_proposed: Called when a command gets its place in the order of the log.
    """

    http_request: web.Request
    request: ClientRequest
    options: ChangeOptions
    registry: RegistryState
    leader: ActiveLeader
    leader_check: LeaderCheck
    operator_requests: OperatorRequests
    on_proposed: Callable[[], object] = lambda: None
    _is_confirmed: bool = False

    @property
    def outcome(self) -> RequestOutcome | None:
        """The committed outcome of this attempt or of an earlier one."""
        record = self.registry.requests.find(self.request)
        return None if record is None else record.outcome

    @property
    def _is_remembered(self) -> bool:
        return bool(self.options.request_id)

    async def run(
        self,
        handle: Callable[[], Awaitable[ResponseT]],
        replay: Callable[[RequestOutcome], Awaitable[ResponseT]],
    ) -> ResponseT:
        """Return the response of `handle`, or that of `replay` if the request has succeeded before.

        Raises:
            ApiError: The request is refused, or was refused before.
            NotLeader: This attempt had no effect.
            LeadershipLost: The outcome is unknown.
        """
        self._check_fingerprint()
        if self.options.request_withdraw:
            await self._withdraw()
        earlier = self.outcome
        if earlier is not None and earlier.is_final:
            await self._confirm()
            _raise_if_refused(earlier)
            return await replay(earlier)
        try:
            response = await handle()
        except ApiError as error:
            if error.is_final:
                await self._finish(_outcome_of(error))
            raise
        if self.outcome is None:
            await self._finish(_UNCHANGED)
        else:
            # An action may end the leadership. Its fence then stops later attempts.
            with suppress(LeadershipLost, ApiError):
                await self._finish(RequestOutcome())
        return response

    def check_batch(self) -> None:
        """Raise ApiError if no part of this batch may be carried out."""
        self.split_off(0)._check_fingerprint()
        if refusal := validate_request(self.registry, self.request):
            raise ApiError.from_refusal(refusal)

    def split_off(self, position: int) -> Change:
        """Return the attempt of one part of this batch."""
        key = blake2b(b"%b%d" % (self.request.key, position), digest_size=_KEY_BYTES).digest()
        options = self.options
        if self._is_remembered:  # A job takes a second submission with its id for a retry.
            options = replace(options, request_id=key.hex())
        request = replace(self.request, key=key)
        return replace(self, request=request, options=options)

    async def run_part(
        self,
        handle: Callable[[], Awaitable[ResponseT]],
        replay: Callable[[RequestOutcome], Awaitable[ResponseT]],
    ) -> ResponseT | ApiError:
        """Like `run` for a part of a batch, but return a refusal.

        Even a temporary refusal becomes final. The client reports it beside the other outcomes,
        so no delayed attempt may succeed afterwards.
        """
        try:
            return await self.run(handle, replay)
        except NotLeader:
            raise LeadershipLost from None  # Earlier parts may have taken effect.
        except ApiError as error:
            refusal = error
        try:
            await self._finish(_outcome_of(refusal))
        except NotLeader:
            raise LeadershipLost from None
        except ApiError as error:
            return ApiError(503, f"{error}; {UNKNOWN_EFFECT}", ErrorCode.OUTCOME_UNKNOWN)
        return refusal

    async def submit(
        self, build_event: Callable[[int], LeaderEvent], *, is_last: bool
    ) -> RespondToOperator:
        """Pass an event to the leader. The last command of a request decides its outcome."""

        def build(number: int) -> LeaderEvent:
            event = build_event(number)
            if is_last and isinstance(event, CommandRequested):
                return replace(event, client_request=self.request)
            return event

        self._check_client()
        self.on_proposed()
        response = await self.operator_requests.execute(self.leader, build)
        if response.index:
            self._is_confirmed = True
        return response

    async def claim(self, fence: int) -> None:
        """Obtain the right to an action outside the registry; see `Call.claim`."""
        self._check_client()
        earlier = self.outcome
        if earlier is not None and earlier.fence != fence:
            raise _report_interruption()
        if earlier is None and self._is_remembered:
            refusal = await self._record(RequestOutcome(fence=fence))
            # A transfer of the leadership is the remedy for a log that takes no more commands.
            if refusal is not None and refusal.reason is RefusalReason.OVERLOADED:
                self.options = ChangeOptions()
            elif refusal is not None:
                raise ApiError.from_refusal(refusal)
        await self._confirm()

    def _check_fingerprint(self) -> None:
        record = self.registry.requests.find(self.request)
        if record is not None and record.request.fingerprint != self.request.fingerprint:
            raise ApiError(
                409,
                f"request_id: {self.options.request_id!r} was used for a different request, so "
                "nothing was done; use a new random id for each change",
            )

    def _check_client(self) -> None:
        """Drop the request of a client that has given up, and may have made later changes."""
        if not self._is_confirmed and not is_client_connected(self.http_request):
            raise ConnectionResetError

    async def _withdraw(self) -> None:
        if not self._is_remembered:
            raise ApiError(400, "request_withdraw: needs a request id")
        if self.outcome is not None and not self.outcome.is_final:
            raise _report_interruption()
        await self._finish(RequestOutcome(_WITHDRAWN))

    async def _finish(self, outcome: RequestOutcome) -> None:
        """Make an outcome final, unless a command has decided the request."""
        if self.outcome is not None and self.outcome.is_final:
            return
        if not self._is_remembered:
            await self._confirm()
        elif refusal := await self._record(outcome):
            raise ApiError.from_refusal(refusal)

    async def _record(self, outcome: RequestOutcome) -> Refused | None:
        response = await self.operator_requests.record_outcome(self.leader, self.request, outcome)
        if isinstance(response.outcome, Refused):
            return response.outcome
        self._is_confirmed = True
        return None

    async def _confirm(self) -> None:
        """Raise NotLeader unless a quorum has followed this leader since the request arrived."""
        if self._is_confirmed:
            return
        has_quorum = await self.leader_check.is_confirmed()
        if not has_quorum or self.leader_check.leadership.leader is not self.leader:
            raise NotLeader
        self._is_confirmed = True


def _outcome_of(error: ApiError) -> RequestOutcome:
    # The message may quote input that the log cannot encode.
    detail = str(error).encode(errors="backslashreplace").decode()
    return RequestOutcome(Refused(error.refusal_reason, detail[:DETAIL_CHARS_MAX]), error.status)


def _raise_if_refused(outcome: RequestOutcome) -> None:
    refusal = outcome.refusal
    if refusal is None or refusal.reason is RefusalReason.NOTHING_TO_DO:
        return
    if outcome.http_status:
        raise ApiError.from_outcome(refusal, outcome.http_status)
    raise ApiError.from_refusal(refusal)


def _report_interruption() -> ApiError:
    problem = "an earlier leader has begun to carry out this request"
    return ApiError(503, f"{problem}; {UNKNOWN_EFFECT}", ErrorCode.OUTCOME_UNKNOWN)
