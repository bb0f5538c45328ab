"""Writes the access log, and rate-limits failed attempts.

Each process has its own file, since these events do not change the registry. Only authenticated
clients are logged; anonymous ones could otherwise push out the entries of others.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from ipaddress import IPv6Address, ip_address
from pathlib import Path
from typing import Final

from aiohttp import web
from aiohttp.typedefs import Handler

from trimast.auth.hash_chain import BYTES_MAX, ChainedFile
from trimast.auth.principal import current_principal
from trimast.model.units import format_iso_timestamp
from trimast.process.clock import wall_ms

NAME: Final = "access.jsonl"
TEXT_MAX: Final = 500
REPEAT_INTERVAL_S: Final = 600.0
"""Repeated reads of the same output are logged once per interval, since `--follow` polls."""
RECENT_MAX: Final = 10_000


class AccessLog:
    """The access log of one process.

    Args:
        directory: The directory, which need not exist before the first entry.
        now_ms: A wall clock, for display.
        now_s: A monotonic clock.
    """

    def __init__(
        self,
        directory: Path,
        bytes_max: int = BYTES_MAX,
        *,
        now_ms: Callable[[], int] = wall_ms,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self.file: Final = ChainedFile(directory / NAME, bytes_max)
        self._now_ms = now_ms
        self._now_s = now_s
        self._refused = FailedAttempts(now_s)
        self._omitted: Counter[str] = Counter()
        self._read_at_s: dict[tuple[str, str, str], float] = {}

    def begin_call(self, peer: str) -> None:
        """Attribute the actions of the current asyncio task to a client at this address."""
        _current.set((self, peer))

    def mount(self, app: web.Application) -> None:
        """Log HTTP requests. Call this before adding the authentication middleware."""

        @web.middleware
        async def middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
            with self._with_peer(request.remote or ""):
                return await handler(request)

        app.middlewares.append(middleware)

    @contextmanager
    def _with_peer(self, peer: str) -> Iterator[None]:
        token = _current.set((self, peer))
        try:
            yield
        finally:
            _current.reset(token)

    def refused(self, by: str, peer: str, action: str, reason: str) -> None:
        """Log a denied request. After 20, log one per second and user, and count the rest."""
        if self._refused.wait_s(by):
            self._omitted[by] += 1
            return
        self._refused.record(by)
        omitted = self._omitted.pop(by, 0)
        more = {"omitted": omitted} if omitted else {}
        self._write(by, peer, action, {"refused": reason[:TEXT_MAX], **more})

    def read(self, by: str, peer: str, what: str) -> None:
        key = (by, peer, what)
        now_s = self._now_s()
        read_at_s = self._read_at_s.pop(key, None)
        if read_at_s is None or now_s - read_at_s >= REPEAT_INTERVAL_S:
            read_at_s = now_s
            self._write(by, peer, f"read {what}", {})
        self._read_at_s[key] = read_at_s
        while len(self._read_at_s) > RECENT_MAX:
            del self._read_at_s[next(iter(self._read_at_s))]

    def ran(self, by: str, peer: str, action: str) -> None:
        self._write(by, peer, action, {})

    def _write(self, by: str, peer: str, action: str, more: dict[str, str | int]) -> None:
        at = format_iso_timestamp(self._now_ms())
        record = {"at": at, "by": by, "from": peer, "action": action[:TEXT_MAX]}
        self.file.append({**record, **more})


_current: ContextVar[tuple[AccessLog, str] | None] = ContextVar("access_log", default=None)


def current_peer() -> str:
    """Return the IP address of the current client, or "" if it is unknown."""
    current = _current.get()
    if current is None:
        return ""
    _, peer = current
    return peer


def set_forwarded_peer(peer: str) -> None:
    """Set the original client address of a request that a master has forwarded."""
    if (current := _current.get()) is not None and peer:
        _current.set((current[0], peer))


def record_refused(action: str, reason: str) -> None:
    """Log that the current client was denied this action."""
    if (current := _current.get()) is not None:
        current[0].refused(current_principal().by, current[1], action, reason)


def record_read(what: str, owner: str | None = None) -> None:
    """Log that the current client reads the output of a task, unless it is the task's `owner`."""
    by = current_principal().by
    if (current := _current.get()) is not None and owner != by:
        current[0].read(by, current[1], what)


def record_run(action: str) -> None:
    """Log that the current client runs a command in a task, or attaches to one."""
    if (current := _current.get()) is not None:
        current[0].ran(current_principal().by, current[1], action)


BURST_MAX: Final = 20
"""The burst of failures that is allowed. After it, one is allowed every `EVERY_S`."""
EVERY_S: Final = 1.0
ADDRESSES_MAX: Final = 10_000
"""Beyond this number, the address with the oldest failure is evicted."""
_NETWORK_BITS: Final = 64
"""IPv6 addresses are grouped by this prefix length, since a host controls its whole network."""


class FailedAttempts:
    """A rate limiter for failures. `now_s` is a monotonic clock."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._free_at_s: dict[str, float] = {}

    def wait_s(self, address: str | None) -> float:
        """Return the seconds until this address may try again, or 0 if it may now.

        Args:
            address: An address or a user name; None if the client has disconnected.
        """
        free_at_s = self._free_at_s.get(_network(address), 0.0)
        return max(0.0, free_at_s - self._now_s() - (BURST_MAX - 1) * EVERY_S)

    def record(self, address: str | None) -> None:
        """Record a failed attempt."""
        network = _network(address)
        now_s = self._now_s()
        free_at_s = max(now_s, self._free_at_s.pop(network, 0.0)) + EVERY_S
        self._free_at_s[network] = free_at_s  # Keep the entries ordered by last failure.
        while len(self._free_at_s) > ADDRESSES_MAX:
            del self._free_at_s[next(iter(self._free_at_s))]


def _network(address: str | None) -> str:
    address = address or ""
    try:
        parsed = ip_address(address.partition("%")[0])
    except ValueError:
        return address
    if isinstance(parsed, IPv6Address) and parsed.ipv4_mapped is None:
        return str(int(parsed) >> (128 - _NETWORK_BITS))
    return str(parsed)
