"""Opens URLs of masters and agents with `urllib`."""

import ssl
from functools import partial
from http.client import HTTPResponse, HTTPSConnection
from typing import Any
from urllib.request import HTTPSHandler, OpenerDirector, ProxyHandler, Request, build_opener

from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.short_http import open_socket


def opener_for(peer: HttpPeer) -> OpenerDirector:
    """Return an opener that ignores proxies, which would connect to another 127.0.0.1."""
    context = peer.options.get("ssl")
    if context is None:
        return build_opener(ProxyHandler({}))
    return build_opener(ProxyHandler({}), _NamedHandler(context, peer.host_name))


class _NamedConnection(HTTPSConnection):
    """Expects the certificate to have `server_name`, whatever the address is."""

    def __init__(self, host: str, *, named: ssl.SSLContext, server_name: str, **more: Any) -> None:
        super().__init__(host, context=named, **more)
        self._address = host
        self._named = named
        self._server_name = server_name

    def connect(self) -> None:
        # Without a timeout, `urllib` passes a marker object.
        timeout_s = self.timeout if isinstance(self.timeout, int | float) else None
        self.sock = open_socket(self._address, self._named, self._server_name, timeout_s)


class _NamedHandler(HTTPSHandler):
    def __init__(self, context: ssl.SSLContext, server_name: str) -> None:
        super().__init__(context=context)
        self._connection = partial(_NamedConnection, named=context, server_name=server_name)

    def https_open(self, req: Request) -> HTTPResponse:
        return self.do_open(self._connection, req)
