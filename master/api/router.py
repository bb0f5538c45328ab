"""Declares and serves the routes of the HTTP API.

A route is one method with the decorator `route`. Its permission, parameters, response type and
OpenAPI description all follow from that declaration:

    @route("GET", "/v1/jobs/{name}", Verb.VIEW)
    async def show_job(self, call: Call, name: str, *, instance: int | None = None) -> JobDetails:

Positional parameters come from the path, keyword-only ones from the query, and `body` from the JSON
body. See docs/reference/http-api.md for the conventions that all routes share.
"""

import asyncio
import inspect
import json
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import EnumMeta
from functools import cached_property, partial
from hashlib import blake2b
from typing import Annotated, Any, Final, Literal, TypeVar, get_args, get_origin, get_type_hints

import msgspec
from aiohttp import web
from msgspec import Struct

from trimast.auth.identity_directory import MASTERS_HEADER, NAMES_HEADER
from trimast.auth.principal import current_user
from trimast.master.api.changes import Change, ChangeOptions, KeyedLocks, identify_request
from trimast.master.api.errors import ApiError, NotLeader
from trimast.master.api.forwarder import RequestForwarder
from trimast.master.api.pages import Listing, PageRequest, encode_page
from trimast.master.api.validation_errors import explain_validation_error
from trimast.master.leader.effects import RespondToOperator
from trimast.master.leader.events import CommandRequested, LeaderEvent
from trimast.master.leader.state import LeaderState
from trimast.master.registry.command import Command
from trimast.master.registry.request_outcomes import RequestOutcome
from trimast.master.registry.state import RegistryState
from trimast.master.server.change_watch import ChangeWatch, find_subject
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.operator_requests import LeadershipLost, OperatorRequests
from trimast.model.access import Verb
from trimast.model.encodable import is_encodable
from trimast.model.ids import MasterId
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.status import MemberHealth
from trimast.net.errors import (
    ADDRESSEE_HEADER,
    INDEX_HEADER,
    LOG_INDEX_HEADER,
    REQUEST_ID_HEADER,
    REQUEST_SINCE_HEADER,
    REQUEST_WITHDRAW_HEADER,
    ErrorCode,
)
from trimast.net.server.http_server import BODIES, BodyRefused, json_error
from trimast.net.server.large_input import read_input
from trimast.process.event_loop import Throttle
from trimast.process.fair_slots import FairSlots

BODY_BYTES_MAX: Final = 1024 * 1024
SETTINGS_BYTES_MAX: Final = 64 * 1024
"""For bodies with resources that the event loop parses, which takes 0.6 s for each MiB."""
WAIT_MAX_MS: Final = 60_000
PARTS_IN_PROGRESS_MAX: Final = 64
"""One commit wakes at most this many parts of a batch, in one event loop iteration."""
PARTS_PER_GROUP: Final = 16
"""Parts whose tasks are created together run in one iteration, and so share a log entry."""

Count = Annotated[int, msgspec.Meta(ge=0, le=2**53)]
"""A non-negative integer that JSON and the log can both represent."""

HandlerT = TypeVar("HandlerT", bound=Callable[..., Awaitable[Any]])
ResponseT = TypeVar("ResponseT")
Replay = Callable[[Any, "Call", RequestOutcome], Awaitable[Any]]

_OPTION_HEADERS: Final = {
    "request_id": REQUEST_ID_HEADER,
    "request_since": REQUEST_SINCE_HEADER,
    "request_withdraw": REQUEST_WITHDRAW_HEADER,
}


