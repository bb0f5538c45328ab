import asyncio

import grpc
import grpc.aio
import pytest

from tests.harness.clients.cluster_of_fakes import master
from trimast.net.grpc.channel import CHANNEL_OPTIONS, open_channel
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc


def test_a_channel_reconnects_soon_after_its_server_is_back() -> None:
    # By default, the backoff of gRPC grows to two minutes.
    assert dict(CHANNEL_OPTIONS)["grpc.max_reconnect_backoff_ms"] <= 500

    async def main() -> None:
        async with master(master_id="m") as answering:
            address = answering.address
            channel = open_channel(address, None)
            stub = cluster_pb2_grpc.ClusterStub(channel)
            await stub.GetLeader(cluster_pb2.GetLeaderRequest(), timeout=30)
        with pytest.raises(grpc.aio.AioRpcError):
            await stub.GetLeader(cluster_pb2.GetLeaderRequest(), timeout=30)
        async with master(port=int(address.rpartition(":")[2]), master_id="m"):
            await stub.GetLeader(cluster_pb2.GetLeaderRequest(), timeout=30, wait_for_ready=True)
        await channel.close()

    asyncio.run(main())
