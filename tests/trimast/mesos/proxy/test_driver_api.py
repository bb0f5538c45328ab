"""Messages are read as drivers send them: chunked, without a host, and without waiting."""

import asyncio
import json

import aiohttp
import pytest
from aiohttp import web

from tests.harness.mesos.proxy_fakes import FakeStream
from tests.harness.mesos.proxy_messages import offers, subscribed
from trimast.mesos.proxy import driver_api as subject
from trimast.mesos.proxy.driver_api import Driver, DriverAddress, DriverApi, own_nodes
from trimast.mesos.proxy.framework import ClientGone
from trimast.mesos.zookeeper.nodes import GROUP
from trimast.net.server.http_server import HttpServer, new_application
from trimast.protos.mesos import driver_pb2
from trimast.protos.mesos.v1.mesos_pb2 import AgentID, ExecutorID, FrameworkID
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call, Event

HEAD = (
    "POST {path} HTTP/1.1\r\nUser-Agent: libprocess/{sender}\r\nLibprocess-From: {sender}\r\n"
    "Connection: Keep-Alive\r\nHost: \r\nTransfer-Encoding: chunked\r\n\r\n"
)
CALL, MESSAGE = (
    "/master/mesos.scheduler.Call",
    "/slave(1)/mesos.internal.FrameworkToExecutorMessage",
)


def sent(path: str, body: bytes, sender: str = "scheduler-1@127.0.0.1:1") -> bytes:
    head = HEAD.format(path=path, sender=sender).encode()
    return head + b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body)


def subscribe(*suppressed_roles: str) -> bytes:
    call = driver_pb2.Call(type=Call.SUBSCRIBE)
    call.subscribe.framework_info.name = "n"
    call.subscribe.framework_info.user = "u"
    call.subscribe.suppressed_roles.extend(suppressed_roles)
    call.subscribe.offer_constraints.SetInParent()
    return call.SerializeToString()


def to_executor() -> bytes:
    return driver_pb2.FrameworkToExecutorMessage(
        agent_id=AgentID(value="s1"),
        framework_id=FrameworkID(value="f1"),
        executor_id=ExecutorID(value="e1"),
        data=b"hello",
    ).SerializeToString()


def test_calls_and_messages_of_a_driver_reach_the_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        stream = FakeStream()
        stream.put(subscribed())
        subscriptions: list[Call] = []

        async def connect(_session: object, _masters: object, call: Call) -> FakeStream:
            subscriptions.append(call)
            return stream

        monkeypatch.setattr(subject, "subscribe", connect)
        app = new_application()
        DriverApi(tuple).mount(app)
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        try:
            kill = Call(type=Call.KILL, framework_id=FrameworkID(value="f1"))
            writer.write(sent(CALL, subscribe("idle")) + sent(CALL, kill.SerializeToString()))
            writer.write(sent(MESSAGE, to_executor()) + sent(CALL, subscribe()))
            assert await stream.received.get() == kill
            message = await stream.received.get()
            assert (message.type, message.message.executor_id.value) == (Call.MESSAGE, "e1")
            assert (message.message.agent_id.value, message.message.data) == ("s1", b"hello")
            [call] = subscriptions
            assert list(call.subscribe.suppressed_roles) == ["idle"]
            writer.write(sent(CALL, b"\xff") + sent(CALL, subscribe(), sender="nobody"))
            for status in (202, 202, 202, 202, 400, 400):
                response = await reader.readuntil(b"\r\n\r\n")
                assert response.startswith(b"HTTP/1.1 %d" % status), response
                length = response.lower().partition(b"content-length: ")[2].partition(b"\r")[0]
                await reader.readexactly(int(length))
        finally:
            writer.close()
            await server.stop()

    asyncio.run(story())


def test_messages_for_executors_come_here_instead_of_to_the_agent() -> None:
    async def story() -> None:
        told: list[tuple[str, str, Event]] = []

        async def hear(request: web.Request) -> web.Response:
            event = Event.FromString(await request.read())
            told.append((request.path, request.headers["Libprocess-From"], event))
            return web.Response(status=202)

        app = new_application()
        app.router.add_post("/scheduler(1)/{path}", hear)
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        async with aiohttp.ClientSession() as session:
            address = DriverAddress.parse(f"scheduler(1)@{server.address}")
            driver = Driver(session, address, ("10.0.0.1", 5080))
            await driver.send_event(offers("o1"))
            stopped = DriverAddress("scheduler(2)", server.address)
            with pytest.raises(ClientGone, match="no longer exists"):
                await Driver(session, stopped, ("10.0.0.1", 5080)).send_event(offers("o1"))
            await server.stop()
            with pytest.raises(ClientGone):
                await driver.send_event(offers("o2"))
        [(path, sender, event)] = told
        assert (path, sender) == ("/scheduler(1)/mesos.scheduler.Event", "master@10.0.0.1:5080")
        address_of_agent = event.offers.offers[0].url.address
        assert (address_of_agent.ip, address_of_agent.port) == ("10.0.0.1", 5080)

    asyncio.run(story())


@pytest.mark.parametrize("text", ["", "scheduler", "scheduler@10.0.0.1", "@10.0.0.1:1", "s@h:x"])
def test_other_senders_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match="Libprocess-From should be like"):
        DriverAddress.parse(text)


def test_drivers_find_the_proxy_that_was_started_last() -> None:
    first, second = (own_nodes("10.0.0.1", 5080, started_ms) for started_ms in (1_000, 2_000))
    assert first.children(GROUP) < second.children(GROUP)
    [name] = second.children(GROUP)
    info = json.loads(second.data[f"{GROUP}/{name}"])
    assert info["pid"] == "master@10.0.0.1:5080"
    assert info["address"] == {"hostname": "10.0.0.1", "ip": "10.0.0.1", "port": 5080}
    assert info["ip"] == 0x0100000A
