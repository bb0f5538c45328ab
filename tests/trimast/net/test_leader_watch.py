"""Clients of a leader watch another master, which reports the next leader."""

import asyncio
from random import Random

import pytest

from tests.harness.clients.cluster_of_fakes import FakeClusterService, master
from tests.harness.conditions import WAIT_MAX_S, until
from trimast.model.ids import MasterId
from trimast.net.grpc import failover
from trimast.net.grpc.failover import wait_for_later_epoch
from trimast.net.grpc.leader_finder import LeaderAddress, LeaderFinder
from trimast.protos.trimast.v1 import cluster_pb2


@pytest.fixture(autouse=True)
def _connecting_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failover, "CONNECT_WITHIN_S", 0.0)


async def hear(leader: FakeClusterService, *others: FakeClusterService) -> None:
    finder = LeaderFinder([each.address for each in (leader, *others)], random=Random(1))
    try:
        async with asyncio.timeout(WAIT_MAX_S):
            await wait_for_later_epoch(
                finder, LeaderAddress(MasterId("m1"), leader.address, "", epoch=3)
            )
    finally:
        await finder.close()


def test_the_watch_returns_when_another_master_reports_a_later_epoch() -> None:
    async def story() -> None:
        begun = asyncio.Event()

        async def respond() -> int:
            await begun.wait()
            return 4

        async with master() as leader, master(next_epoch=respond) as other:
            hearing = asyncio.create_task(hear(leader, other))
            while not other.watched_epochs:  # noqa: ASYNC110 - the fake only notes it
                await asyncio.sleep(0.002)
            assert not hearing.done()
            begun.set()
            await hearing
            assert (leader.watched_epochs, other.watched_epochs) == ([], [3])

    asyncio.run(story())


def test_connected_masters_are_preferred() -> None:
    async def story() -> None:
        async def respond() -> int:
            return 4

        async with (
            master() as leader,
            master(next_epoch=respond) as connected,
            master(next_epoch=respond) as other,
            master(next_epoch=respond) as another,
        ):
            masters = [leader, other, connected, another]
            finder = LeaderFinder([each.address for each in masters], random=Random(1))
            request = cluster_pb2.WatchLeaderRequest(epoch=1)
            await finder.stub(connected.address).WatchLeader(request)
            await wait_for_later_epoch(
                finder, LeaderAddress(MasterId("m1"), leader.address, "", epoch=3)
            )
            assert (connected.watched_epochs, other.watched_epochs, another.watched_epochs) == (
                [1, 3],
                [],
                [],
            )
            await finder.close()

    asyncio.run(story())


def test_if_a_master_does_not_know_another_one_is_asked() -> None:
    async def story() -> None:
        async def respond() -> int:
            return 4

        async with (
            master() as leader,
            master() as old_release,
            master(next_epoch=respond) as other,
        ):
            await hear(leader, old_release, other)
            assert other.watched_epochs == [3]

    asyncio.run(story())


def test_if_no_master_knows_the_queries_become_less_frequent() -> None:
    async def story() -> None:
        async with master() as leader, master() as other:
            hearing = asyncio.create_task(hear(leader, other))
            await until(lambda: bool(other.watched_epochs))
            await asyncio.wait([hearing], timeout=1.0)
            assert len(other.watched_epochs) <= 5
            assert hearing.cancel(), "no master has reported a later epoch"
            await asyncio.wait([hearing])

    asyncio.run(story())
