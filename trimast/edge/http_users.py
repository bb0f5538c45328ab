"""Refuses HTTP requests of local users who may not use the cluster."""

import re
from collections.abc import Awaitable, Callable, Iterable
from typing import Final
from weakref import WeakKeyDictionary

from aiohttp import web

from trimast.edge.access.principal import Principal, Unidentified, acting_for
from trimast.edge.http_server import json_error
from trimast.edge.local_users import LocalUsers

OPEN_PATHS: Final = re.compile(
    r"(/master|/slave\(1\))?/(health|ready|metrics|version)(\.json)?/?", re.ASCII
)
"""Open to all users, for probes and Prometheus."""

_Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


def restrict_to_local_users(
    app: web.Application, users: LocalUsers, *, open_paths: Iterable[str] = ()
) -> None:
    """Respond with 403 to other local users, except on `open_paths` and OPEN_PATHS."""
    public_paths = frozenset(open_paths)
    # A connection keeps its owner, so the kernel is asked once for each.
    served: WeakKeyDictionary[web.RequestHandler, Principal] = WeakKeyDictionary()

    @web.middleware
    async def middleware(request: web.Request, handler: _Handler) -> web.StreamResponse:
        if request.path in public_paths or OPEN_PATHS.fullmatch(request.path):
            return await handler(request)
        principal = served.get(request.protocol)
        if principal is None:
            try:
                principal = users.principal_on("http", request.transport)
            except Unidentified as why:
                return json_error(403, str(why))
            served[request.protocol] = principal
        with acting_for(principal):
            return await handler(request)

    app.middlewares.append(middleware)
