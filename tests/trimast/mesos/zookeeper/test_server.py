"""The port serves many clients, and none that asks for too much."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest
from prometheus_client import CollectorRegistry

from tests.harness.mesos.zookeeper_requests import connect, int32, read, request, set_watches
from trimast.auth.local_users import LocalUsers
from trimast.mesos.zookeeper import wire
from trimast.mesos.zookeeper.nodes import GROUP, nodes_for
from trimast.mesos.zookeeper.server import (
    REQUEST_BYTES_MAX,
    WATCHES_MAX,
    Error,
    Event,
    Request,
    Session,
    ZooKeeperServer,
)
from trimast.mesos.zookeeper.wire import BadRequest, RequestReader
from trimast.process.event_loop import Throttle


class Client:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    async def ask(self, sent: bytes) -> RequestReader:
        self.writer.write(wire.message(sent))
        return await self.next()

    async def next(self) -> RequestReader:
        return RequestReader(
            await self.reader.readexactly(int.from_bytes(await self.reader.readexactly(4)))
        )

    async def is_disconnected(self) -> bool:
        return await self.reader.read() == b""


Story = Callable[[ZooKeeperServer, Callable[[], Awaitable[Client]]], Awaitable[None]]


def told(story: Story, sessions_max: int = 100) -> CollectorRegistry:
    registry = CollectorRegistry()

    async def tell() -> None:
        server = ZooKeeperServer(LocalUsers(), Throttle(), registry, sessions_max)
        host, _, port = (await server.start("127.0.0.1", 0)).rpartition(":")
        clients: list[Client] = []

        async def new_client() -> Client:
            clients.append(Client(*await asyncio.open_connection(host, int(port))))
            return clients[-1]

        await server.publish(nodes_for(5, b"{}"))
        try:
            await story(server, new_client)
        finally:
            server.stop()
            for client in clients:
                client.writer.close()
                await asyncio.wait([asyncio.ensure_future(client.reader.read())])

    asyncio.run(tell())
    return registry


def refused(registry: CollectorRegistry, reason: str) -> float | None:
    name = "trimast_master_zookeeper_clients_refused_total"
    return registry.get_sample_value(name, {"reason": reason})


def test_a_client_chooses_its_timeout_within_limits_and_keeps_its_session() -> None:
    async def story(_server: ZooKeeperServer, new_client: Callable[[], Awaitable[Client]]) -> None:
        for wanted_ms, given_ms in ((1, 4_000), (10_000, 10_000), (10**6, 40_000)):
            reply = await (await new_client()).ask(connect(timeout_ms=wanted_ms, session_id=9))
            assert (reply.int32(), reply.int32(), reply.int64()) == (0, given_ms, 9)
            assert (reply.buffer(), reply.flag(), reply.is_over) == (wire.PASSWORD, False, True)
        old = await (await new_client()).ask(connect(is_new=False))
        assert (old.int32(), old.int32(), old.int64() > 0) == (0, 10_000, True)
        assert (old.buffer(), old.is_over) == (wire.PASSWORD, True)

    told(story)


def test_a_client_that_watches_hears_of_the_next_leader() -> None:
    async def story(server: ZooKeeperServer, new_client: Callable[[], Awaitable[Client]]) -> None:
        client = await new_client()
        await client.ask(connect())
        await client.ask(read(Request.GET_CHILDREN, GROUP, watch=True))
        await server.publish(nodes_for(6, b"{}"))
        event = await client.next()
        assert (event.int32(), event.int64(), event.int32()) == (wire.EVENT_XID, -1, 0)
        assert event.int32() == Event.CHILDREN_CHANGED
        await client.ask(request(Request.CLOSE))
        assert await client.is_disconnected()

    told(story)


def test_a_client_that_knows_a_later_leader_tries_another_master() -> None:
    async def story(_server: ZooKeeperServer, new_client: Callable[[], Awaitable[Client]]) -> None:
        client = await new_client()
        client.writer.write(wire.message(connect(seen_epoch=6)))
        assert await client.is_disconnected()

    told(story)


def test_a_master_without_a_leader_sends_its_clients_away() -> None:
    async def story(server: ZooKeeperServer, new_client: Callable[[], Awaitable[Client]]) -> None:
        client = await new_client()
        await client.ask(connect())
        server.disconnect_all()
        assert await client.is_disconnected()
        assert await (await new_client()).is_disconnected()
        await server.publish(nodes_for(6, b"{}"))
        await (await new_client()).ask(connect())

    told(story)


@pytest.mark.parametrize("size", [-1, REQUEST_BYTES_MAX + 1, int.from_bytes(b"GET ")])
def test_a_request_that_is_too_long_is_refused(size: int) -> None:
    async def story(_server: ZooKeeperServer, new_client: Callable[[], Awaitable[Client]]) -> None:
        client = await new_client()
        client.writer.write(int32(size))
        assert await client.is_disconnected()

    assert refused(told(story), "request") == 1


def test_clients_are_limited() -> None:
    async def story(_server: ZooKeeperServer, new_client: Callable[[], Awaitable[Client]]) -> None:
        await (await new_client()).ask(connect())
        assert await (await new_client()).is_disconnected()

    assert refused(told(story, sessions_max=1), "limit") == 1


FIRST, SECOND = nodes_for(1, b"one"), nodes_for(2, b"two")
LEADER, NEXT = f"{GROUP}/json.info_0000000001", f"{GROUP}/json.info_0000000002"


def response_to(session: Session, sent: bytes) -> tuple[int, RequestReader]:
    """The error, and the rest of the reply."""
    [reply] = session.respond(sent, FIRST)
    reading = RequestReader(reply)
    assert (reading.int32(), reading.int64()) == (1, FIRST.epoch)
    return reading.int32(), reading


def test_a_client_finds_the_leader() -> None:
    session = Session()
    error, reply = response_to(session, read(Request.GET_CHILDREN, GROUP))
    assert (error, reply.texts()) == (Error.NONE, ["json.info_0000000001"])
    error, reply = response_to(session, read(Request.GET_DATA, LEADER))
    assert (error, reply.buffer()) == (Error.NONE, b"one")
    assert response_to(session, read(Request.EXISTS, GROUP))[0] == Error.NONE
    assert response_to(session, read(Request.EXISTS, NEXT))[0] == Error.NO_NODE


@pytest.mark.parametrize(
    ("kind", "error"),
    [
        (Request.CREATE, Error.NOT_READ_ONLY),
        (Request.SET_DATA, Error.NOT_READ_ONLY),
        (14, Error.UNIMPLEMENTED),
        (Request.PING, Error.NONE),
        (Request.AUTHENTICATE, Error.NONE),
    ],
)
def test_only_reading_is_possible(kind: int, error: Error) -> None:
    assert response_to(Session(), request(kind))[0] == error


def test_a_watch_reports_the_next_leader_once() -> None:
    session = Session()
    response_to(session, read(Request.GET_CHILDREN_2, GROUP, watch=True))
    response_to(session, read(Request.GET_DATA, LEADER, watch=True))
    response_to(session, read(Request.EXISTS, NEXT, watch=True))
    assert session.changed(FIRST, SECOND) == [
        wire.event(Event.DELETED, LEADER),
        wire.event(Event.CREATED, NEXT),
        wire.event(Event.CHILDREN_CHANGED, GROUP),
    ]
    assert session.changed(SECOND, FIRST) == []


def test_nothing_is_reported_to_clients_that_do_not_watch() -> None:
    session = Session()
    response_to(session, read(Request.GET_CHILDREN, GROUP))
    response_to(session, read(Request.GET_DATA, NEXT, watch=True))  # There is none, so no watch.
    assert session.changed(FIRST, SECOND) == []


def test_a_client_that_was_away_learns_what_it_has_missed() -> None:
    session = Session()
    missed = session.respond(set_watches(1, [LEADER], [NEXT], [GROUP]), SECOND)
    assert missed[:-1] == [
        wire.event(Event.DELETED, LEADER),
        wire.event(Event.CREATED, NEXT),
        wire.event(Event.CHILDREN_CHANGED, GROUP),
    ]
    assert session.changed(SECOND, FIRST) == []


def test_a_client_that_has_missed_nothing_keeps_its_watches() -> None:
    session = Session()
    assert len(session.respond(set_watches(1, [LEADER], [NEXT], [GROUP]), FIRST)) == 1
    assert len(session.changed(FIRST, SECOND)) == 3


def test_watches_are_limited() -> None:
    session = Session()
    for number in range(WATCHES_MAX):
        response_to(session, read(Request.EXISTS, f"/{number}", watch=True))
    with pytest.raises(BadRequest, match="more than 100 watches"):
        response_to(session, read(Request.EXISTS, "/more", watch=True))


@pytest.mark.parametrize(
    "sent",
    [b"", b"\0\0\0\1", read(Request.EXISTS, GROUP)[:-1], request(Request.SYNC, b"\0\0\0\1\xff")],
)
def test_a_broken_request_is_refused(sent: bytes) -> None:
    with pytest.raises(BadRequest):
        Session().respond(sent, FIRST)
