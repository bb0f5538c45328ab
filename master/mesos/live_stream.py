"""Streams records to a client, and detects that it disconnects or stops reading."""

import asyncio
from collections.abc import Callable
from typing import Final

from aiohttp import web
from google.protobuf.message import Message

from trimast.master.server.streams import SlowReader
from trimast.mesos.record_stream import NotRead, RecordStream
from trimast.net.server.http_server import abort_connection, is_client_connected
from trimast.process.event_loop import Throttle

CONNECTION_CHECK_S: Final = 1.0
"""Interval of checks for a closed connection while nothing is sent."""


class LiveStream:
    """A streamed HTTP response that detects a client that disconnects or stops reading.

    Args:
        on_gone: Called when the client has disconnected.
    """

    def __init__(
        self,
        request: web.Request,
        content_type: str,
        throttle: Throttle,
        on_gone: Callable[[], None],
        headers: dict[str, str] | None = None,
    ) -> None:
        self._request = request
        self._on_gone = on_gone
        self._watching: asyncio.Task[None] | None = None
        self.response: Final = web.StreamResponse(
            headers={"Content-Type": content_type, **(headers or {})}
        )
        self._records = RecordStream(self.response, content_type, throttle)

    async def begin(self) -> None:
        await self.response.prepare(self._request)
        self._watching = asyncio.create_task(self._look_after())

    async def send(self, message: Message) -> None:
        """Send a message to the client.

        Raises:
            ConnectionError: The client has disconnected.
            SlowReader: The client does not read.
        """
        try:
            await self._records.write(message)
        except NotRead:
            raise SlowReader from None

    async def send_record(self, record: bytes, *, timeout_s: float | None = None) -> None:
        """Like `send`, for an encoded record."""
        try:
            await self._records.write_record(record, timeout_s=timeout_s)
        except NotRead:
            raise SlowReader from None

    def break_off(self) -> None:
        """Reset the connection, so that the client notices lost records."""
        abort_connection(self._request)

    def end_early(self) -> None:
        """Close the connection without completing the response.

        The client then notices that the stream was lost. It still receives what was sent.
        """
        if self._request.transport is not None:
            self._request.transport.close()

    def end(self) -> None:
        if self._watching is not None:
            self._watching.cancel()

    async def _look_after(self) -> None:
        while is_client_connected(self._request):  # noqa: ASYNC110
            await asyncio.sleep(CONNECTION_CHECK_S)
        self._on_gone()
