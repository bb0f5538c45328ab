"""Streams records to clients of the Mesos v1 API."""

import asyncio
from typing import Final

from aiohttp import web
from google.protobuf.message import Message

from trimast.mesos.calls import encoded
from trimast.mesos.recordio import to_record
from trimast.process.event_loop import Throttle

TAKEN_WITHIN_S: Final = 10.0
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
        taken_within_s: float = TAKEN_WITHIN_S,
    ) -> None:
        self._response = response
        self._content_type = content_type
        self._throttle = throttle
        self._taken_within_s = taken_within_s

    async def write(self, message: Message) -> None:
        """Write a message as one record.

        Raises:
            NotRead: The client is too slow, and the stream cannot continue.
            ConnectionError: The client has disconnected.
        """
        await self._throttle.acquire()
        await self._put(to_record(encoded(message, self._content_type)), self._taken_within_s)

    async def write_record(self, record: bytes, *, taken_within_s: float | None = None) -> None:
        """Like `write`, for an encoded record.

        Args:
            taken_within_s: timeout for a large record; None for the usual one.
        """
        await self._throttle.acquire()
        await self._put(record, taken_within_s or self._taken_within_s)

    async def _put(self, record: bytes, taken_within_s: float) -> None:
        try:
            async with asyncio.timeout(taken_within_s):
                # One HTTP chunk for each record: some clients depend on it.
                await self._response.write(record)
        except TimeoutError:
            raise NotRead from None
