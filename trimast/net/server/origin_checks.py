"""Checks the Host and Origin headers to prevent DNS rebinding and cross-site requests.

Operators also visit other web pages. Scripts, forms and DNS rebinding on those pages must not
reach masters and agents through the operators' browsers.
"""

import socket
import threading
from collections.abc import Callable, Iterable, Mapping
from typing import Final
from urllib.parse import urlsplit

from aiohttp import web
from aiohttp.typedefs import Handler

from trimast.model.addresses import address_in, is_loopback, origin_of
from trimast.model.identity import MEMBER_HOST, IdentityKind, host_name_of
from trimast.net.server.http_server import json_error

# With DNS rebinding, a web site makes its own name resolve to this server, so that browsers treat
# both as one site. Only the `Host` header reveals it.


class HostNames:
    """The valid host names of a server.

    Args:
        listens_on: The host part of the server's address.
        named: Additional names from the settings.
        known: Returns names that may change while the server runs.
    """

    def __init__(
        self,
        listens_on: str,
        named: Iterable[str] = (),
        known: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        self._known = known
        self._own = {name.lower() for name in (listens_on, socket.gethostname(), *named)}
        self._is_local = is_loopback(listens_on)

    def look_up(self) -> None:
        """Look up the full name of this machine in the background, unless it listens on loopback.

        Until the resolver responds, only the other names are valid.
        """
        if not self._is_local:
            threading.Thread(target=self._look_up, name="own-host-name", daemon=True).start()

    def _look_up(self) -> None:
        self._own = self._own | {socket.getfqdn().lower()}

    def include(self, host: str) -> bool:
        """Return whether a `Host` header is valid. It may be empty, as browsers always send one."""
        name = _name_in(host)
        if name is None:
            return False
        # Other sites cannot use these for rebinding: an IP address cannot be rebound, and names
        # without a dot are resolved only in the client's own network.
        if "." not in name or name.endswith(".localhost") or address_in(name) is not None:
            return True
        return name in self._own or name in {known.lower() for known in self._known()}


def _name_in(host: str) -> str | None:
    """Return the host without its port, or None if the header is malformed."""
    try:
        return (urlsplit(f"//{host}").hostname or "").removesuffix(".")
    except ValueError:
        return None


_CERTIFIED_NAMES: Final = frozenset({MEMBER_HOST, *map(host_name_of, IdentityKind)})
_ELSEWHERE: Final = frozenset({"cross-site", "same-site"})
_PREFLIGHT_HEADERS: Final = {
    "Access-Control-Allow-Methods": "DELETE",
    "Access-Control-Allow-Headers": "Authorization",
    "Access-Control-Max-Age": "600",
}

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

    def allow_jsonp(self, origins: Iterable[str]) -> None:
        """Replace the origins that may use JSONP."""
        self._jsonp_origins = frozenset(origins)

    def mount(self, app: web.Application) -> None:
        self._names.look_up()
        app.middlewares.append(self.middleware)

    @web.middleware
    async def middleware(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        error = self._validate(request)
        if error is not None:
            return json_error(403, error)
        return await handler(request)

    def _validate(self, request: web.Request) -> str | None:
        host = request.headers.get("Host", "")
        # Over TLS, the client has verified that such a name is in this server's certificate.
        is_certified = request.secure and _name_in(host) in _CERTIFIED_NAMES
        if not is_certified and not self._names.include(host):
            return OTHER_NAME
        if _changes_with_any_method(request) and _may_be_from_other_site(request.headers):
            return OTHER_SITE
        if "jsonp" in request.query:
            # Any web page can load a script from here, and JSONP passes the response to its
            # function.
            if self._may_use_jsonp(request):
                return None
            return NO_JSONP
        if is_cross_site(request.method, request.headers) and not self._is_trusted(request):
            return OTHER_SITE
        return None

    def _may_use_jsonp(self, request: web.Request) -> bool:
        # Browsers send no Origin with scripts. A page can omit the Referer, but not forge it.
        page: str = request.headers.get("Origin") or request.headers.get("Referer") or ""
        return request.method == "GET" and origin_of(page) in self._jsonp_origins


def _changes_with_any_method(request: web.Request) -> bool:
    """Return whether even a link or an image with this URL has an effect, as it has in Mesos."""
    return "/logging/toggle" in request.path and "level" in request.query


def _may_be_from_other_site(headers: Mapping[str, str]) -> bool:
    site = headers.get("Sec-Fetch-Site")
    if site is None:
        # Over plain HTTP, browsers send that header only to loopback addresses.
        return headers.get("User-Agent", "").startswith("Mozilla/")
    return site in _ELSEWHERE


def is_cross_site(method: str, headers: Mapping[str, str]) -> bool:
    """Return whether `Origin` or `Sec-Fetch-Site` mark the request as cross-site."""
    origin = headers.get("Origin")
    if origin is not None and origin.partition("://")[2] != headers.get("Host", ""):
        return True
    if headers.get("Sec-Fetch-Site") not in _ELSEWHERE:
        return False
    # Links from other pages are allowed.
    return not (method == "GET" and headers.get("Sec-Fetch-Mode") == "navigate")


def allow_cross_origin(app: web.Application, is_trusted: Callable[[web.Request], bool]) -> None:
    """Let the pages of trusted origins read responses. Source: Fetch, "CORS protocol"."""

    @web.middleware
    async def answer_preflight(request: web.Request, handler: Handler) -> web.StreamResponse:
        if request.method == "OPTIONS" and is_trusted(request):
            return web.Response(status=204, headers=_PREFLIGHT_HEADERS)
        return await handler(request)

    async def add_headers(request: web.Request, response: web.StreamResponse) -> None:
        if is_trusted(request):
            response.headers["Access-Control-Allow-Origin"] = request.headers["Origin"]
            response.headers["Access-Control-Allow-Credentials"] = "true"
            response.headers["Vary"] = "Origin"

    # A browser sends no credentials with a preflight request, so this precedes all guards.
    app.middlewares.insert(0, answer_preflight)
    app.on_response_prepare.append(add_headers)
