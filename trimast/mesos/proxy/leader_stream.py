"""A subscription to the leader, over the v1 API of any master."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping
from typing import Final

import aiohttp
from google.protobuf.message import DecodeError

from trimast.mesos.calls import PROTOBUF
from trimast.mesos.facts import SCHEDULER_PATH, STREAM_ID
from trimast.mesos.protocol_messages import is_stale_stream
from trimast.mesos.proxy.liveness import await_while_responsive
from trimast.mesos.recordio import BadRecord, RecordReader
from trimast.net.client.http_peer import HttpPeer
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call, Event

NO_HEADERS: Final[Mapping[str, str]] = {}
RESPONSE_TIMEOUT_S: Final = 10.0
HEARTBEATS_MISSED_MAX: Final = 5


class StreamLost(Exception):
    """There is no connection to a leader. Another leader may be elected soon."""


class CallRefused(Exception):
    """The leader rejected the call permanently. The message gives the reason.

    Attributes:
        status: The HTTP status.
    """

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


class LeaderStream:
    """An open subscription, created by `subscribe`."""

    def __init__(
        self,
        session: aiohttp.ClientSession,
        master: HttpPeer,
        response: aiohttp.ClientResponse,
        headers: Mapping[str, str],
    ) -> None:
        self._session = session
        self._master = master
        self._response = response
        self._headers = {**headers, STREAM_ID: response.headers[STREAM_ID]}

    def close(self) -> None:
        self._response.close()

    async def events(self) -> AsyncIterator[Event]:
        """Yield events until the stream is lost, then raise StreamLost."""
        reader = RecordReader()
        idle_timeout_s = RESPONSE_TIMEOUT_S
        try:
            while True:
                async with asyncio.timeout(idle_timeout_s):
                    data = await self._response.content.readany()
                if not data:
                    raise StreamLost("the stream was closed")
                for record in reader.feed(data):
                    event = Event.FromString(record)
                    if event.type == Event.SUBSCRIBED:
                        interval_s = event.subscribed.heartbeat_interval_seconds
                        idle_timeout_s = max(idle_timeout_s, HEARTBEATS_MISSED_MAX * interval_s)
                    yield event
        except aiohttp.ClientError as error:
            raise StreamLost("the connection was closed") from error
        except (BadRecord, DecodeError) as error:
            raise StreamLost(f"an event cannot be read: {error}") from error
        except TimeoutError as error:
            raise StreamLost("no heartbeats") from error

    async def send(self, call: Call) -> int:
        """Send a call and return the HTTP status, 200 or 202.

        Raises:
            StreamLost: It is unknown whether the leader has received the call.
            CallRefused: The leader rejected the call.
        """
        return (await _post(self._session, self._master, call, self._headers)).status


async def subscribe(
    session: aiohttp.ClientSession,
    masters: Iterable[HttpPeer],
    call: Call,
    headers: Mapping[str, str] = NO_HEADERS,
) -> LeaderStream:
    """Subscribe through the first master that responds.

    Args:
        headers: Sent with this call and all later calls.

    Raises:
        StreamLost: No leader responds.
        CallRefused: The leader rejected the subscription.
    """
    failures = []
    for master in masters:
        try:
            response = await _post(session, master, call, headers)
            return LeaderStream(session, master, response, headers)
        except StreamLost as lost:
            failures.append(f"{master}: {lost}")
    raise StreamLost("; ".join(failures))


async def _post(
    session: aiohttp.ClientSession, master: HttpPeer, call: Call, headers: Mapping[str, str]
) -> aiohttp.ClientResponse:
    """Post a call, which followers forward without a redirect. Raises like `subscribe`."""
    try:
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
            request = session.post(
                master.url(SCHEDULER_PATH),
                data=call.SerializeToString(),
                headers={"Content-Type": PROTOBUF, "Accept": PROTOBUF, **headers},
                allow_redirects=False,
                **master.options,
            )
            response = await await_while_responsive(session, master, request)
            if STREAM_ID in response.headers:
                return response
            text = await response.text()
    except (aiohttp.ClientError, TimeoutError) as error:
        raise StreamLost(str(error) or "no response") from error
    if response.status == 503 or is_stale_stream(text):
        raise StreamLost(text)
    if response.status >= 300:
        raise CallRefused(response.status, text)
    return response
