"""A minimal HTTP client for short-lived commands.

`http.client` and `urllib` take longer to import than such a command may run. h11 implements the
protocol, and this module adds the socket.
"""

import select
import socket
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final, NamedTuple, Self, cast

import h11

from trimast.model.addresses import split_host_port

if TYPE_CHECKING:  # Most commands need no certificates.
    import ssl

CHUNK_BYTES_MAX: Final = 256 * 1024
HEAD_BYTES_MAX: Final = 256 * 1024
READ_BYTES: Final = 128 * 1024
FIRST_WRITE_BYTES: Final = 65_536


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
                cast("ssl.SSLSocket", connection).do_handshake()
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
        self._exchange = h11.Connection(h11.CLIENT)
        self._body_bytes = 0  # Of the latest response; 0 if the size is not known.
        self._will_close = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._socket.close()

    def is_closed(self) -> bool:
        """Return whether the server has closed this idle connection, or has said that it will."""
        return self._will_close or self.is_readable(0)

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
        head = self._begin_request(method, path, len(body), headers or {})
        # A small request is one write, and a large body is not copied.
        self._socket.sendall(head + body[:FIRST_WRITE_BYTES])
        if len(body) > FIRST_WRITE_BYTES:
            self._socket.sendall(memoryview(body)[FIRST_WRITE_BYTES:])

    def post_chunks(
        self, path: str, chunks: Iterable[bytes], size: int, *, timeout_s: float
    ) -> None:
        """Send a body of `size` bytes, with a timeout for each chunk. An early response ends it."""
        self.set_timeout(timeout_s)
        self._socket.sendall(self._begin_request("POST", path, size, {}))
        for chunk in chunks:
            # Before the first response, the session tickets of TLS make the socket readable too.
            if self._has_responded and self.is_readable(0):
                return
            self._socket.sendall(chunk)

    def set_timeout(self, timeout_s: float) -> None:
        """Set the timeout of each further read and write."""
        self._socket.settimeout(timeout_s)

    def _begin_request(
        self, method: str, path: str, size: int, headers: Mapping[str, str]
    ) -> bytes:
        """Prepare for the response to a request, and return the head of that request."""
        fields = [("Host", self._address), ("Content-Length", str(size))]
        for name, value in headers.items():
            if not value.isprintable():
                raise ValueError(f"the header {name} has a control character")
            fields.append((name, value.strip()))
        if self.authorization:
            fields.append(("Authorization", self.authorization))
        # A body of a known size needs no framing, so it bypasses h11. Since h11 then never sees the
        # end of a request, each request has its own state machine.
        self._exchange = h11.Connection(h11.CLIENT, max_incomplete_event_size=HEAD_BYTES_MAX)
        try:
            return self._exchange.send(h11.Request(method=method, target=path, headers=fields))
        except h11.LocalProtocolError as error:
            raise ValueError(f"the request is not valid HTTP: {error}") from error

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
        head = self._next_event()
        while isinstance(head, h11.InformationalResponse):
            head = self._next_event()
        assert isinstance(head, h11.Response)
        self._has_responded = True
        headers = {name.decode(): value.decode("latin-1") for name, value in head.headers}
        has_result = head.status_code < 300 and head.status_code != 204
        if has_result and headers.keys().isdisjoint({"content-length", "transfer-encoding"}):
            raise ValueError(
                "the response has no length, so it may be truncated; a proxy must use HTTP/1.1"
            )
        self._body_bytes = 0
        if "transfer-encoding" not in headers:
            self._body_bytes = int(headers.get("content-length", 0))
        options = [value.lower() for name, value in head.headers if name == b"connection"]
        self._will_close = head.http_version < b"1.1" or b"close" in b",".join(options)
        return head.status_code, headers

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
        left_bytes = 0
        while isinstance(event := self._next_event(), h11.Data):
            yield event.data, event.chunk_end
            if self._body_bytes > len(event.data):
                left_bytes = self._body_bytes - len(event.data)
                break
        # h11 has validated the size and emptied its buffer. It would only copy the rest twice.
        while left_bytes:
            part = self._socket.recv(min(left_bytes, READ_BYTES))
            if not part:
                raise ConnectionError("the connection closed in the middle of the response")
            left_bytes -= len(part)
            yield part, False

    def _next_event(self) -> object:
        """Read until h11 has parsed the next part of the response; see `ask`."""
        is_head = self._exchange.their_state is h11.SEND_RESPONSE
        is_closed = False
        try:
            while (event := self._exchange.next_event()) is h11.NEED_DATA:
                data = self._socket.recv(READ_BYTES)
                is_closed = not data
                self._exchange.receive_data(data)
        except h11.RemoteProtocolError as error:
            if not is_closed:
                raise ValueError(f"the response is not valid HTTP: {error}") from error
            position = "before" if is_head else "in the middle of"
            raise ConnectionError(f"the connection closed {position} the response") from error
        return event
