"""Clients of the v1 API keep their stream, and get the responses of the leader."""

import asyncio
import json
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from tests.harness.mesos.proxy_fakes import FakeStream
from tests.harness.mesos.proxy_messages import subscribed
from trimast.mesos.facts import STREAM_ID
from trimast.mesos.proxy import framework, v1_api
from trimast.mesos.proxy.leader_stream import CallRefused, StreamLost
from trimast.mesos.proxy.v1_api import V1Api
from trimast.net.server.http_server import HttpServer, new_application
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call

SUBSCRIBE = {"type": "SUBSCRIBE", "subscribe": {"framework_info": {"user": "u", "name": "n"}}}


async def forward(_request: web.Request) -> web.StreamResponse:
    return web.Response(text="forwarded")


def post(session: aiohttp.ClientSession, server: HttpServer, call: Any, **headers: str) -> Any:
    url = f"http://{server.address}/api/v1/scheduler"
    return session.post(url, json=call, headers=headers)


def test_a_stream_outlives_its_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        streams = [FakeStream(loses=Call.KILL), FakeStream()]
        given: list[Any] = []

        async def connect(*arguments: Any) -> FakeStream:
            given.append(arguments[-1])
            streams[len(given) - 1].put(subscribed())
            return streams[len(given) - 1]

        monkeypatch.setattr(v1_api, "subscribe", connect)
        monkeypatch.setattr(framework, "RETRY_S", 0)
        app = new_application()
        V1Api(tuple, forward).mount(app)
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        try:
            async with (
                aiohttp.ClientSession() as session,
                post(session, server, SUBSCRIBE, Authorization="Basic eA==") as stream,
            ):
                record, _ = await stream.content.readchunk()
                assert json.loads(record.partition(b"\n")[2])["type"] == "SUBSCRIBED"
                own = {"Mesos-Stream-Id": stream.headers[STREAM_ID]}
                async with post(session, server, {"type": "KILL"}, **own) as response:
                    assert response.status == 202
                assert [(await each.received.get()).type for each in streams] == [Call.KILL] * 2
                assert given == [{"Authorization": "Basic eA=="}] * 2
                async with post(session, server, {}, **{STREAM_ID: "another"}) as response:
                    assert await response.text() == "forwarded"
        finally:
            await server.stop()

    asyncio.run(story())


@pytest.mark.parametrize(
    ("error", "status"), [(CallRefused(401, "who are you?"), 401), (StreamLost("none leads"), 503)]
)
def test_a_refusal_is_the_response(
    monkeypatch: pytest.MonkeyPatch, error: Exception, status: int
) -> None:
    async def story() -> None:
        async def connect(*_: object) -> FakeStream:
            raise error

        monkeypatch.setattr(v1_api, "subscribe", connect)
        app = new_application()
        V1Api(tuple, forward).mount(app)
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        try:
            async with (
                aiohttp.ClientSession() as session,
                post(session, server, SUBSCRIBE) as response,
            ):
                assert (response.status, await response.text()) == (status, str(error))
        finally:
            await server.stop()

    asyncio.run(story())
