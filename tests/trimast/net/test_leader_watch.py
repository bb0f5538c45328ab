"""Clients of a leader watch another master, which reports the next leader."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from random import Random
from typing import Any

import grpc
import grpc.aio
import pytest

from trimast.model.ids import MasterId
from trimast.net import failover
from trimast.net.failover import wait_for_later_epoch
from trimast.net.grpc_server import new_grpc_server, start_grpc_server
from trimast.net.leader_finder import LeaderAddress, LeaderFinder
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc


@pytest.fixture(autouse=True)
def _connecting_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failover, "CONNECT_WITHIN_S", 0.0)


Responder = Callable[["grpc.aio.ServicerContext[Any, Any]"], Awaitable[int]]


class WatchedMaster(cluster_pb2_grpc.ClusterServicer):
    """A fake master that responds to requests for the next leader.

    Attributes:
        asked: epochs in the requests.
    """

    def __init__(self, respond: Responder) -> None:
        self._respond = respond
        self.asked: list[int] = []
        self.address = ""

    async def WatchLeader(  # noqa: N802 (named in the .proto)
        self,
        request: cluster_pb2.WatchLeaderRequest,
        context: "grpc.aio.ServicerContext[Any, Any]",
    ) -> cluster_pb2.WatchLeaderReply:
        self.asked.append(request.epoch)
        return cluster_pb2.WatchLeaderReply(epoch=await self._respond(context))


@asynccontextmanager
async def serve_master(respond: Responder) -> AsyncIterator[WatchedMaster]:
    master = WatchedMaster(respond)  # type: ignore[abstract]
    server = new_grpc_server()
    cluster_pb2_grpc.add_ClusterServicer_to_server(master, server)
    master.address = f"127.0.0.1:{await start_grpc_server(server, host='127.0.0.1', port=0)}"
    try:
        yield master
    finally:
        await server.stop(None)


async def refuse(context: "grpc.aio.ServicerContext[Any, Any]") -> int:
    await context.abort(grpc.StatusCode.UNIMPLEMENTED, "as a master of an older release")
    raise AssertionError


async def hear(leader: WatchedMaster, *others: WatchedMaster, within_s: float = 10.0) -> None:
    finder = LeaderFinder([each.address for each in (leader, *others)], random=Random(1))
    try:
        async with asyncio.timeout(within_s):
            await wait_for_later_epoch(
                finder, LeaderAddress(MasterId("m1"), leader.address, "", epoch=3)
            )
    finally:
        await finder.close()


def test_the_watch_returns_when_another_master_reports_a_later_epoch() -> None:
    async def story() -> None:
        begun = asyncio.Event()

        async def respond(context: object) -> int:
            await begun.wait()
            return 4

        async with serve_master(refuse) as leader, serve_master(respond) as other:
            hearing = asyncio.create_task(hear(leader, other))
            while not other.asked:  # noqa: ASYNC110 - the fake only notes it
                await asyncio.sleep(0.002)
            assert not hearing.done()
            begun.set()
            await hearing
            assert (leader.asked, other.asked) == ([], [3])

    asyncio.run(story())


def test_connected_masters_are_preferred() -> None:
    async def story() -> None:
        async def respond(context: object) -> int:
            return 4

        async with (
            serve_master(refuse) as leader,
            serve_master(respond) as connected,
            serve_master(respond) as other,
            serve_master(respond) as another,
        ):
            masters = [leader, other, connected, another]
            finder = LeaderFinder([each.address for each in masters], random=Random(1))
            request = cluster_pb2.WatchLeaderRequest(epoch=1)
            await finder.stub(connected.address).WatchLeader(request)
            await wait_for_later_epoch(
                finder, LeaderAddress(MasterId("m1"), leader.address, "", epoch=3)
            )
            assert (connected.asked, other.asked, another.asked) == ([1, 3], [], [])
            await finder.close()

    asyncio.run(story())


def test_if_a_master_does_not_know_another_one_is_asked() -> None:
    async def story() -> None:
        async def respond(context: object) -> int:
            return 4

        async with (
            serve_master(refuse) as leader,
            serve_master(refuse) as old_release,
            serve_master(respond) as other,
        ):
            await hear(leader, old_release, other)
            assert other.asked == [3]

    asyncio.run(story())


def test_if_no_master_knows_the_queries_become_less_frequent() -> None:
    async def story() -> None:
        async with serve_master(refuse) as leader, serve_master(refuse) as other:
            try:
                await hear(leader, other, within_s=1.0)
            except TimeoutError:
                assert 1 <= len(other.asked) <= 5
            else:
                raise AssertionError("nobody has told anything")

    asyncio.run(story())
