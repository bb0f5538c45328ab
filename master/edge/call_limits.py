"""Limits concurrent gRPC calls, separately for agents, frameworks and operators.

Many clients of one kind therefore cannot lock out another kind. Agents and frameworks hold one call
each, their stream. At the limit, streams that have not sent a first message are closed first.
"""

from __future__ import annotations

import asyncio
import inspect
from collections import Counter as Tally
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing, asynccontextmanager, suppress
from enum import StrEnum
from functools import partial
from typing import Any, Final, NoReturn, TypeAlias

import grpc
import grpc.aio
import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge

from master.edge.aborting import abort
from master.edge.access.methods import why_not_called
from master.edge.access.refused_calls import words_of_call
from master.edge.call_counts import CallCounts
from master.edge.grpc_users import ip_address_of
from master.edge.silent_streams import SilentStreams
from trimast.edge.access.access_log import note_refused
from trimast.edge.access.client_calls import ClientCalls, TooManyCalls, usable_limit
from trimast.edge.access.principal import (
    ANYBODY,
    Principal,
    Unidentified,
    current_principal,
    set_current_principal,
)
from trimast.edge.clock import monotonic_ms

log = structlog.get_logger()

LOG_EVERY_MS: Final = 10_000
FIRST_MESSAGE_MAX_S: Final = 1.0
OTHER_FILES: Final = 4_000
"""Connections of operators, watchers and other masters, and files of the log."""

_Context = grpc.aio.ServicerContext[Any, Any]
_Handler: TypeAlias = "grpc.RpcMethodHandler[Any, Any]"


class Caller(StrEnum):
    AGENT = "agent"
    FRAMEWORK = "framework"
    OPERATOR = "operator"
    LOOKUP = "lookup"
    """Asks who leads, as agents and frameworks do before they connect. Answered at once."""
    WATCHER = "watcher"
    """Waits for the next leader, as every agent and framework does. Limited separately, so that
    these long calls cannot block lookups."""


_SETTING: Final[Mapping[Caller, str]] = {
    Caller.AGENT: "agents_max",
    Caller.FRAMEWORK: "frameworks_max",
    Caller.OPERATOR: "operator_calls_max",
}

_LOOKUPS: Final[Mapping[str, Caller]] = {
    "GetLeader": Caller.LOOKUP,
    "WatchLeader": Caller.WATCHER,
}


