"""Decides which addresses tasks may fetch from: not this machine, and no metadata services.

Without this, a task could use the agent to reach servers that trust the agent's machine. Names are
resolved here, and the connection uses the checked address: otherwise a DNS server could return
another one for the connection.
"""

import socket
from ipaddress import IPv4Address, IPv6Address, IPv6Network, ip_address, ip_network
from typing import Final

from aiohttp.abc import AbstractResolver, ResolveResult
from aiohttp.resolver import ThreadedResolver

_METADATA: Final = tuple(
    map(
        ip_network,
        (
            "100.100.100.200",  # Alibaba
            "168.63.129.16",  # Azure
            "192.0.0.192",  # Oracle
            "fd00:42::42",  # Scaleway
            "fd00:a9fe:a9fe::/48",  # Akamai, OpenStack
            "fd00:c1::a9fe:a9fe",  # Oracle
            "fd00:ec2::/32",  # AWS
            "fd20:ce::254",  # Google
        ),
    )
)
"""Metadata services that are not link-local. They return secrets of the machine."""
_ANY_PORT: Final = 9
_NAT64: Final = ip_network("64:ff9b::/96")


class AddressRefused(OSError):
    """Tasks may not fetch from an address. The message names the address and the reason."""


class GuardedResolver(AbstractResolver):
    """A resolver that refuses a host name if any of its addresses is forbidden."""

    def __init__(self, *, allow_loopback: bool) -> None:
        self._allow_loopback = allow_loopback
        self._resolver = ThreadedResolver()

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        """Resolve a host name. Raises AddressRefused, or OSError if the name does not exist."""
        found = await self._resolver.resolve(host, port, family)
        for each in found:
            check_address(each["host"], allow_loopback=self._allow_loopback)
        return found

    async def close(self) -> None:
        await self._resolver.close()


def check_host(host: str, *, allow_loopback: bool) -> None:
    """Raise AddressRefused if the host is a forbidden address. Names are checked when resolved.

    Unusual forms like 2130706433 or 127.1, which some C libraries accept as addresses, are refused.
    """
    if ":" in host or host.replace(".", "").isdigit():
        check_address(host, allow_loopback=allow_loopback)


def check_address(text: str, *, allow_loopback: bool) -> None:
    """Raise AddressRefused if tasks may not fetch from this address."""
    try:
        address = _unwrap(ip_address(text))
    except ValueError:
        raise AddressRefused(f"{text} is not a valid address") from None
    if not allow_loopback and (address.is_loopback or _is_local(address)):
        raise AddressRefused(
            f"{text} is the agent's own machine, which needs --fetcher-allow-loopback"
        )
    for matches, what in (
        (address.is_link_local, "a link-local address"),
        (any(address in network for network in _METADATA), "a metadata service"),
        (address.is_unspecified, "an unspecified address"),
        (address.is_multicast, "a multicast address"),
        (isinstance(address, IPv4Address) and address.packed[0] in {0, 255}, "a reserved address"),
    ):
        if matches:
            raise AddressRefused(f"{text} is {what}, and tasks may not fetch from there")


def _is_local(address: IPv4Address | IPv6Address) -> bool:
    """Return whether the address is local, in which case the kernel also uses it as the source.

    Connecting a UDP socket only looks up the route, and sends nothing.
    """
    family = socket.AF_INET if isinstance(address, IPv4Address) else socket.AF_INET6
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((str(address), _ANY_PORT))
        except OSError:
            return False  # There is no route.
        source: str = probe.getsockname()[0]
    return source.partition("%")[0] == str(address).partition("%")[0]


def _unwrap(address: IPv4Address | IPv6Address) -> IPv4Address | IPv6Address:
    """Return the IPv4 address that an IPv6 address embeds, or else the address itself."""
    if isinstance(address, IPv4Address):
        return address
    embedded = address.ipv4_mapped or address.sixtofour
    if embedded is not None:
        return embedded
    if isinstance(_NAT64, IPv6Network) and address in _NAT64:
        return IPv4Address(address.packed[12:])
    if int(address) >> 32 == 0 and int(address) > 1:
        return IPv4Address(address.packed[12:])
    return address
