"""A subscription at the leader, over the v1 API of any master."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping
from typing import Final

import aiohttp
from google.protobuf.message import DecodeError

from protos.mesos.v1.scheduler.scheduler_pb2 import Call, Event
from trimast.cli.silent_master import await_while_responsive
from trimast.edge.http_peer import HttpPeer
from trimast.edge.mesos.recordio import BadRecord, RecordReader

PATH: Final = "/api/v1/scheduler"
STREAM_ID: Final = "Mesos-Stream-Id"
PROTOBUF: Final = "application/x-protobuf"
NO_HEADERS: Final[Mapping[str, str]] = {}
ANSWER_MAX_S: Final = 10.0
HEARTBEATS_MISSED_MAX: Final = 5
_OF_ANOTHER_LEADER: Final = ("Framework is not subscribed", "didn't match the stream ID")
"""Answers to calls of a stream that ended with its leader."""


class StreamLost(Exception):
    """No master is connected, or no longer. Another one may lead soon."""


class CallRefused(Exception):
    """The leader does not accept the call, now or later; the text says why.

    Attributes:
        status: of HTTP.
    """

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


class LeaderStream:
    """Made by `subscribe`."""

    def __init__(
        self,
        session: aiohttp.ClientSession,
        master: HttpPeer,
        answer: aiohttp.ClientResponse,
        headers: Mapping[str, str],
    ) -> None:
        self._session = session
        self._master = master
        self._answer = answer
        self._headers = {**headers, STREAM_ID: answer.headers[STREAM_ID]}

    def close(self) -> None:
        self._answer.close()

    async def events(self) -> AsyncIterator[Event]:
        """Ends only with an exception: StreamLost."""
        reader = RecordReader()
        idle_timeout_s = ANSWER_MAX_S
        try:
            while True:
                async with asyncio.timeout(idle_timeout_s):
                    data = await self._answer.content.readany()
                if not data:
                    raise StreamLost("the stream has ended")
                for record in reader.feed(data):
                    event = Event.FromString(record)
                    if event.type == Event.SUBSCRIBED:
                        interval_s = event.subscribed.heartbeat_interval_seconds
                        idle_timeout_s = max(idle_timeout_s, HEARTBEATS_MISSED_MAX * interval_s)
                    yield event
        except aiohttp.ClientError as error:
            raise StreamLost("the connection has ended") from error
        except (BadRecord, DecodeError) as error:
            raise StreamLost(f"an event cannot be read: {error}") from error
        except TimeoutError as error:
            raise StreamLost("no heartbeats") from error

    async def send(self, call: Call) -> int:
        """Returns the status of HTTP, 200 or 202.

        Raises:
            StreamLost: it is unknown whether the leader has received the call.
            CallRefused
        """
        return (await _post(self._session, self._master, call, self._headers)).status


async def subscribe(
    session: aiohttp.ClientSession,
    masters: Iterable[HttpPeer],
    call: Call,
    headers: Mapping[str, str] = NO_HEADERS,
) -> LeaderStream:
    """
    Args:
        headers: of this and all further calls.

    Raises:
        StreamLost: no leader answers.
        CallRefused
    """
    failures = []
    for master in masters:
        try:
            answer = await _post(session, master, call, headers)
            return LeaderStream(session, master, answer, headers)
        except StreamLost as lost:
            failures.append(f"{master}: {lost}")
    raise StreamLost("; ".join(failures))


async def _post(
    session: aiohttp.ClientSession, master: HttpPeer, call: Call, headers: Mapping[str, str]
) -> aiohttp.ClientResponse:
    """Followers forward it, so there are no redirects. Raises StreamLost, CallRefused."""
    try:
        async with asyncio.timeout(ANSWER_MAX_S):
            request = session.post(
                master.url(PATH),
                data=call.SerializeToString(),
                headers={"Content-Type": PROTOBUF, "Accept": PROTOBUF, **headers},
                allow_redirects=False,
                **master.options,
            )
            answer = await await_while_responsive(session, master, request)
            if STREAM_ID in answer.headers:
                return answer
            text = await answer.text()
    except (aiohttp.ClientError, TimeoutError) as error:
        raise StreamLost(str(error) or "no answer") from error
    if answer.status == 503 or any(known in text for known in _OF_ANOTHER_LEADER):
        raise StreamLost(text)
    if answer.status >= 300:
        raise CallRefused(answer.status, text)
    return answer
