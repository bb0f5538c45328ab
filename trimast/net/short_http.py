"""A minimal HTTP client for short-lived commands.

`http.client` and `urllib` take longer to import than such a command may run. This client only
supports what masters and agents send: responses that have a Content-Length or are chunked.
"""

import select
import socket
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self

from trimast.model.addresses import split_host_port

if TYPE_CHECKING:  # Most commands need no certificates.
    import ssl

CHUNK_BYTES_MAX: Final = 256 * 1024
LINE_BYTES_MAX: Final = 65_536
FIRST_WRITE_BYTES: Final = 65_536


class HttpResponse(NamedTuple):
    """An HTTP response. Header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes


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
        self, address: str, context: "ssl.SSLContext | None", server_name: str, timeout_s: float
    ) -> None:
        self._address = address
        self.authorization = ""
        self._has_responded = False
        host, port = split_host_port(address)
        encoding = "ascii" if host.isascii() else "idna"
        # Pass bytes, since Python imports `encodings.idna` for a string.
        name: Any = host.encode(encoding)
        self._socket = socket.create_connection((name, port), timeout_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if context is not None:
            self._socket = context.wrap_socket(self._socket, server_hostname=server_name)
        self._file = self._socket.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._file.close()
        self._socket.close()

    def is_closed(self) -> bool:
        """Return whether the server has closed this idle connection."""
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        return bool(poll.poll(0))

    def ask(self, method: str, path: str, body: bytes = b"", *, timeout_s: float) -> HttpResponse:
        """Send a request and return the response.

        Args:
            path: Must already be quoted.
            timeout_s: The timeout for each read.

        Raises:
            OSError: The connection was closed, so the outcome is unknown.
            ValueError: The response is not from a master or an agent.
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
        head = self._encode_head(method, path, len(body), headers or {})
        # A small request is one write, and a large body is not copied.
        self._socket.sendall(head + body[:FIRST_WRITE_BYTES])
        if len(body) > FIRST_WRITE_BYTES:
            self._socket.sendall(memoryview(body)[FIRST_WRITE_BYTES:])

    def post_chunks(
        self, path: str, chunks: Iterable[bytes], size: int, *, timeout_s: float
    ) -> None:
        """Send a body of `size` bytes, with a timeout for each chunk. An early response ends it."""
        self.set_timeout(timeout_s)
        self._socket.sendall(self._encode_head("POST", path, size, {}))
        for chunk in chunks:
            # Before the first response, the session tickets of TLS make the socket readable too.
            if self._has_responded and self.is_readable(0):
                return
            self._socket.sendall(chunk)

    def set_timeout(self, timeout_s: float) -> None:
        """Set the timeout of each further read and write."""
        self._socket.settimeout(timeout_s)

    def _encode_head(self, method: str, path: str, size: int, headers: Mapping[str, str]) -> bytes:
        head = f"{method} {path} HTTP/1.1\r\nHost: {self._address}\r\nContent-Length: {size}"
        for name, value in headers.items():
            if not value.isprintable():
                raise ValueError(f"the header {name} has a control character")
            head += f"\r\n{name}: {value}"
        if self.authorization:
            head += f"\r\nAuthorization: {self.authorization}"
        return f"{head}\r\n\r\n".encode("ascii")

    def is_readable(self, timeout_s: float) -> bool:
        """Wait until a response begins or the server closes the connection."""
        poller = select.poll()
        poller.register(self._socket, select.POLLIN)
        return bool(poller.poll(1000 * timeout_s))

    def receive(self) -> HttpResponse:
        """Read the response to the last request; see `ask`."""
        status, headers = self.receive_head()
        return HttpResponse(status, headers, b"".join(self.receive_body(headers)))

    def receive_head(self) -> tuple[int, Mapping[str, str]]:
        """Read the status and the headers of a response; see `ask`."""
        _, status, *_ = self._line().split()
        self._has_responded = True
        headers = dict[str, str]()
        while line := self._line():
            name, _, value = line.partition(":")
            headers[name.lower()] = value.strip()
        return int(status), headers

    def receive_body(self, headers: Mapping[str, str]) -> Iterator[bytes]:
        """Yield the body that follows these headers, in chunks that are not empty; see `ask`."""
        if headers.get("transfer-encoding") != "chunked":
            yield from self._read_exactly(int(headers.get("content-length", "")))
            return
        while length := int(self._line(), 16):
            yield from self._read_exactly(length)
            self._line()
        self._line()

    def _read_exactly(self, left: int) -> Iterator[bytes]:
        while left > 0:
            data = self._file.read(min(left, CHUNK_BYTES_MAX))
            if not data:
                raise ConnectionError("the connection closed in the middle of the response")
            left -= len(data)
            yield data

    def _line(self) -> str:
        line = self._file.readline(LINE_BYTES_MAX)
        if not line.endswith(b"\n"):
            raise ConnectionError("the connection closed before the response")
        return line.decode("latin-1").strip()
