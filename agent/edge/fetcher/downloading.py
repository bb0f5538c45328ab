"""Downloads over HTTP and HTTPS, with limits for size and time, from allowed addresses only."""

import asyncio
import ssl
from collections.abc import Callable
from concurrent.futures import Executor
from typing import Final

from aiohttp import ClientError, ClientResponse, ClientSession, ClientTimeout, TCPConnector
from yarl import URL

from agent.edge.fetcher.addresses import AddressRefused, GuardedResolver, check_host
from agent.edge.fetcher.copying import CHUNK_BYTES, CheckedWriter, check_length
from agent.edge.fetcher.rules import FetchFailed, FetchRules
from agent.edge.fetcher.stopping import StopFlag, run_stoppable
from trimast.model.uri import redact_uri

REDIRECTS_MAX: Final = 10
_REDIRECTS: Final = {301, 302, 303, 307, 308}
_HEADERS: Final = {"Accept-Encoding": "identity", "User-Agent": "trimast-fetcher"}


class Downloader:
    def __init__(self, rules: FetchRules, pool: Executor) -> None:
        self._rules = rules
        self._pool = pool
        self._session: ClientSession | None = None
        self._tls: ssl.SSLContext | None = None

    async def download(self, source: str, writer: CheckedWriter) -> None:
        """Download a URL, following redirects. Raises FetchFailed, OSError."""
        url = None
        try:
            url = URL(source)
            for _ in range(REDIRECTS_MAX + 1):
                redirect = await self._get(url, writer)
                if redirect is None:
                    return
                url = redirect
        except TimeoutError:
            host = url.host if url is not None else ""
            raise FetchFailed(f"{host} sent nothing for {self._rules.stall_ms} ms") from None
        except (ClientError, ValueError) as error:
            raise FetchFailed(_describe_error(error)) from None
        raise FetchFailed(f"it was redirected more than {REDIRECTS_MAX} times")

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    async def _get(self, url: URL, writer: CheckedWriter) -> URL | None:
        """Download a URL and return None, or return the target if the server redirects."""
        self._check(url)
        tls = await self._get_tls_context() if url.scheme == "https" else True
        async with self._get_session().get(url, allow_redirects=False, ssl=tls) as response:
            if response.status in _REDIRECTS:
                return _redirect_target(url, response)
            if response.status != 200:
                raise FetchFailed(f"{url.host} returned HTTP {response.status} {response.reason}")
            check_length(response.content_length or 0, self._rules.bytes_max)
            await self._receive(response, writer)
        return None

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

    async def _get_tls_context(self) -> ssl.SSLContext:
        """Return a TLS context with this machine's certificate authorities, which load in 0.1 s."""
        if self._tls is None:
            self._tls = await asyncio.to_thread(ssl.create_default_context)
        return self._tls

    def _get_session(self) -> ClientSession:
        if self._session is None:
            rules = self._rules
            stall_s = rules.stall_ms / 1000
            resolver = GuardedResolver(allow_loopback=rules.allow_loopback)
            self._session = ClientSession(
                connector=TCPConnector(
                    resolver=resolver, use_dns_cache=False, force_close=True, limit=0
                ),
                timeout=ClientTimeout(total=None, sock_connect=stall_s, sock_read=stall_s),
                auto_decompress=False,
                headers=_HEADERS,
                trust_env=False,
            )
        return self._session


def _redirect_target(url: URL, response: ClientResponse) -> URL:
    location = response.headers.get("Location")
    if not location:
        raise FetchFailed(f"{url.host} redirects without a Location")
    redirect = url.join(URL(location))
    if url.scheme == "https" and redirect.scheme == "http":
        raise FetchFailed(f"{url.host} redirects from https to http")
    return redirect


def _describe_error(error: BaseException) -> str:
    """Describe an error, preferring an `AddressRefused` among its causes."""
    seen: BaseException | None = error
    while seen is not None:
        if isinstance(seen, AddressRefused):
            return str(seen)
        seen = seen.__cause__
    if isinstance(error, asyncio.TimeoutError):
        return "timeout"
    return str(error) or type(error).__name__
