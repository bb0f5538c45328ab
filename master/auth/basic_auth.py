"""HTTP Basic authentication as in Mesos, with credentials from a file."""

import base64
import binascii
import hashlib
import hmac
import math
import os
import re
import secrets
import stat
import time
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Final, Self

import structlog
from aiohttp import web
from aiohttp.typedefs import Handler
from prometheus_client import CollectorRegistry, Counter

from trimast.auth.access_log import FailedAttempts
from trimast.auth.principal import Principal, acting_for, current_principal
from trimast.master.registry.auth_state import PasswordHashes
from trimast.model.access import Grant, Level
from trimast.model.addresses import is_loopback
from trimast.model.identity import IdentityKind
from trimast.net.http_peer import PASSWORD_VARIABLE
from trimast.net.http_server import json_error

log = structlog.get_logger()

_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO
_BYTES_MAX: Final = 1024 * 1024
_WORD: Final = re.compile(r"[^ \t\r]+")


class CredentialsRefused(Exception):
    """The credentials file is unusable. The message names the file and the remedy."""


class Credentials:
    """Principals with salted hashes of their secrets. The secrets themselves are not kept.

    Attributes:
        granted: The users whose permissions are in the registry. All others are operators.
    """

    def __init__(self, secret_of: Mapping[str, str], granted: Iterable[str] = ()) -> None:
        self.granted: Final = frozenset(granted)
        self._salt = secrets.token_bytes(32)
        self._hashes = {name: self._hash(secret) for name, secret in secret_of.items()}
        self._unknown = self._hash(secrets.token_hex())

    def __len__(self) -> int:
        return len(self._hashes)

    @classmethod
    def read(cls, path: Path) -> Self:
        """Read a file with one `principal secret` pair per line, which `granted` may follow.

        Raises:
            CredentialsRefused: The file is unreadable, malformed or accessible to other users.
        """
        return cls(*_parse_secrets(path, _read_private_file(path)))

    def is_valid(self, principal: str, secret: str) -> bool:
        """Return whether the secret is correct.

        The check takes the same time for an unknown principal as for a wrong secret.
        """
        known = self._hashes.get(principal, self._unknown)
        return hmac.compare_digest(known, self._hash(secret)) and principal in self._hashes

    def _hash(self, secret: str) -> bytes:
        return _hash_password(secret, self._salt)

    @property
    def hashes(self) -> PasswordHashes:
        """The hashes by which a lockout revokes these passwords."""
        return PasswordHashes(self._salt, tuple(self._hashes.values()))


def _hash_password(secret: str, salt: bytes) -> bytes:
    return hashlib.blake2b(secret.encode("utf-8", "surrogateescape"), key=salt).digest()


def has_revoked_password(request: web.Request, revoked: Iterable[PasswordHashes]) -> bool:
    """Return whether the request has one of these passwords, under any name."""
    given = _parse_credentials(request.headers.get("Authorization"))
    if given is None:
        return False
    _, password = given
    return any(_hash_password(password, file.salt) in file.hashes for file in revoked)


def _read_private_file(path: Path) -> str:
    try:
        file = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
    except OSError as error:
        raise CredentialsRefused(f"{path} cannot be read: {error.strerror}") from error
    try:
        # Check the open file instead of the path, which could be swapped in the meantime.
        mode = os.fstat(file).st_mode
        if not stat.S_ISREG(mode):
            raise CredentialsRefused(f"{path} is not a regular file")
        if mode & _OTHERS:
            raise CredentialsRefused(f"{path} is readable by other users: chmod 600 {path}")
        return os.read(file, _BYTES_MAX).decode("utf-8")
    except UnicodeDecodeError:
        raise CredentialsRefused(f"{path} is not UTF-8 text") from None
    finally:
        os.close(file)


def _parse_secrets(path: Path, text: str) -> tuple[dict[str, str], set[str]]:
    """Return the secret of each principal, and the principals that are marked as `granted`."""
    found: dict[str, str] = {}
    granted: set[str] = set()
    # Secrets may contain any other character, including Unicode line breaks and spaces.
    for number, line in enumerate(text.split("\n"), 1):
        words = _WORD.findall(line)
        if not words:
            continue
        if words[2:] == ["granted"]:
            granted.add(words[0])
            words.pop()
        if len(words) != 2 or ":" in words[0]:
            # Do not quote the line: it may contain a secret.
            raise CredentialsRefused(
                f"{path}, line {number}: expected `principal secret` without a colon in `principal`"
                "; to choose a level, append `granted` and use `trimast grant`"
            )
        if words[0] in found:
            raise CredentialsRefused(f"{path}, line {number}: {words[0]} is listed twice")
        found[words[0]] = words[1]
    if not found:
        raise CredentialsRefused(f"{path} has no credentials, so no client could connect")
    return found, granted


OPEN_PATHS: Final = frozenset({"/health", "/ready", "/ready/quorum", "/redirect", "/version"})
"""Endpoints that need no authentication.

They serve probes and leader discovery, and reveal nothing else.
"""

_OPERATOR: Final = Grant(Level.OPERATOR)


def authenticate(
    app: web.Application,
    host: str,
    credentials: Credentials | None,
    registry: CollectorRegistry,
) -> None:
    """Require credentials if any are configured, and warn about reachable unauthenticated ports.

    Args:
        host: The address on which this master listens.
    """
    if credentials is not None:
        app.middlewares.append(Authentication(credentials, registry).middleware)
        log.info("http_authentication_enabled", principals=len(credentials))
    if is_loopback(host):
        return
    ports = ("gRPC",) if credentials is not None else ("HTTP", "gRPC")
    log.warning(
        "not_authenticated",
        ports=" and ".join(ports),
        host=host,
        what="every client that reaches these ports controls the cluster and its agents",
        remedy="use a trusted network; for HTTP, set --credentials",
    )


class Authentication:
    """Middleware for HTTP Basic authentication.

    Args:
        now_s: A monotonic clock, used to rate-limit failed attempts.
    """

    def __init__(
        self,
        credentials: Credentials,
        registry: CollectorRegistry,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._credentials = credentials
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
        if path in OPEN_PATHS:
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

        The user is an operator. The caller looks up the permissions of `Credentials.granted`.

        Raises:
            web.HTTPTooManyRequests: Too many wrong passwords came from this address. The correct
                password is throttled as well, because the response would otherwise reveal it.
        """
        given = _parse_credentials(request.headers.get("Authorization"))
        if given is None:
            self._attempts.labels("missing").inc()
            return None
        name, password = given
        wait_s = self._failed_attempts.wait_s(request.remote)
        if wait_s:
            reason = (
                f"too many wrong passwords from this address; try again in {math.ceil(wait_s)} s"
            )
            raise web.HTTPTooManyRequests(reason=reason)
        if self._credentials.is_valid(name, password):
            self._attempts.labels("right").inc()
            return Principal(IdentityKind.USER, name, _OPERATOR, has_password=True)
        self._attempts.labels("wrong").inc()
        self._failed_attempts.record(request.remote)
        log.warning("authentication_failed", peer=request.remote, principal=name[:80])
        return None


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
    except (binascii.Error, ValueError):
        return None
    principal, colon, secret = text.partition(":")
    if not colon or not principal:
        return None
    return principal, secret
