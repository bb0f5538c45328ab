"""Subscriptions find a master that responds, and tell a lost leader from a refusal."""

import asyncio
from collections.abc import Awaitable, Callable

import aiohttp
import pytest
from aiohttp import web

from tests.harness.mesos.proxy_messages import subscribed
from trimast.mesos.facts import STREAM_ID
from trimast.mesos.proxy.leader_stream import CallRefused, LeaderStream, StreamLost, subscribe
from trimast.mesos.recordio import to_record
from trimast.net.client.http_peer import HttpPeer
from trimast.net.server.http_server import HttpServer, new_application
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call, Event

SUBSCRIBE, KILL = Call(type=Call.SUBSCRIBE), Call(type=Call.KILL)


async def with_a_leader(
    response: web.Response, story: Callable[[LeaderStream], Awaitable[None]]
) -> None:
    """Run a master that sends one event, closes the stream, and gives other calls this response."""

    async def lead(request: web.Request) -> web.StreamResponse:
        if STREAM_ID in request.headers:
            return response
        return web.Response(
            body=to_record(subscribed().SerializeToString()), headers={STREAM_ID: "s"}
        )

    app = new_application()
    app.router.add_post("/api/v1/scheduler", lead)
    server = HttpServer(app, host="127.0.0.1", port=0)
    await server.start()
    try:
        async with aiohttp.ClientSession() as session:
            masters = [HttpPeer("127.0.0.1:1"), HttpPeer(server.address)]
            await story(await subscribe(session, masters, SUBSCRIBE))
    finally:
        await server.stop()


def test_events_follow_until_the_stream_is_lost() -> None:
    async def story(stream: LeaderStream) -> None:
        events = stream.events()
        assert (await anext(events)).type == Event.SUBSCRIBED
        with pytest.raises(StreamLost):
            await anext(events)

    asyncio.run(with_a_leader(web.Response(), story))


@pytest.mark.parametrize(
    ("status", "text", "error"),
    [
        (503, "No leader elected", StreamLost),
        (403, "Framework is not subscribed", StreamLost),
        (400, "The stream ID 's' included in this request didn't match the stream ID", StreamLost),
        (400, "Expecting 'kill' to be present", CallRefused),
    ],
)
def test_a_new_leader_that_does_not_know_the_stream_is_no_refusal(
    status: int, text: str, error: type[Exception]
) -> None:
    async def story(stream: LeaderStream) -> None:
        with pytest.raises(error, match=text.partition("(")[0]):
            await stream.send(KILL)

    asyncio.run(with_a_leader(web.Response(status=status, text=text), story))


def test_no_master_responds() -> None:
    async def story() -> None:
        async with aiohttp.ClientSession() as session:
            with pytest.raises(StreamLost, match=r"127\.0\.0\.1:1: "):
                await subscribe(session, [HttpPeer("127.0.0.1:1")], SUBSCRIBE)

    asyncio.run(story())
