"""A blocking HTTP client for short-lived commands, which cannot afford to import aiohttp.

`http.client` implements the protocol. This module adds the socket, and never reconnects by itself.
"""

import http.client
import io
import select
import socket
import ssl
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, suppress
from typing import Final, NamedTuple, Self, cast

from trimast.model.addresses import split_host_port

CHUNK_BYTES_MAX: Final = 256 * 1024
READ_BYTES: Final = 128 * 1024


class HttpResponse(NamedTuple):
    """An HTTP response. Header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes


def open_socket(
    address: str, context: ssl.SSLContext | None, server_name: str, timeout_s: float | None
) -> socket.socket:
    """Connect to the first reachable IP address of a host. See `ShortConnection` for the arguments.

    Raises OSError.
    """
    host, port = split_host_port(address)
    # Pass bytes, since Python imports `encodings.idna` for a string.
    name = host.encode("ascii" if host.isascii() else "idna")
    failure = OSError(f"{host} has no IP address")
    for family, *_, endpoint in socket.getaddrinfo(name, port, 0, socket.SOCK_STREAM):
        with ExitStack() as on_failure:
            try:
                connection = on_failure.enter_context(_create_socket(family, context, server_name))
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                connection.settimeout(timeout_s)
                connection.connect(endpoint)
            except OSError as error:
                failure = error
                continue
            if context is not None:  # The error of another address must not hide a bad certificate.
                cast(ssl.SSLSocket, connection).do_handshake()
            on_failure.pop_all()
            return connection
    raise failure


def _create_socket(family: int, context: ssl.SSLContext | None, server_name: str) -> socket.socket:
    """Return a socket that is not connected yet, since `wrap_socket` leaks one after a reset."""
    if context is None:
        return socket.socket(family)
    with socket.socket(family) as plain:
        return context.wrap_socket(
            plain, server_hostname=server_name, do_handshake_on_connect=False
        )


class _WholeLines(io.BufferedReader):
    """Makes a truncated head or trailer an error, which `http.client` takes for a complete one."""

    def readline(self, size: int | None = -1, /) -> bytes:
        line = super().readline(size)
        if not line.endswith(b"\n") and len(line) != size:
            raise ConnectionError("the connection closed before the end of the response")
        return line


class ShortConnection:
    """A blocking HTTP connection. The constructor raises OSError if it cannot connect.

    Args:
        address: The server's host:port.
        context: The TLS context; None for plain HTTP.
        server_name: The name in the server's certificate.
        timeout_s: The timeout for connecting.

    Attributes:
        authorization: The value of the header `Authorization`, or "" for none.
    """

    def __init__(
        self, address: str, context: ssl.SSLContext | None, server_name: str, timeout_s: float
    ) -> None:
        self._address = address
        self.authorization = ""
        self._has_responded = False
        self._socket = open_socket(address, context, server_name, timeout_s)
        self._method = ""
        self._response: http.client.HTTPResponse | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        if self._response is not None:
            self._response.close()
        self._socket.close()

    def is_closed(self) -> bool:
        """Return whether the server has closed this idle connection, or has said that it will."""
        will_close = self._response is not None and self._response.will_close
        return will_close or self.is_readable(0)

    def ask(self, method: str, path: str, body: bytes = b"", *, timeout_s: float) -> HttpResponse:
        """Send a request and return the response.

        Args:
            path: Must already be quoted.
            timeout_s: The timeout for each read.

        Raises:
            OSError: The connection was closed, so the outcome is unknown.
            ValueError: The request or the response is malformed.
        """
        self.send(method, path, body, timeout_s=timeout_s)
        return self.receive()

    def send(
        self,
        method: str,
        path: str,
        body: bytes = b"",
        *,
        timeout_s: float,
        headers: Mapping[str, str] | None = None,
    ) -> None:
        """Send a request, with any additional headers; see `ask`."""
        self.set_timeout(timeout_s)
        self._send_head(method, path, len(body), headers or {})
        self._socket.sendall(body)

    def post_chunks(
        self, path: str, chunks: Iterable[bytes], size: int, *, timeout_s: float
    ) -> None:
        """Send a body of `size` bytes, with a timeout for each chunk. An early response ends it."""
        self.set_timeout(timeout_s)
        self._send_head("POST", path, size, {})
        for chunk in chunks:
            # Before the first response, the session tickets of TLS make the socket readable too.
            if self._has_responded and self.is_readable(0):
                return
            self._socket.sendall(chunk)

    def set_timeout(self, timeout_s: float) -> None:
        """Set the timeout of each further read and write."""
        self._socket.settimeout(timeout_s)

    def _send_head(self, method: str, path: str, size: int, headers: Mapping[str, str]) -> None:
        self._method = method
        request = http.client.HTTPConnection("")
        request.sock = self._socket
        try:
            request.putrequest(method, path, skip_host=True, skip_accept_encoding=True)
        except http.client.InvalidURL as error:
            raise ValueError(f"the request is not valid HTTP: {error}") from error
        request.putheader("Host", self._address)
        request.putheader("Content-Length", str(size))
        for name, value in headers.items():
            if not value.isprintable():
                raise ValueError(f"the header {name} has a control character")
            request.putheader(name, value.strip())
        if self.authorization:
            request.putheader("Authorization", self.authorization)
        request.endheaders()

    def is_readable(self, timeout_s: float) -> bool:
        """Wait until a response begins or the server closes the connection."""
        poller = select.poll()
        poller.register(self._socket, select.POLLIN)
        return bool(poller.poll(1000 * timeout_s))

    def receive(self) -> HttpResponse:
        """Read the response to the last request; see `ask`."""
        status, headers = self.receive_head()
        return HttpResponse(status, headers, b"".join(self.receive_body()))

    def receive_head(self) -> tuple[int, Mapping[str, str]]:
        """Read the status and the headers of a response; see `ask`."""
        response = http.client.HTTPResponse(self._socket, method=self._method)
        response.fp = _WholeLines(response.fp.detach())
        self._response = response
        try:
            response.begin()
        except http.client.HTTPException as error:
            raise ValueError(f"the response is not valid HTTP: {error!r}") from error
        self._has_responded = True
        if response.status < 300 and response.length is None and not response.chunked:
            raise ValueError(
                "the response has no length, so it may be truncated; a proxy must use HTTP/1.1"
            )
        return response.status, {name.lower(): value for name, value in response.getheaders()}

    def receive_body(self) -> Iterator[bytes]:
        """Yield the body that follows the head, in chunks that are not empty; see `ask`."""
        # TLS delivers 16 KiB at a time. Callers pay for each chunk, so the parts are joined.
        parts: list[bytes] = []
        size = 0
        failure = None
        try:
            for part, is_chunk_end in self._receive_parts():
                parts.append(part)
                size += len(part)
                if is_chunk_end or size + READ_BYTES >= CHUNK_BYTES_MAX:
                    yield b"".join(parts)
                    parts.clear()
                    size = 0
        except ConnectionError as error:
            failure = error  # The caller first gets all that has arrived.
        if parts:
            yield b"".join(parts)
        if failure is not None:
            raise failure

    def _receive_parts(self) -> Iterator[tuple[bytes, bool]]:
        """Yield the parts of the body as they arrive, and whether each completes an HTTP chunk."""
        response = self._response
        assert response is not None
        with response, suppress(http.client.IncompleteRead):
            while part := response.read1(READ_BYTES):
                yield part, response.chunk_left == 0
            if not response.length:
                return
        raise ConnectionError("the connection closed in the middle of the response")
