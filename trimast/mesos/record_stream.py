"""Streams records to clients of the Mesos v1 API."""

import asyncio
from typing import Final

from aiohttp import web
from google.protobuf.message import Message

from trimast.mesos.calls import encoded
from trimast.mesos.recordio import to_record
from trimast.process.event_loop import Throttle

WRITE_TIMEOUT_S: Final = 10.0
"""Unread records stay in memory, so slow clients time out."""


class NotRead(Exception):
    """The client did not read in time."""


class RecordStream:
    """Writes RecordIO records to an HTTP response.

    Args:
        response: Must already be prepared.
        content_type: The content type of each record.
        throttle: Shared by all streams, so that many of them do not block the event loop.
    """

    def __init__(
        self,
        response: web.StreamResponse,
        content_type: str,
        throttle: Throttle,
        *,
        timeout_s: float = WRITE_TIMEOUT_S,
    ) -> None:
        self._response = response
        self._content_type = content_type
        self._throttle = throttle
        self._timeout_s = timeout_s

    async def write(self, message: Message) -> None:
        """Write a message as one record.

        Raises:
            NotRead: The client is too slow, and the stream cannot continue.
            ConnectionError: The client has disconnected.
        """
        await self._throttle.acquire()
        await self._put(to_record(encoded(message, self._content_type)), self._timeout_s)

    async def write_record(self, record: bytes, *, timeout_s: float | None = None) -> None:
        """Write an encoded record; see `write`.

        Args:
            timeout_s: The timeout for a large record, or None for the default.
        """
        await self._throttle.acquire()
        await self._put(record, timeout_s or self._timeout_s)

    async def _put(self, record: bytes, timeout_s: float) -> None:
        try:
            async with asyncio.timeout(timeout_s):
                # One HTTP chunk for each record: some clients depend on it.
                await self._response.write(record)
        except TimeoutError:
            raise NotRead from None
