"""Downloads over HTTP and HTTPS, with limits on size, time and destination addresses."""

import asyncio
import socket
from collections.abc import Callable, Container
from concurrent.futures import Executor
from functools import partial
from ipaddress import IPv4Address, IPv6Address, IPv6Network, ip_address, ip_network
from typing import Final
from urllib.request import getproxies

from aiohttp import (
    ClientConnectionError,
    ClientConnectorError,
    ClientError,
    ClientHttpProxyError,
    ClientPayloadError,
    ClientResponse,
    ClientResponseError,
    ClientSession,
    ClientSSLError,
    ClientTimeout,
)
from aiohttp.abc import AbstractResolver, ResolveResult
from aiohttp.resolver import ThreadedResolver
from yarl import URL

from trimast.agent.sandbox.fetcher.settings import FetchFailed, FetchRules, Unavailable
from trimast.agent.sandbox.fetcher.transfer import (
    CHUNK_BYTES,
    CheckedWriter,
    StopFlag,
    check_length,
    run_stoppable,
)
from trimast.model.command import redact_uri
from trimast.net.client.sessions import InvalidProxy, create_session, find_proxy, parse_proxy
from trimast.net.user_sockets import create_socket_as

REDIRECTS_MAX: Final = 10
_REDIRECTS: Final = {301, 302, 303, 307, 308}
_TRANSIENT_STATUSES: Final = {408, 429, 500, 502, 503, 504}
"""The statuses after which `curl --retry` tries again."""
_HEADERS: Final = {"Accept-Encoding": "identity", "User-Agent": "trimast-fetcher"}


class Downloader:
    def __init__(self, rules: FetchRules, pool: Executor) -> None:
        self._rules = rules
        self._pool = pool

    async def download(self, source: str, writer: CheckedWriter, uid: int) -> None:
        """Download a URL for a Unix user, following redirects. Raises FetchFailed, OSError."""
        url = None
        try:
            url = URL(source)
            async with self._create_session(uid) as session:
                for _ in range(REDIRECTS_MAX + 1):
                    redirect = await self._get(session, url, writer)
                    if redirect is None:
                        return
                    url = redirect
        except InvalidProxy as error:
            raise FetchFailed(f"the agent's {error}") from None
        except TimeoutError:
            host = url.host if url is not None else ""
            raise Unavailable(f"{host} sent nothing for {self._rules.stall_ms} ms") from None
        except (ClientError, ValueError) as error:
            if _is_transient(error):
                raise Unavailable(_describe_error(error)) from None
            raise FetchFailed(_describe_error(error)) from None
        raise FetchFailed(f"it was redirected more than {REDIRECTS_MAX} times")

    async def _get(self, session: ClientSession, url: URL, writer: CheckedWriter) -> URL | None:
        """Download a URL and return None, or return the target if the server redirects."""
        self._check(url)
        if find_proxy(url) is not None or url.raw_host in _list_proxy_hosts():
            await self._check_name(url.raw_host or "")
        async with session.get(url, allow_redirects=False) as response:
            if response.status in _REDIRECTS:
                return _redirect_target(url, response)
            if response.status != 200:
                message = f"{url.host} returned HTTP {response.status} {response.reason}"
                if response.status in _TRANSIENT_STATUSES:
                    raise Unavailable(message)
                raise FetchFailed(message)
            check_length(response.content_length or 0, self._rules.bytes_max)
            await self._receive(response, writer)
        return None

    async def _check_name(self, host: str) -> None:
        """Check a name that the resolver of the session does not check."""
        resolver = GuardedResolver(allow_loopback=self._rules.allow_loopback)
        try:
            await resolver.resolve(host)
        except AddressRefused as refused:
            raise FetchFailed(str(refused)) from None
        except socket.gaierror:
            pass  # In many networks, only the proxy can resolve outside names.
        finally:
            await resolver.close()

    def _check(self, url: URL) -> None:
        if url.scheme not in {"http", "https"} or not url.host:
            raise FetchFailed(
                f"it was redirected to {redact_uri(str(url))}, which is not http or https"
            )
        try:
            check_host(url.host, allow_loopback=self._rules.allow_loopback)
        except AddressRefused as refused:
            raise FetchFailed(str(refused)) from None

    async def _receive(self, response: ClientResponse, writer: CheckedWriter) -> None:
        stop = StopFlag()

        def write(data: bytes) -> Callable[[], None]:
            return lambda: writer.write(data)

        # Buffer data into larger chunks, because each write needs a switch to a thread.
        buffer = bytearray()
        async for data in response.content.iter_any():
            buffer += data
            check_length(writer.written + len(buffer), self._rules.bytes_max)
            if len(buffer) >= CHUNK_BYTES:
                await run_stoppable(self._pool, stop, write(bytes(buffer)))
                buffer.clear()
        await run_stoppable(self._pool, stop, write(bytes(buffer)))
        writer.check()

    def _create_session(self, uid: int) -> ClientSession:
        """Return a session for one download, so that its cookies reach no other download."""
        stall_s = self._rules.stall_ms / 1000
        resolver = GuardedResolver(
            allow_loopback=self._rules.allow_loopback, proxy_hosts=_list_proxy_hosts()
        )
        return create_session(
            outside=True,
            connector_options={
                "resolver": resolver,
                "use_dns_cache": False,
                "force_close": True,
                "socket_factory": partial(create_socket_as, uid),
            },
            timeout=ClientTimeout(total=None, sock_connect=stall_s, sock_read=stall_s),
            auto_decompress=False,
            headers=_HEADERS,
        )


