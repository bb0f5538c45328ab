"""HTTP Basic authentication as in Mesos, with the passwords in the policy of the cluster."""

import base64
import binascii
import math
import time
from collections.abc import Callable, Iterable
from typing import Final

import structlog
from aiohttp import web
from aiohttp.typedefs import Handler
from prometheus_client import CollectorRegistry, Counter

from trimast.auth.access_log import FailedAttempts
from trimast.auth.principal import Principal, acting_for, current_principal
from trimast.master.registry.access.auth_state import PasswordHashes
from trimast.model.access import Grant, Level
from trimast.model.addresses import is_loopback
from trimast.model.identity import IdentityKind
from trimast.model.passwords import Passwords, hash_password
from trimast.model.policy import CREDENTIALS
from trimast.model.status import CONFIG_PATH
from trimast.net.client.http_peer import PASSWORD_VARIABLE
from trimast.net.server.http_server import json_error

log = structlog.get_logger()

OPEN_PATHS: Final = frozenset({"/health", "/ready", "/ready/quorum", "/redirect", "/version"})
"""Endpoints that need no authentication.

They serve probes and leader discovery, and reveal nothing else.
"""

_OPERATOR: Final = Grant(Level.OPERATOR)


def has_valid_password(request: web.Request, passwords: Passwords | None) -> bool:
    """Return whether the request has the password of one of these principals."""
    given = _parse_credentials(request.headers.get("Authorization"))
    return given is not None and passwords is not None and passwords.is_valid(*given)


def has_revoked_password(request: web.Request, revoked: Iterable[PasswordHashes]) -> bool:
    """Return whether the request has one of these passwords, under any name."""
    given = _parse_credentials(request.headers.get("Authorization"))
    if given is None:
        return False
    _, password = given
    return any(hash_password(password, file.salt) in file.hashes for file in revoked)


def warn_if_open(host: str, *, has_passwords: bool) -> None:
    """Warn about the ports that a master without a certificate offers to other machines."""
    if is_loopback(host):
        return
    log.warning(
        "not_authenticated",
        ports="gRPC" if has_passwords else "HTTP and gRPC",
        host=host,
        what="every client that reaches these ports controls the cluster and its agents",
        remedy="use a trusted network; for HTTP: trimast config set credentials FILE",
    )


class Authentication:
    """Middleware for HTTP Basic authentication.

    Args:
        find_passwords: Returns the current passwords, or None if the cluster has none.
        now_s: A monotonic clock, used to rate-limit failed attempts.
        rescue_passwords: Passwords that work only to set new ones. Without certificates, nothing
            else could replace passwords that were lost.
    """

    def __init__(
        self,
        find_passwords: Callable[[], Passwords | None],
        registry: CollectorRegistry,
        now_s: Callable[[], float] = time.monotonic,
        rescue_passwords: Passwords | None = None,
    ) -> None:
        self._find_passwords = find_passwords
        self._rescue_passwords = rescue_passwords
        self._failed_attempts = FailedAttempts(now_s)
        self._attempts = Counter(
            "trimast_master_authentications",
            "HTTP requests by the result of authentication.",
            ["result"],
            registry=registry,
        )
        for result in ("right", "wrong", "missing"):
            self._attempts.labels(result)

    @web.middleware
    async def middleware(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        path = _normalize_path(request.path)
        if path in OPEN_PATHS or self._find_passwords() is None:
            return await handler(request)
        principal = self.principal(request)
        if principal is not None:
            with acting_for(principal):
                return await handler(request)
        realm = f"mesos-master-{_realm(request.method, path)}"
        headers = {"WWW-Authenticate": f'Basic realm="{realm}"'}
        if not path.startswith("/v1/"):  # Mesos sends no body.
            return web.Response(status=401, headers=headers)
        response = json_error(401, f"a password is required; set {PASSWORD_VARIABLE}=NAME:SECRET")
        response.headers.update(headers)
        return response

    def principal(self, request: web.Request) -> Principal | None:
        """Return the user whom the request's password authenticates, or None.

        The user is an operator. The caller looks up the permissions of `Passwords.granted`.

        Raises:
            web.HTTPTooManyRequests: Too many wrong passwords came from this address. The correct
                password is throttled as well, because the response would otherwise reveal it.
        """
        given = _parse_credentials(request.headers.get("Authorization"))
        if given is None:
            self._attempts.labels("missing").inc()
            return None
        name, _ = given
        wait_s = self._failed_attempts.wait_s(request.remote)
        if wait_s:
            reason = (
                f"too many wrong passwords from this address; try again in {math.ceil(wait_s)} s"
            )
            raise web.HTTPTooManyRequests(reason=reason)
        if has_valid_password(request, self._find_passwords()) or self._is_rescue(request):
            self._attempts.labels("right").inc()
            return Principal(IdentityKind.USER, name, _OPERATOR, has_password=True)
        self._attempts.labels("wrong").inc()
        self._failed_attempts.record(request.remote)
        log.warning("authentication_failed", peer=request.remote, principal=name[:80])
        return None

    def _is_rescue(self, request: web.Request) -> bool:
        is_for_policy = request.path == f"{CONFIG_PATH}/{CREDENTIALS}"
        return is_for_policy and has_valid_password(request, self._rescue_passwords)


def request_principal() -> str | None:
    """Return the name of the authenticated user, or None.

    The local user of a loopback connection is ignored, because Mesos clients do not know that they
    are identified this way.
    """
    principal = current_principal()
    if principal.kind is None:
        return None
    return principal.name


def _normalize_path(path: str) -> str:
    path = path.removeprefix("/master").rstrip("/")
    return path or "/"


def _realm(method: str, path: str) -> str:
    if path.startswith("/api/v1/scheduler"):
        return "scheduler"
    if method in {"GET", "HEAD"}:
        return "readonly"
    return "readwrite"


def _parse_credentials(header: str | None) -> tuple[str, str] | None:
    """Return the principal and the secret in an Authorization header, or None."""
    scheme, _, encoded = (header or "").partition(" ")
    if scheme.lower() != "basic":
        return None
    try:
        text = base64.b64decode(encoded.strip(), validate=True).decode("utf-8")
    except binascii.Error, ValueError:
        return None
    principal, colon, secret = text.partition(":")
    if not colon or not principal:
        return None
    return principal, secret