class CallLimits(grpc.aio.ServerInterceptor):
    """Answers a call beyond the limit of its kind with RESOURCE_EXHAUSTED.

    Clients without the permission for a call get PERMISSION_DENIED.

    Args:
        own_id: of this master, for error messages.
        identify: returns the client that has made a call. Raises Unidentified.
        begin_noting: called with the IP address of the client: see `AccessLog.begin_call`.
        clients: limits the calls of each client.

    Attributes:
        silent_agents, silent_frameworks: streams without a first message, as the services report
            them.
    """

    def __init__(
        self,
        own_id: str,
        *,
        agents_max: int,
        frameworks_max: int,
        operator_calls_max: int,
        registry: CollectorRegistry,
        identify: Callable[[_Context], Principal] = lambda _context: ANYBODY,
        begin_noting: Callable[[str], None] = lambda _peer: None,
        clients: ClientCalls | None = None,
    ) -> None:
        self._clients = clients or ClientCalls(operator_calls_max)
        self._begin_noting = begin_noting
        self._own_id = own_id
        self._identify = identify
        self._max = {
            Caller.AGENT: agents_max,
            Caller.FRAMEWORK: frameworks_max,
            Caller.OPERATOR: operator_calls_max,
            Caller.LOOKUP: agents_max + frameworks_max + operator_calls_max,
            Caller.WATCHER: agents_max + frameworks_max,
        }
        self.silent_agents: Final = SilentStreams("hello")
        self.silent_frameworks: Final = SilentStreams("SUBSCRIBE")
        self._silent = {
            Caller.AGENT: self.silent_agents,
            Caller.FRAMEWORK: self.silent_frameworks,
        }
        self._handlers: dict[str, _Handler] = {}
        self._open = dict.fromkeys(Caller, 0)
        self._unlogged: Tally[Caller] = Tally()
        self._logged_ms: dict[Caller, int] = {}
        self._counts = CallCounts(registry)
        self._refused = Counter(
            "trimast_master_calls_refused",
            "gRPC calls refused because of the limit for their kind.",
            ["kind"],
            registry=registry,
        )
        gauge = Gauge("trimast_master_calls_open", "Open gRPC calls.", ["kind"], registry=registry)
        for caller in Caller:
            self._refused.labels(caller)
            gauge.labels(caller).set_function(partial(self._open.__getitem__, caller))

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[_Handler | None]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> _Handler | None:
        method = handler_call_details.method
        if method in self._handlers:
            return self._handlers[method]
        handler = await continuation(handler_call_details)
        if handler is None:
            return None  # gRPC answers that the method does not exist.
        limited = self._limited(method, _behavior_of(handler))
        self._handlers[method] = _with_behavior(handler, limited)
        return self._handlers[method]

    def _limited(self, method: str, behavior: Callable[..., Any]) -> Callable[..., Any]:
        """Wraps `behavior`: counts calls, and refuses those beyond the limit."""
        caller = caller_of(method)

        async def stream(request: Any, context: _Context) -> AsyncIterator[Any]:
            with self._counts.counting(method, context, is_timed=False):
                await self._check_principal(method, context, request)
                async with (
                    self._admitted(method, context, request),
                    aclosing(behavior(request, context)) as replies,
                ):
                    async for reply in replies:
                        yield reply

        async def answer(request: Any, context: _Context) -> Any:
            with self._counts.counting(method, context, is_timed=caller is not Caller.WATCHER):
                await self._check_principal(method, context, request)
                async with self._admitted(method, context, request):
                    return await behavior(request, context)

        return stream if inspect.isasyncgenfunction(behavior) else answer

    def refusal(self, caller: Caller, open_now: int, peer: str) -> str | None:
        """Reason to refuse another call next to `open_now` open ones; None to accept it. Refusals
        are counted and logged."""
        if open_now < self._limit(caller):
            return None
        self._count_refusal(caller, peer)
        return self._text(caller)

    async def _check_principal(self, method: str, context: _Context, request: Any) -> None:
        try:
            principal = self._identify(context)
            why = why_not_called(method, principal)
        except Unidentified as unidentified:
            why = str(unidentified)
        else:
            set_current_principal(principal)
            self._begin_noting(ip_address_of(context.peer()))
            if why is not None:
                note_refused(await words_of_call(method, request), why)
        if why is not None:
            await _refuse(context, request, grpc.StatusCode.PERMISSION_DENIED, why)

    @asynccontextmanager
    async def _admitted(
        self, method: str, context: _Context, request: Any
    ) -> AsyncGenerator[None, None]:
        """Count the call until it ends, unless there are too many."""
        caller = caller_of(method)
        try:
            with self._clients.counting(current_principal()):
                if self._open[caller] < self._limit(caller) or not self._displace_silent(caller):
                    why = self.refusal(caller, self._open[caller], context.peer())
                    if why is not None:
                        await _refuse(context, request, grpc.StatusCode.RESOURCE_EXHAUSTED, why)
                self._open[caller] += 1
                try:
                    yield
                finally:
                    self._open[caller] -= 1
        except TooManyCalls as too_many:
            note_refused(await words_of_call(method, request), str(too_many))
            self._count_refusal(caller, context.peer())
            await _refuse(context, request, grpc.StatusCode.RESOURCE_EXHAUSTED, str(too_many))

    def _limit(self, caller: Caller) -> int:
        return usable_limit(current_principal(), self._max[caller])

    def _displace_silent(self, caller: Caller) -> bool:
        return caller in self._silent and self._silent[caller].displace_oldest()

    def _text(self, caller: Caller) -> str:
        limit = self._limit(caller)
        setting = _SETTING.get(caller)
        if setting is None:
            what = "the leader" if caller is Caller.LOOKUP else "the next leader"
            return f"{self._own_id} answers at most {limit} calls at a time for {what}; try again"
        what = "operator calls" if caller is Caller.OPERATOR else f"{caller}s"
        return (
            f"{self._own_id} serves at most {limit} {what} at a time, and the limit is reached; "
            f"raise {setting} on every master, or try again later"
        )

    def _count_refusal(self, caller: Caller, peer: str) -> None:
        """Logs the first refusal at once, and later ones together every 10 s."""
        self._refused.labels(caller).inc()
        self._unlogged[caller] += 1
        now_ms = monotonic_ms()
        if now_ms - self._logged_ms.get(caller, -LOG_EVERY_MS) < LOG_EVERY_MS:
            return
        self._logged_ms[caller] = now_ms
        log.warning(
            "calls_refused",
            kind=caller.value,
            limit=self._max[caller],
            setting=_SETTING.get(caller, ""),
            refused=self._unlogged.pop(caller),
            last_peer=peer,
        )


async def _refuse(context: _Context, request: Any, code: grpc.StatusCode, why: str) -> NoReturn:
    if isinstance(request, AsyncIterator):
        # If its first write fails, a gRPC client reports an internal error instead of our status.
        with suppress(TimeoutError):
            async with asyncio.timeout(FIRST_MESSAGE_MAX_S):
                await anext(request, None)
    await abort(context, code, why)
    raise AssertionError("abort raises")


def check_open_files(open_files: int, *, agents_max: int, frameworks_max: int) -> None:
    """Warn if the limit of open files is too low for the configured number of connections."""
    needed = agents_max + 2 * frameworks_max + OTHER_FILES  # Frameworks over gRPC and over HTTP.
    if open_files < needed:
        log.warning(
            "open_files_limit_low",
            limit=open_files,
            needed=needed,
            remedy="raise the hard limit of open files (LimitNOFILE=), or lower agents_max",
        )


def caller_of(method: str) -> Caller:
    """
    Args:
        method: full name, as in /trimast.v1.Cluster/GetLeader.
    """
    _, service, name = method.split("/")
    if service == "trimast.v1.AgentLink":
        return Caller.AGENT
    if service == "trimast.v1.SchedulerLink":
        return Caller.FRAMEWORK
    return _LOOKUPS.get(name, Caller.OPERATOR)


def _behavior_of(handler: _Handler) -> Callable[..., Any]:
    behavior = (
        handler.unary_unary or handler.unary_stream or handler.stream_unary or handler.stream_stream
    )
    assert behavior is not None
    return behavior


def _with_behavior(handler: _Handler, behavior: Callable[..., Any]) -> _Handler:
    """A copy of `handler` that calls `behavior`."""
    make = {
        (False, False): grpc.unary_unary_rpc_method_handler,
        (False, True): grpc.unary_stream_rpc_method_handler,
        (True, False): grpc.stream_unary_rpc_method_handler,
        (True, True): grpc.stream_stream_rpc_method_handler,
    }[bool(handler.request_streaming), bool(handler.response_streaming)]
    return make(behavior, handler.request_deserializer, handler.response_serializer)
