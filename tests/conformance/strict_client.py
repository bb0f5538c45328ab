"""A client that checks every byte of a response."""

import asyncio
import contextlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

from google.protobuf.message import Message

from tests.conformance.exact_json import find_errors
from trimast.protos.mesos.v1.scheduler import scheduler_pb2

RESPONSE_TIMEOUT_S = 60.0
JSON = "application/json"


@dataclass(frozen=True, slots=True)
class Response:
    """An HTTP response.

    Attributes:
        headers: with their original names.
    """

    status: int
    headers: Mapping[str, str]
    body: bytes


class StreamClosed(Exception):
    """The stream ended regularly."""


class Connection:
    def __init__(
        self, address: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self._address = address
        self._reader = reader
        self._writer = writer

    async def ask(
        self, path: str, body: bytes = b"", *, method: str = "POST", **headers: str
    ) -> Response:
        """Send a request and read the response. `_` in header names stands for `-`."""
        status, given = await self.begin(path, body, method=method, **headers)
        # Only streams may omit the length.
        assert "Transfer-Encoding" not in given, given
        length = int(given["Content-Length"])
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
            response = Response(status, given, await self._reader.readexactly(length))
        # Empty responses have no content type.
        assert ("Content-Type" in given) == bool(response.body), given
        return response

    async def begin(
        self, path: str, body: bytes = b"", *, method: str = "POST", **headers: str
    ) -> tuple[int, Mapping[str, str]]:
        """Returns status and headers; the body is read separately."""
        lines = [f"{method} {path} HTTP/1.1", f"Host: {self._address}"]
        if "Transfer_Encoding" not in headers:
            lines.append(f"Content-Length: {len(body)}")
        lines += [f"{name.replace('_', '-')}: {value}" for name, value in headers.items()]
        self.send("\r\n".join([*lines, "", ""]).encode() + body)
        return await self.head()

    def send(self, data: bytes) -> None:
        self._writer.write(data)

    async def head(self) -> tuple[int, Mapping[str, str]]:
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
            head = (await self._reader.readuntil(b"\r\n\r\n")).decode("ascii")
        first, *rest = head.strip().split("\r\n")
        named = dict(line.split(": ", 1) for line in rest)
        return int(first.split(" ")[1]), named

    async def chunk(self) -> bytes:
        """One chunk of a chunked body.

        Raises:
            StreamClosed: the regular end of the body.
            IncompleteReadError: the connection was closed before the end.
        """
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
            size = int(await self._reader.readuntil(b"\r\n"), 16)
            data = await self._reader.readexactly(size + 2)
        assert data.endswith(b"\r\n")
        if size == 0:
            raise StreamClosed
        return data[:-2]

    async def record(self) -> bytes:
        """The next record, which must be exactly one chunk."""
        chunk = await self.chunk()
        length, line_break, record = chunk.partition(b"\n")
        assert line_break == b"\n"
        assert int(length) == len(record)
        return record

    async def any_event(self, message: type[Message] = scheduler_pb2.Event) -> dict[str, Any]:
        """The next event, which must match the message type exactly."""
        record = await self.record()
        assert record.isascii()
        assert b"\n" not in record
        event: dict[str, Any] = json.loads(record)
        assert list(find_errors(event, message)) == []
        return event

    async def event(
        self, kind: str, message: type[Message] = scheduler_pb2.Event
    ) -> dict[str, Any]:
        """The next event of this kind; others are skipped."""
        while True:
            event = await self.any_event(message)
            if event["type"] == kind:
                return event

    async def close(self) -> None:
        self._writer.close()
        with contextlib.suppress(ConnectionError):
            await self._writer.wait_closed()


class Client:
    """Closes all its connections at the end."""

    def __init__(self) -> None:
        self._opened: list[Connection] = []

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        for connection in self._opened:
            await connection.close()

    async def open(self, address: str) -> Connection:
        host, _, port = address.rpartition(":")
        connection = Connection(address, *await asyncio.open_connection(host, int(port)))
        self._opened.append(connection)
        return connection


def as_json(value: object) -> bytes:
    return json.dumps(value).encode()
