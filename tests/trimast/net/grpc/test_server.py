import asyncio

import grpc
import grpc.aio
import pytest

from tests.harness.clients.cluster_of_fakes import master
from trimast.net.errors import CannotListen
from trimast.net.grpc.channel import open_channel
from trimast.net.grpc.server import MESSAGE_BYTES_MAX, new_grpc_server, start_grpc_server
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc


class _Quiet(cluster_pb2_grpc.ClusterServicer):
    """A service that responds to a watcher only when the test allows it."""

    def __init__(self) -> None:
        self.may_respond = asyncio.Event()

    async def WatchLeader(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.WatchLeaderRequest, context: object
    ) -> cluster_pb2.WatchLeaderReply:
        await self.may_respond.wait()
        return cluster_pb2.WatchLeaderReply(epoch=7)


def test_port_0_picks_a_free_port_and_a_port_in_use_is_named() -> None:
    async def main() -> None:
        first, second = new_grpc_server(), new_grpc_server()
        port = await start_grpc_server(first, host="127.0.0.1", port=0)
        assert port > 0
        with pytest.raises(CannotListen, match=f"127.0.0.1:{port} for gRPC: address already in"):
            await start_grpc_server(second, host="127.0.0.1", port=port)
        await first.stop(None)

    asyncio.run(main())


def test_a_message_that_is_too_large_is_refused() -> None:
    async def main() -> None:
        async with master(master_id="m") as answering:
            channel = open_channel(answering.address, None)
            big = cluster_pb2.GetLeaderReply(master_id="x" * (MESSAGE_BYTES_MAX + 1))
            ask: grpc.aio.UnaryUnaryMultiCallable[object, cluster_pb2.GetLeaderReply] = (
                channel.unary_unary(
                    "/trimast.v1.Cluster/GetLeader",
                    request_serializer=lambda message: big.SerializeToString(),
                    response_deserializer=cluster_pb2.GetLeaderReply.FromString,
                )
            )
            with pytest.raises(grpc.aio.AioRpcError) as error:
                await ask(cluster_pb2.GetLeaderRequest(), timeout=5)
            assert error.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
            stub = cluster_pb2_grpc.ClusterStub(channel)
            reply = await stub.GetLeader(cluster_pb2.GetLeaderRequest(), timeout=5)
            assert reply.master_id == "m"
            await channel.close()

    asyncio.run(main())


def test_5000_concurrent_calls_are_answered() -> None:
    async def main() -> None:
        async with master(master_id="m") as answering:
            channel = open_channel(answering.address, None)
            stub = cluster_pb2_grpc.ClusterStub(channel)
            asking = [stub.GetLeader(cluster_pb2.GetLeaderRequest()) for _ in range(5_000)]
            replies = await asyncio.gather(*asking)
            assert {reply.master_id for reply in replies} == {"m"}
            await channel.close()

    asyncio.run(main())


PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])
"""The connection preface with the empty SETTINGS frame of every client."""


async def _read_until_closed(port: int, data: bytes) -> bytes:
    """The response to a client that sends only `data`."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(data)
    try:
        async with asyncio.timeout(10):
            return await reader.read()
    finally:
        writer.close()


@pytest.mark.parametrize("data", [b"", b"PRI *", PREFACE], ids=["nothing", "a part", "HTTP/2"])
def test_connections_without_a_call_are_closed(data: bytes) -> None:
    async def main() -> None:
        server = new_grpc_server(idle_max_ms=100, handshake_max_ms=50)
        port = await start_grpc_server(server, host="127.0.0.1", port=0)
        reason = await _read_until_closed(port, data)
        assert reason.endswith(b"connection idle") is (data == PREFACE)
        await server.stop(None)

    asyncio.run(main())


def test_a_connection_with_an_open_stream_is_not_idle() -> None:
    async def main() -> None:
        server, quiet = new_grpc_server(idle_max_ms=50), _Quiet()  # type: ignore[abstract]
        cluster_pb2_grpc.add_ClusterServicer_to_server(quiet, server)
        port = await start_grpc_server(server, host="127.0.0.1", port=0)
        async with open_channel(f"127.0.0.1:{port}", None) as channel, asyncio.timeout(10):
            watching = cluster_pb2_grpc.ClusterStub(channel).WatchLeader(
                cluster_pb2.WatchLeaderRequest()
            )
            # Three idle connections time out meanwhile.
            for _ in range(3):
                await _read_until_closed(port, PREFACE)
            quiet.may_respond.set()
            assert (await watching).epoch == 7
        await server.stop(None)

    asyncio.run(main())


def test_connections_beyond_the_limit_are_closed_at_once() -> None:
    async def main() -> None:
        server = new_grpc_server(connections_max=2)
        port = await start_grpc_server(server, host="127.0.0.1", port=0)
        held = [await asyncio.open_connection("127.0.0.1", port) for _ in range(2)]
        for reader, writer in held:
            writer.write(PREFACE)
            assert await asyncio.wait_for(reader.read(9), 10)
        assert await _read_until_closed(port, PREFACE) == b""
        for reader, writer in held:
            assert not reader.at_eof()
            writer.close()
        await server.stop(None)

    asyncio.run(main())