def _list_proxy_hosts() -> set[str | None]:
    proxies = getproxies()
    return {parse_proxy(proxies[scheme]).raw_host for scheme in proxies.keys() & {"http", "https"}}


def _redirect_target(url: URL, response: ClientResponse) -> URL:
    location = response.headers.get("Location")
    if not location:
        raise FetchFailed(f"{url.host} redirects without a Location")
    redirect = url.join(URL(location))
    if url.scheme == "https" and redirect.scheme == "http":
        raise FetchFailed(f"{url.host} redirects from https to http")
    return redirect


def _is_transient(error: Exception) -> bool:
    """Return whether the same request may succeed later, without a change of the job or agent."""
    if isinstance(error, ClientHttpProxyError):
        return error.status in _TRANSIENT_STATUSES
    if isinstance(error, ClientSSLError):
        return False
    if not isinstance(error, ClientConnectorError):
        return isinstance(error, ClientConnectionError | ClientPayloadError)
    if isinstance(error.os_error, socket.gaierror):
        return error.os_error.errno == socket.EAI_AGAIN  # Otherwise, the name does not exist.
    return not isinstance(error.os_error, AddressRefused)


def _describe_error(error: BaseException) -> str:
    """Describe an error, preferring an `AddressRefused` among its causes."""
    seen: BaseException | None = error
    while seen is not None:
        if isinstance(seen, AddressRefused):
            return str(seen)
        seen = seen.__cause__
    if isinstance(error, asyncio.TimeoutError):
        return "timeout"
    # The text of these errors has a URL, which may include the password of the proxy.
    if isinstance(error, ClientHttpProxyError):
        return f"the proxy returned HTTP {error.status} {error.message}"
    if isinstance(error, ClientResponseError):
        return f"the response is invalid: {error.message}"
    return str(error) or type(error).__name__


# Tasks may not fetch from this machine or from metadata services, or they could use the agent to
# reach servers that trust its machine. Names are resolved here, and the connection uses the checked
# address, because a DNS server could return another address for a second query.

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

    def __init__(self, *, allow_loopback: bool, proxy_hosts: Container[str | None] = ()) -> None:
        self._proxy_hosts = proxy_hosts
        self._allow_loopback = allow_loopback
        self._resolver = ThreadedResolver()

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        """Resolve a host name. Raises AddressRefused, or OSError if the name does not exist."""
        found = await self._resolver.resolve(host, port, family)
        if host in self._proxy_hosts:  # The operator may run a proxy on this machine.
            return found
        for result in found:
            check_address(result["host"], allow_loopback=self._allow_loopback)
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
