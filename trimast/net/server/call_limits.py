"""Limits the open calls and streams per user, so that one cannot exhaust the shared limits."""

from collections.abc import Iterator
from contextlib import contextmanager

from aiohttp import web
from aiohttp.typedefs import Handler

from trimast.auth.access_log import record_refused
from trimast.auth.principal import Principal, current_principal
from trimast.model.access import OPERATOR_RESERVE_DIVISOR
from trimast.net.server.http_server import json_error
from trimast.process.fair_slots import UNLIMITED, FairSlots, NoFreeSlot


class ClientCalls:
    """Counts calls over gRPC and HTTP together.

    Args:
        calls_max: The limit per user, except for operators.
        pool_size: A limit for all callers. Users share the part that is not kept for operators.
    """

    def __init__(self, calls_max: int = UNLIMITED, *, pool_size: int = UNLIMITED) -> None:
        self._slots = FairSlots("open calls", _without_reserve(pool_size), per_user_max=calls_max)

    def set_limit(self, calls_max: int) -> None:
        """Change the limit per user. Calls that are already open continue."""
        self._slots.per_user_max = calls_max

    @contextmanager
    def counting(self, principal: Principal) -> Iterator[None]:
        """Count a call while it is open. Raises NoFreeSlot."""
        if not is_limited(principal):
            yield
            return
        with self._slots.hold_nowait(principal.name):
            yield

    @web.middleware
    async def middleware(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Enforce the limit. Install this after the authentication middleware."""
        try:
            with self.counting(current_principal()):
                return await handler(request)
        except NoFreeSlot as reason:
            record_refused(f"{request.method} {request.path}", str(reason))
            return json_error(429, str(reason))

    def limiting(self, handler: Handler) -> Handler:
        """Wrap the handler of a single route with the per-user limit."""

        async def limited(request: web.Request) -> web.StreamResponse:
            return await self.middleware(request, handler)

        return limited


def is_limited(principal: Principal) -> bool:
    """Return whether the principal is an enrolled user who is not an operator."""
    grant = principal.grant
    return principal.is_enrolled and (grant is None or not grant.is_operator)


def usable_limit(principal: Principal, limit: int) -> int:
    """Return how much of a shared limit the principal may use; the rest is for operators."""
    if is_limited(principal):
        return _without_reserve(limit)
    return limit


def _without_reserve(limit: int) -> int:
    return limit - limit // OPERATOR_RESERVE_DIVISOR