class Body(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The base class of request bodies. A misspelled field is an error."""


def has_labels(labels: Iterable[tuple[str, str]], wanted: Sequence[str]) -> bool:
    """Return whether these labels satisfy all filters, each of the form `KEY` or `KEY=VALUE`."""
    if not wanted:
        return True
    present = {text for key, value in labels for text in (key, f"{key}={value}")}
    return present.issuperset(wanted)


class ReadOptions(Struct, frozen=True):
    """The query parameters of every route that reads the leader's state.

    Attributes:
        stale: Let any master respond from its own replica, which may lag behind.
        index: The `Trimast-Index` of an earlier response. The request blocks until the response
            would be different. Compare indexes only for equality.
        wait_ms: How long a request with `index` may block.
    """

    stale: bool = False
    index: Count | None = None
    wait_ms: Annotated[int, msgspec.Meta(ge=0, le=WAIT_MAX_MS)] = 30_000


_DEFAULT_OPTIONS: Final = {group: group() for group in (ReadOptions, PageRequest, ChangeOptions)}


class Route(Struct, frozen=True, dict=True):
    """The declaration of a route; see `route`."""

    method: str
    path: str
    permission: Verb | None
    is_local: bool
    is_read: bool
    content_type: str
    body_type: str
    body_bytes_max: int
    is_repeatable: bool
    is_batch: bool
    has_secret: bool
    replay: Replay | None
    handler: Callable[..., Awaitable[Any]]

    @cached_property
    def is_change(self) -> bool:
        """Whether a request must take effect at most once; see `changes.py`."""
        return not (self.is_read or self.is_local or self.is_repeatable)

    @cached_property
    def has_addressee(self) -> bool:
        """Whether the caller may name the master that responds."""
        is_document = self.method == "GET" and not self.content_type
        return self.is_local and is_document and self.permission is not None

    @cached_property
    def types(self) -> Mapping[str, Any]:
        """The type of each parameter, and of the response as `return`."""
        return get_type_hints(self.handler, include_extras=True)

    @cached_property
    def query(self) -> Mapping[str, inspect.Parameter]:
        """The handler's own query parameters."""
        parameters = inspect.signature(self.handler).parameters.items()
        return {
            name: parameter
            for name, parameter in parameters
            if parameter.kind is parameter.KEYWORD_ONLY
        }

    @cached_property
    def options(self) -> tuple[type, ...]:
        """The groups of query parameters that the router handles for this route."""
        can_block = self.method == "GET" and not self.is_local and not self.content_type
        is_listing = get_origin(self.types["return"]) is Listing
        return (
            *[ReadOptions] * can_block,
            *[PageRequest] * is_listing,
            *[ChangeOptions] * self.is_change,
        )

    @cached_property
    def query_types(self) -> Mapping[str, Any]:
        """The type of every query parameter, including those of `options`."""
        types = {name: self.types[name] for name in self.query}
        for group in self.options:
            types |= get_type_hints(group, include_extras=True)
        return types


def route(
    method: str,
    path: str,
    permission: Verb | None,
    *,
    is_local: bool = False,
    is_read: bool = False,
    content_type: str = "",
    body_type: str = "",
    body_bytes_max: int = BODY_BYTES_MAX,
    is_repeatable: bool = False,
    is_batch: bool = False,
    has_secret: bool = False,
    replay: Replay | None = None,
) -> Callable[[HandlerT], HandlerT]:
    """Declare a route. The handler's docstring and its `Args` describe it in OpenAPI.

    The handler returns a dataclass, a `Listing` or None, and raises `ApiError` to refuse a request.

    Args:
        permission: What the caller must be allowed to do; None for a public route. Commands about
            the work of other users are checked again when they are committed.
        is_local: Every master serves the route from its own state. Otherwise followers forward it.
        is_read: The route changes nothing, although its method is not GET.
        content_type: The handler returns its own response, of this type.
        body_type: The handler reads the body itself, which has this content type.
        body_bytes_max: A larger JSON body is refused.
        is_repeatable: A second effect is harmless at any later time, so no outcome is remembered.
        is_batch: The handler makes its changes with `Call.run_parts`, and needs no `replay`.
        has_secret: Not even a digest of the body may be stored.
        replay: The method that builds the response to a change that has succeeded before. Every
            change needs one, unless its handler returns None.
    """

    assert is_local or not body_type, "a body that the handler reads cannot be forwarded"

    def declare(handler: HandlerT) -> HandlerT:
        reads = is_read or method == "GET"
        declared = Route(
            method=method,
            path=path,
            permission=permission,
            is_local=is_local,
            is_read=reads,
            content_type=content_type,
            body_type=body_type,
            body_bytes_max=body_bytes_max,
            is_repeatable=is_repeatable,
            is_batch=is_batch,
            has_secret=has_secret,
            replay=replay,
            handler=handler,
        )
        has_response = handler.__annotations__["return"] is not None
        needs_replay = declared.is_change and has_response and not is_batch
        assert replay or not needs_replay, f"{path} needs `replay`"
        vars(handler)["route"] = declared
        return handler

    return declare


def routes_of(owner: type) -> list[Route]:
    """Return the routes that a class declares."""
    return [member.route for member in vars(owner).values() if hasattr(member, "route")]


@dataclass(frozen=True, slots=True)
class Call:
    """One request, with the state that it may read and the means to change it.

    Attributes:
        state: The memory of the leader, or None on a follower.
    """

    request: web.Request
    registry: RegistryState
    state: LeaderState | None
    _leader: ActiveLeader | None = field(repr=False)
    _requests: OperatorRequests = field(repr=False)
    _change: Change | None = field(default=None, repr=False)

    @property
    def request_id(self) -> str:
        """The id that the client has given to a change, or ""."""
        return "" if self._change is None else self._change.options.request_id

    @property
    def outcome(self) -> RequestOutcome | None:
        """What the registry remembers of this change, after a `commit` or any attempt's `claim`."""
        return None if self._change is None else self._change.outcome

    @property
    def leader(self) -> ActiveLeader:
        """The leader. On a follower, the request is forwarded, even if it accepts stale data."""
        if self._leader is None:
            raise NotLeader
        return self._leader

    @property
    def outcome_index(self) -> int:
        """The log index at which a replayed request was decided, or 0 if that is forgotten."""
        assert self._change is not None
        record = self.registry.requests.find(self._change.request)
        return 0 if record is None else record.index

    @property
    def user(self) -> str:
        """The name under which the caller owns jobs, secrets and volumes."""
        return self.registry.owner_name(current_user())

    async def commit(self, command: Command, *, is_last: bool = True) -> RespondToOperator:
        """Commit a command, or raise ApiError. A command that changes nothing succeeds.

        Args:
            is_last: The command decides the request. A retry may repeat the commands before it.
        """
        return await self.submit(lambda number: CommandRequested(number, command), is_last=is_last)

    async def submit(
        self, event: Callable[[int], LeaderEvent], *, is_last: bool = True
    ) -> RespondToOperator:
        """Pass a request to the leader's core, like `commit`; see `OperatorRequests.execute`."""
        if self._change is None:
            response = await self._requests.execute(self.leader, event)
        else:
            response = await self._change.submit(event, is_last=is_last)
        outcome = response.outcome
        if isinstance(outcome, Refused) and outcome.reason is not RefusalReason.NOTHING_TO_DO:
            raise ApiError.from_refusal(outcome)
        return response

    async def claim(self, fence: int | None = None) -> None:
        """Call this before an action that is not a command, so that it happens at most once.

        Args:
            fence: A number that changes once the action may have happened without a record of its
                outcome. By default, it is the epoch.

        Raises:
            ApiError: An earlier attempt has claimed the action under another fence.
        """
        assert self._change is not None
        if fence is None:
            fence = self.registry.epoch
        await self._change.claim(fence)

    async def run_parts(
        self,
        handlers: Sequence[Callable[[Call], Awaitable[ResponseT]]],
        replay: Callable[[Call, RequestOutcome], Awaitable[ResponseT]],
    ) -> list[ResponseT | ApiError]:
        """Run each handler as a request of its own, and return their responses and refusals.

        A handler begins once the previous one has proposed its command or has finished. So the log
        has the commands in this order, and yet they share commits.
        """
        batch = self._change
        assert batch is not None
        batch.check_batch()
        free_slots = asyncio.Semaphore(PARTS_IN_PROGRESS_MAX)
        throttle = Throttle()
        may_begin = [asyncio.Event() for _ in range(len(handlers) + 1)]
        may_begin[0].set()
        has_failed = False

        async def run(position: int) -> ResponseT | ApiError:
            nonlocal has_failed
            change = batch.split_off(position)
            change.on_proposed = may_begin[position + 1].set
            part = replace(self, _change=change)
            try:
                await may_begin[position].wait()
                await throttle.acquire()
                if has_failed:  # The retry repeats an earlier part, on which this one may depend.
                    raise LeadershipLost
                return await change.run_part(
                    partial(handlers[position], part), partial(replay, part)
                )
            except Exception:
                has_failed = True
                raise
            finally:
                may_begin[position + 1].set()
                free_slots.release()

        tasks = []
        for position in range(len(handlers)):
            await free_slots.acquire()
            if position % PARTS_PER_GROUP == 0:
                await may_begin[position].wait()
            if has_failed:
                break
            tasks.append(asyncio.create_task(run(position)))
        # No part is cancelled: the next attempt must find the outcome of each proposed command.
        await asyncio.gather(*tasks, return_exceptions=True)
        return [task.result() for task in tasks]

    async def audit(self, action: str) -> None:
        """Record an action that is not a command; see `OperatorRequests.record`."""
        await self._requests.record(self.leader, action)


class Router:
    """Serves declared routes: parses requests, forwards to the leader, pages, and blocks.

    Args:
        list_spares: Returns the running spares, which users need when all voters are gone.
    """

    def __init__(
        self,
        leader_check: LeaderCheck,
        registry: RegistryState,
        requests: OperatorRequests,
        changes: ChangeWatch,
        has_just_resumed: Callable[[], bool] = lambda: False,
        list_spares: Callable[[], Sequence[MemberHealth]] = list,
    ) -> None:
        self._list_spares = list_spares
        self._leader_check = leader_check
        self._registry = registry
        self._requests = requests
        self._attempts = KeyedLocks()
        self._forwarder = RequestForwarder(leader_check, has_just_resumed)
        # One listing runs at a time, which bounds both their memory and each loop iteration.
        self._listing_turn = FairSlots("listings", 1)
        self._changes = changes
        self._masters_header = ""
        self._masters_index: int | None = None

    def mount(self, app: web.Application, owners: Iterable[object]) -> None:
        """Serve the routes that the classes of these objects declare."""
        for owner in owners:
            for declared in routes_of(type(owner)):
                app.router.add_route(declared.method, declared.path, self._bind(owner, declared))

    def _bind(self, owner: object, declared: Route) -> Callable[[web.Request], Awaitable[Any]]:
        async def handle(request: web.Request) -> web.StreamResponse:
            addressee = request.headers.get(ADDRESSEE_HEADER) if declared.has_addressee else None
            if addressee and addressee != self._leader_check.directory.own_id:
                return await self._forwarder.read_from(addressee, request)
            data = b""
            try:
                if "body" in declared.types:
                    data = await _read_body(request, declared.body_bytes_max)
                return await self._serve(owner, declared, request, data)
            except NotLeader:
                return await self._forwarder.respond(request, data, is_read=declared.is_read)
            except ApiError as error:
                response = json_error(error.status, str(error), error.code, reason=error.reason)
                response.headers[LOG_INDEX_HEADER] = str(self._applied_index())
                if error.retry_after_s:
                    response.headers["Retry-After"] = str(error.retry_after_s)
                return response
            except BodyRefused as error:
                return json_error(error.status, str(error))
            except LeadershipLost as error:
                return json_error(503, str(error), ErrorCode.OUTCOME_UNKNOWN)

        vars(handle)["permission"] = declared.permission  # See `Routes.permission_of`.
        return handle

    async def _serve(
        self, owner: object, declared: Route, request: web.Request, data: bytes
    ) -> web.StreamResponse:
        arguments = _parse_query(declared, request)
        reading = _pop_options(declared, ReadOptions, arguments)
        page = _pop_options(declared, PageRequest, arguments)
        changing = _pop_options(declared, ChangeOptions, arguments)
        arguments |= {name: _convert(name, text, str) for name, text in request.match_info.items()}
        needs_leader = not (declared.is_local or reading.stale)
        if needs_leader and self._leader_check.leadership.leader is None:
            raise NotLeader
        if "body" in declared.types:
            arguments["body"] = await _parse_body(data, declared.types["body"])
        if needs_leader and not declared.is_change and not await self._leader_check.is_confirmed():
            raise NotLeader

        async def call_handler() -> Any:
            if declared.is_change:
                return await self._change(
                    owner, declared, request, data=data, options=changing, arguments=arguments
                )
            leader = self._leader_check.leadership.leader
            if needs_leader and leader is None:
                raise NotLeader
            state = None if leader is None else leader.state
            call = Call(request, self._registry, state, leader, self._requests)
            return await declared.handler(owner, call, **arguments)

        async def evaluate() -> bytes:
            if PageRequest in declared.options:
                async with self._listing_turn.hold(current_user()):
                    return await encode_page(await call_handler(), page)
            result = await call_handler()
            if result is None:
                return b"{}"
            return msgspec.json.encode(result)

        if declared.content_type:
            response: web.StreamResponse = await call_handler()
            return response
        if reading.index is None:
            body = await evaluate()
        else:
            body = await self._changes.block(
                find_subject(self._registry, request.rel_url.parts[2:]),
                evaluate,
                is_known=lambda body: _index_of(body) == reading.index,
                timeout_s=reading.wait_ms / 1000,
            )
        log_index = self._applied_index()
        headers = {INDEX_HEADER: str(_index_of(body)), LOG_INDEX_HEADER: str(log_index)}
        if declared.permission is not None:
            headers[MASTERS_HEADER] = self._describe_masters(log_index)
            if names := self._registry.access.rules.cluster_names:
                headers[NAMES_HEADER] = " ".join(names)
        return web.Response(body=body, content_type="application/json", headers=headers)

    async def _change(
        self,
        owner: object,
        declared: Route,
        request: web.Request,
        *,
        data: bytes,
        options: ChangeOptions,
        arguments: Mapping[str, Any],
    ) -> Any:
        """Return the result of the handler, which runs only if no earlier attempt was decided."""
        if declared.has_secret:
            data = b""
        identity = identify_request(request, options, data)
        # A batch counts as one open call, so those of one user run one after another.
        key = b"" if declared.is_batch else identity.key
        async with self._attempts.hold((identity.user, key)):
            leader = self._leader_check.leadership.leader
            if leader is None:
                raise NotLeader
            change = Change(
                http_request=request,
                request=identity,
                options=options,
                registry=self._registry,
                leader=leader,
                leader_check=self._leader_check,
                operator_requests=self._requests,
            )
            call = Call(
                request, self._registry, leader.state, leader, self._requests, _change=change
            )
            if declared.is_batch:
                return await declared.handler(owner, call, **arguments)

            async def replay(outcome: RequestOutcome) -> Any:
                if declared.replay is None:
                    return None
                return await declared.replay(owner, call, outcome)

            return await change.run(lambda: declared.handler(owner, call, **arguments), replay)

    def _applied_index(self) -> int:
        return self._leader_check.replicated_log.applied_index

    def _describe_masters(self, log_index: int) -> str:
        """Return the addresses of the voters and the spares, as of the latest log entry."""
        if self._masters_index != log_index:
            masters = self._leader_check.directory.masters
            addresses = {name: {"grpc": m.grpc, "http": m.http} for name, m in masters.items()}
            for spare in self._list_spares():
                addresses[MasterId(spare.id)] = {"grpc": spare.grpc, "http": spare.http}
            self._masters_header = json.dumps(addresses)
            self._masters_index = log_index
        return self._masters_header


def _index_of(body: bytes) -> int:
    """Return a hash of a response that is the same on every master, and exact in JavaScript."""
    return int.from_bytes(blake2b(body, digest_size=6).digest())


def _parse_query(declared: Route, request: web.Request) -> dict[str, Any]:
    """Return the query parameters. A misspelled filter must not silently match everything."""
    arguments: dict[str, Any] = {}
    for name in request.query.keys():  # noqa: SIM118 - repeated keys
        kind = declared.query_types.get(name)
        if kind is None:
            known = ", ".join(declared.query_types) or "none"
            raise ApiError(400, f"unknown query parameter {name!r}; this route has: {known}")
        values = request.query.getall(name)
        is_list = get_origin(kind) in (list, tuple)
        if is_list:
            arguments[name] = _convert(name, values, kind)
        elif len(values) > 1:
            raise ApiError(400, f"{name}: may be given only once")
        else:
            arguments[name] = _convert(name, values[0], kind)
    for name, header in _OPTION_HEADERS.items():
        if declared.is_change and header in request.headers and name not in arguments:
            arguments[name] = _convert(header, request.headers[header], declared.query_types[name])
    for name, parameter in declared.query.items():
        if parameter.default is parameter.empty and name not in arguments:
            raise ApiError(400, f"{name}: is required")
    return arguments


def _convert(name: str, value: str | list[str], kind: Any) -> Any:
    if not is_encodable("".join(value)):
        raise ApiError(400, f"{name}: is not valid UTF-8")
    try:
        return msgspec.convert(value, kind, strict=False)
    except msgspec.ValidationError as error:
        choices = ", ".join(_list_choices(kind))
        reason = f"it must be one of {choices}" if choices else explain_validation_error(error)
        raise ApiError(400, f"{name}: {value!r:.80} is invalid: {reason}") from None


def _list_choices(kind: Any) -> list[str]:
    """Return the values of an enum or a literal type, which may be optional."""
    if get_origin(kind) is Literal:
        return [str(choice) for choice in get_args(kind)]
    if isinstance(kind, EnumMeta):
        return list(map(str, kind))
    return [choice for variant in get_args(kind) for choice in _list_choices(variant)]


def _pop_options(declared: Route, group: Any, arguments: dict[str, Any]) -> Any:
    """Remove the router's own parameters from `arguments`, and return them as a `group`."""
    # A route without the group may have a parameter of its own with the same name.
    if not arguments or group not in declared.options:
        return _DEFAULT_OPTIONS[group]
    return group(
        **{name: arguments.pop(name) for name in group.__struct_fields__ if name in arguments}
    )


async def _read_body(request: web.Request, bytes_max: int) -> bytes:
    data = await request.app[BODIES].read(request)
    if len(data) > bytes_max:
        raise ApiError(413, f"the body has more than {bytes_max} bytes")
    return data


async def _parse_body(data: bytes, kind: Any) -> Any:
    """Decode the body. With `Annotated[str, Schema]`, the handler validates the JSON itself."""
    try:
        if get_origin(kind) is Annotated and kind.__origin__ is str:
            return data.decode()
        return await read_input(len(data), msgspec.json.Decoder(kind).decode, data or b"{}")
    except msgspec.ValidationError as error:
        raise ApiError(400, f"the body is invalid: {explain_validation_error(error)}") from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ApiError(400, f"the body is invalid: {error}") from None
