"""The one factory of aiohttp sessions, so that all of them trust the machine's authorities.

A request to a master or an agent passes the cluster's own TLS context instead. No session reads
`~/.netrc`, since a server would lend those passwords to its users.
"""

import os
import ssl
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from typing import Any
from urllib.request import getproxies, proxy_bypass

from aiohttp import (
    ClientConnectionError,
    ClientHandlerType,
    ClientRequest,
    ClientResponse,
    ClientSession,
    TCPConnector,
)
from yarl import URL


class InvalidProxy(ClientConnectionError):
    """A variable does not name a proxy. The message omits its value, which may have a password."""


def create_session(
    *, outside: bool = False, connector_options: Mapping[str, Any] | None = None, **options: Any
) -> ClientSession:
    """Return a session that does not limit its connections, since each stream holds one.

    Args:
        outside: Whether its servers are outside the cluster. It then uses the machine's proxy,
            and accepts the certificates that curl accepts.
        connector_options: Arguments of `TCPConnector`.
        options: Arguments of `ClientSession`.
    """
    tls: ssl.SSLContext | bool = True  # aiohttp has loaded the machine's authorities at its import.
    if outside:
        tls = load_authorities(os.environ.get("SSL_CERT_FILE"))
        options["middlewares"] = [*options.get("middlewares", ()), _use_proxy]
    connector = TCPConnector(limit=0, ssl=tls, **(connector_options or {}))
    return ClientSession(connector=connector, **options)


@cache
def load_authorities(file: str | None) -> ssl.SSLContext:
    """Return a context that trusts the machine's authorities, and those in a file.

    The first call blocks for some 20 ms.
    """
    context = ssl.create_default_context()
    if file and file != os.environ.get("SSL_CERT_FILE"):
        context.load_verify_locations(file)
    # The authorities of many organizations lack extensions that only Python demands.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def find_proxy(url: URL) -> URL | None:
    """Return the proxy that the machine's variables name for a URL. Raises InvalidProxy."""
    proxy = getproxies().get(url.scheme)
    if proxy is None or proxy_bypass(f"{url.raw_host}:{url.port}"):
        return None
    return parse_proxy(proxy)


def parse_proxy(address: str) -> URL:
    """Parse the value of `http_proxy` or `https_proxy`. Raises InvalidProxy."""
    if "://" not in address:
        address = f"http://{address}"
    with suppress(ValueError):
        proxy = URL(address)
        if proxy.host and proxy.scheme in {"http", "https"}:
            return proxy
    raise InvalidProxy("http_proxy and https_proxy must be like http://HOST:PORT")


async def _use_proxy(request: ClientRequest, send: ClientHandlerType) -> ClientResponse:
    request.proxy = find_proxy(request.url) or request.proxy
    return await send(request)
