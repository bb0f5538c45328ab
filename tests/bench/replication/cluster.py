"""Interface of a cluster of three processes that the benchmarks compare."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Protocol

import grpc.aio

NAMES = ("a", "b", "c")


class Cluster(Protocol):
    """A cluster of three processes that commits writes.

    Attributes:
        title: its name in tables.
        put_method: the unary call that returns once the write is committed.
    """

    title: str
    put_method: str

    def put_request(self, value: bytes) -> bytes: ...

    def is_committed(self, response: bytes) -> bool: ...

    def address(self, name: str) -> str:
        """The gRPC address of this member."""

    async def start(self) -> None:
        """Start all members. Returns when one leads and the others follow."""

    async def leader(self) -> str | None:
        """Return the leader, or None if there is no leader or no member responds."""

    async def wait_until_whole(self) -> str:
        """Wait until all members follow the returned leader."""

    def start_one(self, name: str) -> None: ...

    def kill(self, name: str) -> None: ...

    def signal(self, name: str, number: int) -> None: ...

    def end(self) -> None:
        """Kill all processes."""


async def call(address: str, method: str, request: bytes, *, timeout_s: float) -> bytes:
    """Returns the response as bytes. Raises `grpc.aio.AioRpcError`."""
    async with grpc.aio.insecure_channel(address) as channel:
        return await unary(channel, method)(request, timeout=timeout_s)


def unary(channel: grpc.aio.Channel, method: str) -> grpc.aio.UnaryUnaryMultiCallable[bytes, bytes]:
    """A unary call with bytes as request and response."""
    return channel.unary_unary(method, None, None)


@asynccontextmanager
async def up(cluster: Cluster | None) -> AsyncIterator[None]:
    try:
        if cluster is not None:
            await cluster.start()
        yield
    finally:
        if cluster is not None:
            cluster.end()
