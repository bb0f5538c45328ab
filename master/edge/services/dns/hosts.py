"""Finds the IP addresses of agents that registered with a host name."""

import asyncio
import socket
from collections.abc import Iterable
from functools import lru_cache
from ipaddress import ip_address
from typing import Final, NamedTuple

import structlog

from trimast.edge.clock import monotonic_ms
from trimast.model.addresses import address_in

log = structlog.get_logger()

HOSTS_MAX: Final = 20_000
CACHE_TTL_MS: Final = 60_000
WAIT_MAX_S: Final = 1.0
LOOKUPS_MAX: Final = 3
"""The maximum number of concurrent lookups.

Each takes a thread, which the master also needs for other work.
"""


class _CacheEntry(NamedTuple):
    addresses: tuple[bytes, ...]
    until_ms: int


class HostAddresses:
    """A cache of host addresses from the system resolver, which are refreshed every minute."""

    def __init__(self) -> None:
        self._cache: dict[str, _CacheEntry] = {}
        """Ordered by the time of resolution, oldest first."""
        self._resolving: dict[str, asyncio.Task[None]] = {}
        self._lookups = asyncio.Semaphore(LOOKUPS_MAX)

    def of(self, host: str) -> tuple[bytes, ...]:
        """Return the host's packed IPv4 and IPv6 addresses, or () if unknown. Call `find` first."""
        if address_in(host) is not None:
            return (_packed(host),)
        cached = self._cache.get(host)
        return () if cached is None else cached.addresses

    async def find(self, hosts: Iterable[str]) -> None:
        """Resolve the hosts, waiting at most a second for those that are not cached."""
        now_ms = monotonic_ms()
        new: list[asyncio.Task[None]] = []
        for host in {host for host in hosts if address_in(host) is None}:
            cached = self._cache.get(host)
            if host not in self._resolving and (cached is None or cached.until_ms <= now_ms):
                self._resolving[host] = asyncio.create_task(self._resolve(host))
            if cached is None:
                new.append(self._resolving[host])
        if new:
            await asyncio.wait(new, timeout=WAIT_MAX_S)

    async def _resolve(self, host: str) -> None:
        found = self.of(host)
        try:
            async with self._lookups:
                answers = await asyncio.get_running_loop().getaddrinfo(
                    host, None, type=socket.SOCK_STREAM
                )
            found = tuple(_packed(str(answer[4][0])) for answer in answers)
        except (OSError, UnicodeError) as error:
            # The previously resolved addresses are still the best guess.
            log.warning("agent_name_unresolved", host=host, error=str(error))
        finally:
            del self._resolving[host]
        self._cache.pop(host, None)
        self._cache[host] = _CacheEntry(found, monotonic_ms() + CACHE_TTL_MS)
        if len(self._cache) > HOSTS_MAX:
            del self._cache[next(iter(self._cache))]


@lru_cache(maxsize=HOSTS_MAX)
def _packed(address: str) -> bytes:
    return ip_address(address).packed
