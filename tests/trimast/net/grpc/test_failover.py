"""Clients change to the next leader, but not with a request that may have crashed two of them."""

import asyncio
from collections.abc import Iterator
from random import Random
from typing import Any

import grpc
import grpc.aio
import pytest

from tests.harness.clients.cluster_of_fakes import master
from tests.harness.virtual_time_loop import run_in_virtual_time
from trimast.model.ids import MasterId
from trimast.net.errors import ANSWERED_TRAILER
from trimast.net.grpc.failover import (
    Heartbeats,
    LeadersFailed,
    NoResponse,
    Request,
    next_leader,
    submit_to_leader,
)
from trimast.net.grpc.leader_finder import LeaderAddress, LeaderFinder


def test_a_heartbeat_is_overdue_a_little_after_its_interval() -> None:
    async def story() -> None:
        now_s = asyncio.get_running_loop().time
        heartbeats = Heartbeats(interval_s=10.0)
        await asyncio.sleep(9)
        heartbeats.received(interval_s=5.0)
        waiting = asyncio.create_task(heartbeats.overdue())
        await asyncio.sleep(5)
        heartbeats.received()
        await waiting
        assert now_s() == pytest.approx(9 + 5 + 6)

    run_in_virtual_time(story())


def test_a_client_leaves_an_unresponsive_leader_only_for_one_of_a_later_epoch() -> None:
    async def story() -> None:
        async with master(master_id="m1", leading=True, epoch=3) as fake:
            finder = LeaderFinder([fake.address], random=Random(1))
            async with asyncio.timeout(10):
                known = LeaderAddress(MasterId("m1"), fake.address, "", epoch=3)
                looking = asyncio.create_task(next_leader(finder, Heartbeats(0.001), known))
                while fake.asked < 2:  # noqa: ASYNC110 - the fake only counts
                    await asyncio.sleep(0.01)
                # The master claims to lead, but it is the leader that the client knows.
                assert not looking.done()
                fake.reply.epoch = 4
                assert (await looking).epoch == 4
            await finder.close()

    asyncio.run(story())


def error(code: grpc.StatusCode, details: str = "") -> grpc.aio.AioRpcError:
    nothing = grpc.aio.Metadata()
    return grpc.aio.AioRpcError(code, nothing, nothing, details)


FOLLOWER = error(grpc.StatusCode.FAILED_PRECONDITION, "m2 is not the leader; ask m1 at m1:5052")
CLOSED = error(grpc.StatusCode.UNAVAILABLE, "Socket closed")
DEPOSED = error(grpc.StatusCode.UNAVAILABLE, "leadership was lost before a response")
CUT = error(grpc.StatusCode.INTERNAL, "Received RST_STREAM with error code 2")
FAILED = grpc.aio.AioRpcError(
    grpc.StatusCode.INTERNAL,
    grpc.aio.Metadata(),
    grpc.aio.Metadata((ANSWERED_TRAILER, "1")),
    "this request caused an internal error of m1, and nothing was done",
)
REFUSED = error(grpc.StatusCode.ABORTED, "m2 is not connected")


def request_with(*responses: str | Exception) -> tuple[Request[Any], list[str]]:
    """Return a request that has these responses in order, and a list that grows with each call."""
    left: Iterator[str | Exception] = iter(responses)
    sent: list[str] = []

    async def ask(_channel: grpc.aio.Channel) -> str:
        response = next(left)
        sent.append(str(response))
        if isinstance(response, Exception):
            raise response
        return response

    return ask, sent


def ordered(order: Request[str]) -> str:
    async def story() -> str:
        async with master(master_id="m1", leading=True) as fake:
            finder = LeaderFinder([fake.address], random=Random(1))
            try:
                return await submit_to_leader(finder, order, timeout_s=5)
            finally:
                await finder.close()

    return asyncio.run(story())


@pytest.mark.parametrize("answer", [FAILED, REFUSED])
def test_an_answered_request_is_never_repeated(answer: grpc.aio.AioRpcError) -> None:
    order, sent = request_with(answer)
    with pytest.raises(grpc.aio.AioRpcError, match=str(answer.details())):
        ordered(order)
    assert len(sent) == 1


def test_a_request_that_was_not_handled_is_sent_to_the_leader() -> None:
    order, _ = request_with(FOLLOWER, FOLLOWER, FOLLOWER, "done")
    assert ordered(order) == "done"


@pytest.mark.parametrize("lost", [CLOSED, DEPOSED, CUT])
def test_a_request_without_a_response_is_repeated_once(lost: grpc.aio.AioRpcError) -> None:
    order, _ = request_with(lost, "done")
    assert ordered(order) == "done"


def test_a_request_that_crashed_two_leaders_is_not_sent_to_a_third() -> None:
    order, sent = request_with(CLOSED, DEPOSED)
    with pytest.raises(LeadersFailed, match="it is unknown whether it was carried out"):
        ordered(order)
    assert len(sent) == 2


def test_a_request_times_out() -> None:
    async def story() -> None:
        async with master(master_id="m1", leading=True) as fake:
            finder = LeaderFinder([fake.address], random=Random(1))
            with pytest.raises(NoResponse, match=r"the leader m1 has not responded for 0\.2 s"):
                await submit_to_leader(finder, lambda _: asyncio.Event().wait(), timeout_s=0.2)
            await finder.close()

    asyncio.run(story())
