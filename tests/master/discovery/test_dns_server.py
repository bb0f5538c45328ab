"""The DNS port serves many clients, and none that asks for too much."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import pytest
from dns import asyncquery
from dns.exception import Timeout
from dns.flags import TC
from dns.message import Message, from_wire, make_query
from dns.rcode import FORMERR, NOERROR, REFUSED, SERVFAIL
from prometheus_client import CollectorRegistry

from tests.harness.leader.service_addresses import a_service, report
from tests.harness.master.applied_log import FakeAppliedLog
from tests.harness.master.dns_client import texts
from trimast.master.discovery import dns_server as subject
from trimast.master.discovery.catalog import AddressReader
from trimast.master.discovery.dns_server import dns_server
from trimast.net.errors import CannotListen

WAIT_S = 10.0
QUERY = make_query("web.trimast", "A")
OTHER = make_query("example.org", "A")


@asynccontextmanager
async def serving(
    forward: tuple[str, int] | None = None,
    metrics: CollectorRegistry | None = None,
    connections_max: int = 100,
) -> AsyncIterator[int]:
    """A server for a service with one address. Yields its port."""
    cluster = a_service()
    report(cluster, 0)
    server = dns_server(
        AddressReader(cluster.registry, FakeAppliedLog()), forward, metrics, connections_max
    )
    address = await server.start("127.0.0.1", 0)
    try:
        yield int(address.rpartition(":")[2])
    finally:
        server.stop()


def count(metrics: CollectorRegistry, name: str, **labels: str) -> float | None:
    return metrics.get_sample_value(f"trimast_master_dns_{name}_total", labels)


async def over_udp(port: int, query: Message = QUERY) -> Message:
    return await asyncquery.udp(query, "127.0.0.1", WAIT_S, port)


async def over_tcp(port: int, query: Message = QUERY) -> Message:
    return await asyncquery.tcp(query, "127.0.0.1", WAIT_S, port)


def test_clients_ask_over_udp_and_tcp() -> None:
    metrics = CollectorRegistry()

    async def story() -> None:
        async with serving(metrics=metrics) as port:
            for ask in (over_udp, over_tcp):
                assert len(texts(await ask(port))) == 1

    asyncio.run(story())
    assert count(metrics, "answers", code="NOERROR") == 2


def test_a_port_in_use_is_named() -> None:
    async def story() -> None:
        with socket.create_server(("127.0.0.1", 0)) as other:
            port = other.getsockname()[1]
            server = dns_server(AddressReader(a_service().registry, FakeAppliedLog()))
            with pytest.raises(CannotListen, match=f"127.0.0.1:{port} for DNS: address already"):
                await server.start("127.0.0.1", port)

    asyncio.run(story())


def test_a_connection_serves_several_queries_and_is_closed_on_garbage() -> None:
    async def story() -> None:
        async with serving() as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            asked = QUERY.to_wire()

            async def read_response() -> Message:
                size = int.from_bytes(await reader.readexactly(2))
                return from_wire(await reader.readexactly(size))

            writer.write(2 * (len(asked).to_bytes(2) + asked))
            assert [(await read_response()).rcode() for _ in range(2)] == [NOERROR, NOERROR]
            writer.write((20).to_bytes(2) + asked[:20])
            assert (await read_response()).rcode() == FORMERR
            writer.write((3).to_bytes(2) + b"abc")
            assert await reader.read() == b""
            writer.close()

    asyncio.run(story())


def test_a_client_that_has_got_too_much_over_udp_comes_back_over_tcp(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(subject, "UDP_BYTES_PER_SECOND", len(QUERY.to_wire()))

    async def story() -> None:
        async with serving() as port:
            assert not (await over_udp(port)).flags & TC
            response = await over_udp(port)
            assert (response.flags & TC, texts(response)) == (TC, [])
            assert len(texts(await over_tcp(port))) == 1

    asyncio.run(story())


def test_idle_connections_make_room_for_new_ones() -> None:
    async def story() -> None:
        async with serving(connections_max=2) as port:
            opening = (asyncio.open_connection("127.0.0.1", port) for _ in range(5))
            idle = await asyncio.gather(*opening)
            assert len(texts(await over_tcp(port))) == 1
            for reader, _writer in idle[:4]:
                with suppress(ConnectionError):
                    assert await asyncio.wait_for(reader.read(), WAIT_S) == b""
            for _reader, writer in idle:
                writer.close()

    asyncio.run(story())


def test_too_many_queries_at_a_time_are_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subject, "QUERIES_MAX", 0)
    metrics = CollectorRegistry()

    async def story() -> None:
        async with serving(metrics=metrics) as port:
            with pytest.raises(Timeout):
                await asyncquery.udp(QUERY, "127.0.0.1", 0.1, port)

    asyncio.run(story())
    assert count(metrics, "queries_dropped") == 1


def test_other_names_are_answered_by_another_server() -> None:
    metrics = CollectorRegistry()

    async def story() -> None:
        async with (
            serving(metrics=metrics) as elsewhere,
            serving(forward=("127.0.0.1", elsewhere)) as port,
        ):
            for ask in (over_udp, over_tcp):
                # The other server refuses the name, which shows that it was asked.
                assert (await ask(port, OTHER)).rcode() == REFUSED

    asyncio.run(story())
    assert count(metrics, "answers", code="REFUSED") == 2


def test_clients_learn_that_the_server_for_other_names_is_away() -> None:
    async def story() -> None:
        async with serving(forward=("127.0.0.1", 1)) as port:
            assert (await over_tcp(port, OTHER)).rcode() == SERVFAIL

    asyncio.run(story())
