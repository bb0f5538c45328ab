"""Follows a failover: leaves a frozen leader, and resolves requests that were in flight."""

import asyncio
import contextlib
import enum
import itertools
from collections.abc import Awaitable, Callable
from random import Random
from typing import Final, TypeVar

import grpc
import grpc.aio

from trimast.model.backoff import retry_delay_ms
from trimast.net.errors import ANSWERED_TRAILER, UNKNOWN_EFFECT
from trimast.net.grpc.leader_finder import LeaderAddress, LeaderFinder, NoLeader
from trimast.protos.trimast.v1 import cluster_pb2

OVERDUE_INTERVALS: Final = 1.2
"""After this many intervals without a heartbeat, the client looks for another leader."""
QUERY_TIMEOUT_S: Final = 1.0
LEADERS_MAX: Final = 2
"""A request may be what crashed a leader, so it is sent to at most this many leaders."""
RETRY_S: Final = 0.02

ReplyT = TypeVar("ReplyT")
Request = Callable[[grpc.aio.Channel], Awaitable[ReplyT]]


class Failure(enum.Enum):
    """The meaning of an error for a request."""

    NOT_LEADING = enum.auto()
    """The master refused it before it was handled, since another one leads."""
    LOST = enum.auto()
    """The connection or the leadership was lost, so the outcome is unknown."""
    ANSWERED = enum.auto()
    """The leader refused it, or failed with it. The same request must not be sent again."""


def failure_of(error: grpc.aio.AioRpcError) -> Failure:
    match error.code():
        case grpc.StatusCode.FAILED_PRECONDITION:  # Always means: ask another master.
            return Failure.NOT_LEADING
        case grpc.StatusCode.UNAVAILABLE:
            return Failure.LOST
        case grpc.StatusCode.INTERNAL if not _is_from_master(error):
            # This is not a response: gRPC reports it if a connection closes in mid-message.
            return Failure.LOST
        case _:
            return Failure.ANSWERED


def _is_from_master(error: grpc.aio.AioRpcError) -> bool:
    trailers = error.trailing_metadata() or ()
    return any(key == ANSWERED_TRAILER for key, _ in trailers)


class NoResponse(Exception):
    """A request got no response and is not retried. The message describes its outcome."""


class LeadersFailed(NoResponse):
    """The leaders with these ids failed while they handled a request."""

    def __init__(self, leaders: list[str]) -> None:
        names = " and ".join(dict.fromkeys(leaders))  # One may have been restarted in between.
        super().__init__(
            f"{names} failed during this request, and it is unknown whether it was carried out; "
            "check the logs for the cause before you retry"
        )
        self.leaders = leaders


async def submit_to_leader[ReplyT](
    finder: LeaderFinder, request: Request[ReplyT], *, timeout_s: float
) -> ReplyT:
    """Send an idempotent request, and repeat it once if the leader fails before it responds.

    The request may have caused the failure, so a third attempt could cost the cluster its quorum.

    Args:
        timeout_s: The timeout for finding the leader, and for each response.

    Raises:
        NoLeader: No leader was found in time, and nothing was sent.
        NoResponse: The leader did not respond in time, or it failed.
        AioRpcError: The leader responded with an error.
    """
    failed: list[str] = []
    while len(failed) < LEADERS_MAX:
        try:
            return await _send_once(finder, request, timeout_s)
        except LeadersFailed as error:
            failed += error.leaders
        except NoLeader as error:
            if not failed:
                raise
            raise LeadersFailed(failed) from error
    raise LeadersFailed(failed)


