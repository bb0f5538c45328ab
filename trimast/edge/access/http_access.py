"""Identifies HTTP clients by certificate or password, and checks the permission for each route."""

import re
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

from aiohttp import web

from trimast.edge.access.access_log import asked_from, current_peer, note_read, note_refused
from trimast.edge.access.principal import Principal, Unidentified, acting_for
from trimast.edge.http_server import json_error
from trimast.model.access import Verb
from trimast.model.identity import IdentityKind

if TYPE_CHECKING:  # It needs `cryptography`, and only those with certificates use it.
    from trimast.edge.access.identifying import Identifier

_PREFIXES: Final = re.compile(r"^/(master|slave\(1\))(?=/|$)")
_ENDINGS: Final = re.compile(r"(\.json)?/?$")
_PLACEHOLDERS: Final = re.compile(r"\{[^}]*\}")
_UNKNOWN: Final = "this port needs a certificate: see `trimast login` and `trimast web`"

ON_BEHALF_OF: Final = "Trimast-On-Behalf-Of"
"""The client whose request another master forwards."""
ASKED_FROM: Final = "Trimast-Asked-From"
"""The IP address of that client."""

_Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class Routes:
    """The permission that each route needs. Others are refused, and `check` does not let them pass.

    Args:
        rules: pattern of the whole path, methods like "GET POST" ("" for all), and the permission;
            None for everybody, also without a certificate. The first that matches counts. Paths
            have no prefix of Mesos, no `.json` and no slash at the end.
    """

    def __init__(self, rules: Iterable[tuple[str, str, Verb | None]]) -> None:
        self._rules = [
            (re.compile(pattern, re.ASCII), frozenset(methods.split()), verb)
            for pattern, methods, verb in rules
        ]

    def verb(self, method: str, path: str) -> Verb | None:
        """Raises KeyError: no rule matches."""
        plain = _ENDINGS.sub("", _PREFIXES.sub("", path)) or "/"
        for pattern, methods, verb in self._rules:
            if (not methods or method in methods) and pattern.fullmatch(plain):
                return verb
        raise KeyError(f"{method} {plain}")

    async def check(self, app: web.Application) -> None:
        """Check that every route has a permission. Call this before the server starts."""
        for route in app.router.routes():
            assert route.resource is not None
            path = _PLACEHOLDERS.sub("x", route.resource.canonical)
            self.verb("GET" if route.method == "*" else route.method, path)


class HttpAccess:
    """
    Args:
        with_password: the client with the password of the request; None if that has no valid one.
        owner_of: the client that has started the work that the request is about; None if it is
            about something else, or the handler checks that.
        is_missing: whether the request is about a task that has no files here, or not yet. Then a
            client that may do this with its own tasks is told so, and no refusal is noted.
    """

    def __init__(
        self,
        identifier: "Identifier",
        routes: Routes,
        *,
        with_password: Callable[[web.Request], Principal | None] = lambda _request: None,
        owner_of: Callable[[web.Request], str | None] = lambda _request: None,
        is_missing: Callable[[web.Request], bool] = lambda _request: False,
    ) -> None:
        self._identifier = identifier
        self._routes = routes
        self._with_password = with_password
        self._owner_of = owner_of
        self._is_missing = is_missing
        self._connections: WeakKeyDictionary[web.RequestHandler, tuple[bytes, Principal]] = (
            WeakKeyDictionary()
        )

    @web.middleware
    async def middleware(self, request: web.Request, handler: _Handler) -> web.StreamResponse:
        try:
            verb = self._routes.verb(request.method, request.path)
        except KeyError:
            return json_error(403, "no permission allows this path")
        if verb is None:
            return await handler(request)
        try:
            principal = self._principal(request)
        except Unidentified as why:
            return _unidentified(str(why))
        owner = self._owner_of(request)
        error = (
            principal.validate_any_permission(verb)
            if owner is None
            else principal.validate_permission(verb, owner)
        )
        with acting_for(principal):
            if error is not None:
                if principal.validate_any_permission(verb) is None and self._is_missing(request):
                    return json_error(404, "this agent has no files of such a task")
                note_refused(f"{request.method} {_subject_of(request)}", error)
                return json_error(403, error)
            if verb is Verb.LOGS and owner is not None:
                note_read(_subject_of(request), owner)
            return await handler(request)

    def _principal(self, request: web.Request) -> Principal:
        """Raises Unidentified."""
        connection = request.get_extra_info("ssl_object")
        certificate = None if connection is None else connection.getpeercert(binary_form=True)
        if certificate is not None:
            principal = self._identifier.principal(certificate)
            self._connections[request.protocol] = certificate, principal
            client = request.headers.get(ON_BEHALF_OF)
            if client is not None and principal.kind is IdentityKind.MASTER:
                asked_from(request.headers.get(ASKED_FROM, ""))
                return self._with_password(request) or self._identifier.client(client)
            return principal
        with_password = self._with_password(request)
        if with_password is not None:
            return with_password
        raise Unidentified(_UNKNOWN)

    def end_outdated_connections(self) -> None:
        """Called when identities or permissions have changed: streams may be open for days."""
        for connection, shown in list(self._connections.items()):
            is_outdated = self._identifier.validate_connection(*shown) is not None
            if is_outdated and connection.transport is not None:
                connection.transport.abort()


def on_behalf_of(client: str) -> dict[str, str]:
    """Headers with which a master forwards the current request.

    Args:
        client: "" if it has no certificate.
    """
    return {ON_BEHALF_OF: client, ASKED_FROM: current_peer()}


def _subject_of(request: web.Request) -> str:
    """For the access log. Only `path` of the query says what is read."""
    path = request.query.get("path", "")
    return f"{request.path}{' ' * bool(path)}{path}"


def _unidentified(why: str) -> web.Response:
    answer = json_error(401, why)
    answer.headers["WWW-Authenticate"] = 'Basic realm="mesos-master-readwrite"'
    return answer
