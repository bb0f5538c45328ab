"""Rate-limits failed attempts by address or user."""

from collections.abc import Callable
from ipaddress import IPv6Address, ip_address
from typing import Final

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

    def note(self, address: str | None) -> None:
        """Record a failed attempt."""
        network, now_s = _network(address), self._now_s()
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