async def _send_once[ReplyT](
    finder: LeaderFinder, ask: Request[ReplyT], timeout_s: float
) -> ReplyT:
    """Send the request to the leader. Raise LeadersFailed if the response is lost."""
    now_s = asyncio.get_running_loop().time
    deadline_s = now_s() + timeout_s
    while True:
        leader = await finder.find(max(0.0, deadline_s - now_s()))
        try:
            async with asyncio.timeout(timeout_s):
                return await ask(finder.channel(leader.grpc))
        except TimeoutError:
            raise NoResponse(
                f"the leader {leader.master_id} has not responded for {timeout_s:g} s; "
                f"{UNKNOWN_EFFECT}"
            ) from None
        except grpc.aio.AioRpcError as error:
            failure = failure_of(error)
            if failure is Failure.LOST:
                raise LeadersFailed([leader.master_id]) from error
            if failure is Failure.ANSWERED or now_s() > deadline_s:
                raise
        await asyncio.sleep(RETRY_S)


class Heartbeats:
    """Tracks the last heartbeat of a leader, which sends one every `interval_s`."""

    def __init__(self, interval_s: float) -> None:
        self._now_s = asyncio.get_running_loop().time
        self._interval_s = interval_s
        self._last_s = self._now_s()

    def received(self, interval_s: float | None = None) -> None:
        """Record a heartbeat, or any other message, of the leader.

        Args:
            interval_s: The time until the next heartbeat, if the leader has announced a new one.
        """
        self._last_s = self._now_s()
        if interval_s is not None:
            self._interval_s = interval_s

    async def overdue(self) -> None:
        """Wait until a heartbeat is overdue."""
        while True:
            left_s = self._last_s + self._interval_s * OVERDUE_INTERVALS - self._now_s()
            if left_s <= 0:
                return
            await asyncio.sleep(left_s)


async def next_leader(
    finder: LeaderFinder, heartbeats: Heartbeats, leader: LeaderAddress
) -> LeaderAddress:
    """Wait until another master leads a later epoch than `leader`, and return it.

    Searches when another master reports a later epoch, or when heartbeats of `leader` are overdue.
    """
    reported = asyncio.create_task(wait_for_later_epoch(finder, leader))
    try:
        while True:
            await _either(reported, heartbeats)
            with contextlib.suppress(NoLeader):
                return await finder.find(QUERY_TIMEOUT_S, epoch_min=leader.epoch + 1)
    finally:
        reported.cancel()


async def _either(reported: asyncio.Task[None], heartbeats: Heartbeats) -> None:
    overdue = asyncio.create_task(heartbeats.overdue())
    try:
        await asyncio.wait([reported, overdue], return_when=asyncio.FIRST_COMPLETED)
    finally:
        overdue.cancel()


QUERY_RETRY_S: Final = 600.0
"""Timeout of one call, since firewalls may drop idle connections."""
FIRST_WAIT_MS: Final = 200
WAIT_MAX_MS: Final = 30_000
CONNECT_WITHIN_S: Final = 5.0
"""The window in which agents open additional connections after a failover, at random times.

The delay leaves the first moments to the links to the new leader.
"""


async def wait_for_later_epoch(finder: LeaderFinder, leader: LeaderAddress) -> None:
    """Return when a master reports an epoch after that of `leader`.

    One call is open at a time, to any master except the leader.
    """
    random = Random()
    for attempt in itertools.count():
        others = [address for address in finder.addresses if address != leader.grpc]
        connected = [address for address in finder.connected() if address in others]
        if not connected:
            await asyncio.sleep(random.uniform(0, CONNECT_WITHIN_S))
        left = [address for address in others if address not in connected]
        for address in (*connected, *random.sample(left, len(left))):
            if await _watch_master(finder, address, leader.epoch):
                return
        wait_ms = retry_delay_ms(attempt, random, first_ms=FIRST_WAIT_MS, max_ms=WAIT_MAX_MS)
        await asyncio.sleep(wait_ms / 1000)


async def _watch_master(finder: LeaderFinder, address: str, epoch: int) -> bool:
    """Watch one master until it reports a later epoch. Return False if the call fails."""
    stub = finder.stub(address)
    while True:
        try:
            async with asyncio.timeout(QUERY_RETRY_S):
                reply = await stub.WatchLeader(cluster_pb2.WatchLeaderRequest(epoch=epoch))
        except TimeoutError:
            continue
        except grpc.aio.AioRpcError:
            return False
        return reply.epoch > epoch
