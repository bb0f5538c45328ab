"""Limits how many calls and streams each client has open, so that one cannot use up the limits that
are for all of them."""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

from aiohttp import web

from trimast.edge.access.access_log import note_refused
from trimast.edge.access.principal import Principal, current_principal
from trimast.edge.http_server import json_error
from trimast.model.access import OPERATOR_RESERVE_DIVISOR

_Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class TooManyCalls(Exception):
    """The client has to end calls first; the text contains the numbers."""


class ClientCalls:
    """Counts calls over gRPC and HTTP together.

    Args:
        calls_max: limit for one client that is no operator.
    """

    def __init__(self, calls_max: int) -> None:
        self._max = calls_max
        self._open: Counter[str] = Counter()

    @contextmanager
    def counting(self, principal: Principal) -> Iterator[None]:
        """Count a call until it ends. Raises TooManyCalls."""
        if not is_limited(principal):
            yield
            return
        name = principal.name
        if self._open[name] >= self._max:
            raise TooManyCalls(
                f"{name} has {self._open[name]} open calls, and {self._max} are allowed"
            )
        self._open[name] += 1
        try:
            yield
        finally:
            self._open[name] -= 1
            if not self._open[name]:
                del self._open[name]

    @web.middleware
    async def middleware(self, request: web.Request, handler: _Handler) -> web.StreamResponse:
        """Mount it inside of the middleware that identifies clients."""
        try:
            with self.counting(current_principal()):
                return await handler(request)
        except TooManyCalls as why:
            note_refused(f"{request.method} {request.path}", str(why))
            return json_error(429, str(why))

    def limiting(self, handler: _Handler) -> _Handler:
        """The handler of a single route, whose requests are limited for each client."""

        async def limited(request: web.Request) -> web.StreamResponse:
            return await self.middleware(request, handler)

        return limited


def is_limited(principal: Principal) -> bool:
    """Whether it is a client of the cluster, and no operator."""
    grant = principal.grant
    return principal.is_enrolled and (grant is None or not grant.is_operator)


def part_for(principal: Principal, limit: int) -> int:
    """How much of a limit for all clients this one can use; the rest is for operators."""
    return limit - limit // OPERATOR_RESERVE_DIVISOR if is_limited(principal) else limit
