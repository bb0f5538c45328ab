import asyncio
from collections.abc import AsyncIterator
from typing import Any, cast

import grpc
import grpc.aio
import pytest

from tests.harness.clients.cluster_of_fakes import master
from tests.harness.virtual_time_loop import run_in_virtual_time
from trimast.net.grpc.channel import CHANNEL_OPTIONS, batches, open_channel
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


class FakeCall:
    """Returns a batch every `every_s`, then ends or hangs."""

    def __init__(self, total: int, *, every_s: float, hangs: bool = False) -> None:
        self._replies = list(range(total))
        self._every_s = every_s
        self._hangs = hangs
        self.is_cancelled = False

    async def read(self) -> object:
        await asyncio.sleep(self._every_s)
        if not self._replies and self._hangs:
            await asyncio.get_running_loop().create_future()
        return self._replies.pop(0) if self._replies else grpc.aio.EOF

    def cancel(self) -> bool:
        self.is_cancelled = True
        return True


def read(call: FakeCall) -> AsyncIterator[int]:
    return batches(cast(Any, call), idle_timeout_s=10)


def test_a_long_listing_has_no_time_limit_while_batches_arrive() -> None:
    async def story() -> None:
        assert [each async for each in read(FakeCall(50, every_s=9))] == list(range(50))

    run_in_virtual_time(story())


def test_a_listing_without_new_batches_times_out() -> None:
    async def story() -> None:
        call = FakeCall(2, every_s=1, hangs=True)
        reading = read(call)
        assert [await anext(reading), await anext(reading)] == [0, 1]
        with pytest.raises(grpc.aio.AioRpcError) as ended:
            await anext(reading)
        assert ended.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        assert call.is_cancelled
        assert ended.value.details() == "no response for 10 s"

    run_in_virtual_time(story())
