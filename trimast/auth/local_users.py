"""Decides which local users are served: root, the owner of this process, and allow_users."""

import asyncio
import os
from collections import Counter as Tally
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

import structlog
from prometheus_client import CollectorRegistry, Counter

from trimast.auth.allowed_users import allowed_uids, name_of
from trimast.auth.connection_owner import ConnectionOwners, SocketAddress, is_over_loopback
from trimast.auth.principal import ANYBODY, Principal, Unidentified, unrestricted
from trimast.process.clock import monotonic_ms

log = structlog.get_logger()

LOG_EVERY_MS: Final = 10_000


class UnknownOwner(Unidentified):
    """The kernel names no owner for a connection, usually because it is closed."""


class LocalUsers:
    """Checks the uid that the kernel reports for the client's socket; see `connection_owner`.

    Connections from other addresses than loopback are always accepted here.

    Args:
        allow_users: names or uids of further users.

    Raises:
        UnknownUser: One of the named users does not exist.
    """

    def __init__(
        self, allow_users: Iterable[str] = (), registry: CollectorRegistry | None = None
    ) -> None:
        self._served = allowed_uids(allow_users)
        self._owners = ConnectionOwners()
        self._unlogged: Tally[str] = Tally()
        self._logged_ms: dict[str, int] = {}
        self._refused = Counter(
            "trimast_users_refused",
            "Calls over loopback refused because another user made them.",
            ["port"],
            registry=registry,
        )
        # `rate()` misses the first increment of a new series.
        for port in ("grpc", "http", "raft"):
            self._refused.labels(port)

    def refusal_on(self, port: str, transport: asyncio.BaseTransport | None) -> str | None:
        """Return why the client is rejected, or None. Closed connections are rejected."""
        try:
            self.principal_on(port, transport)
        except Unidentified as reason:
            return str(reason)
        return None

    def principal(self, port: str, client: SocketAddress, server: SocketAddress) -> Principal:
        """Return the client's Unix user. Refusals are counted and logged.

        Args:
            port: The label for logs and metrics: "grpc", "http" or "raft".
            client, server: The two ends of the connection.

        Raises:
            Unidentified: This user is not allowed.
        """
        if not is_over_loopback(client):
            return ANYBODY
        uid = self._owners.uid(client, server)
        if uid is None:
            # The client has usually timed out and disconnected, so this is not logged as a refusal.
            raise UnknownOwner("the connection is closed, or its owner is unknown")
        if uid in self._served:
            return _principal_of(uid)
        self._count_refusal(port, uid)
        owner = name_of(os.geteuid())
        raise Unidentified(
            f"this cluster belongs to {owner}; ask for --allow-users, or run as {owner}"
        )

    def principal_on(self, port: str, transport: asyncio.BaseTransport | None) -> Principal:
        """Return the `principal` of an asyncio transport. Raise Unidentified if it is closed."""
        client = None if transport is None else transport.get_extra_info("peername")
        if transport is None or client is None:
            raise UnknownOwner("the connection is closed")
        return self.principal(port, client[:2], transport.get_extra_info("sockname")[:2])

    def _count_refusal(self, port: str, uid: int) -> None:
        """Log the first refusal at once, and later ones together every 10 s."""
        self._refused.labels(port).inc()
        self._unlogged[port] += 1
        now_ms = monotonic_ms()
        if now_ms - self._logged_ms.get(port, -LOG_EVERY_MS) < LOG_EVERY_MS:
            return
        self._logged_ms[port] = now_ms
        log.warning(
            "user_refused",
            port=port,
            last_user=name_of(uid),
            refused=self._unlogged.pop(port),
            remedy="--allow-users, if this user may command the cluster",
        )


@lru_cache(maxsize=1024)
def _principal_of(uid: int) -> Principal:
    return unrestricted(name_of(uid))
