"""Refuses cross-site requests of browsers.

Operators also visit other web pages. Scripts, forms and DNS rebinding on those pages must not
reach masters and agents through the operators' browsers.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Final

from aiohttp import web

from trimast.edge.host_names import HostNames
from trimast.edge.http_server import json_error
from trimast.model.addresses import origin_of

_Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
_ELSEWHERE: Final = frozenset({"cross-site", "same-site"})

OTHER_NAME: Final = (
    "The Host header is not a name of this server: use its address, or see host_names"
)
OTHER_SITE: Final = "Cross-site requests are refused"
NO_JSONP: Final = "jsonp is only for pages of the origins in the setting jsonp_origins"


class CrossSiteGuard:
    """Middleware that rejects cross-site requests and unknown host names.

    Args:
        jsonp_origins: The origins that may use JSONP.
        is_trusted: Allows requests that the cluster's web UI sends to its other servers.
    """

    def __init__(
        self,
        names: HostNames,
        jsonp_origins: Iterable[str] = (),
        is_trusted: Callable[[web.Request], bool] = lambda _request: False,
    ) -> None:
        self._names = names
        self._is_trusted = is_trusted
        self._jsonp_origins = frozenset(jsonp_origins)

    def mount(self, app: web.Application) -> None:
        self._names.look_up()
        app.middlewares.append(self.middleware)

    @web.middleware
    async def middleware(self, request: web.Request, handler: _Handler) -> web.StreamResponse:
        error = self._validate(request)
        if error is not None:
            return json_error(403, error)
        return await handler(request)

    def _validate(self, request: web.Request) -> str | None:
        if not self._names.include(request.headers.get("Host", "")):
            return OTHER_NAME
        if "jsonp" in request.query:
            # Any page can load a script from here, and JSONP passes the answer to its function.
            return None if self._may_use_jsonp(request) else NO_JSONP
        if is_cross_site(request.method, request.headers) and not self._is_trusted(request):
            return OTHER_SITE
        return None

    def _may_use_jsonp(self, request: web.Request) -> bool:
        # Browsers send no Origin with scripts. A page can omit the Referer, but not forge it.
        page: str = request.headers.get("Origin") or request.headers.get("Referer") or ""
        return request.method == "GET" and origin_of(page) in self._jsonp_origins


def is_cross_site(method: str, headers: Mapping[str, str]) -> bool:
    """Return whether `Origin` or `Sec-Fetch-Site` mark the request as cross-site."""
    origin = headers.get("Origin")
    if origin is not None and origin.partition("://")[2] != headers.get("Host", ""):
        return True
    if headers.get("Sec-Fetch-Site") not in _ELSEWHERE:
        return False
    # Links from other pages are allowed.
    return not (method == "GET" and headers.get("Sec-Fetch-Mode") == "navigate")
