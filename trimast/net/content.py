"""Uploads job files to the masters, and downloads them."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from typing import Final

import grpc
import grpc.aio

from protos.trimast.v1 import cluster_pb2, content_pb2, content_pb2_grpc
from trimast.net.leader_finder import LeaderFinder

PIECE_BYTES: Final = 1024 * 1024
CONTENT_BYTES_MAX: Final = 64 * 1024 * 1024
"""The maximum size of one file."""
OTHERS_S: Final = 0.2
"""How long to wait for the other masters once a majority has a file. They fetch it later."""
ROUNDS: Final = 20
ROUND_S: Final = 0.5


class ContentRefused(Exception):
    """Too few masters have stored the file."""


class ContentMissing(Exception):
    """No master has the file."""


async def store_content(finder: LeaderFinder, data: bytes, timeout_s: float) -> str:
    """Store a file on a majority of the masters, so that it outlives each of them.

    They delete it an hour after the last job that needs it has finished, or when space is short.

    Returns:
        The URI for the agents that need it.

    Raises:
        ContentRefused
        NoLeader: no master leads in time.
    """
    leader = await finder.find(timeout_s)
    known = await finder.stub(leader.grpc).GetLeader(cluster_pb2.GetLeaderRequest())
    channels = [
        finder.channel(leader.grpc if master.id == leader.master_id else master.grpc)
        for master in known.masters
    ]
    waiting = {asyncio.create_task(_put(channel, data, timeout_s)) for channel in channels}
    stored: list[str] = []
    errors: list[str] = []
    try:
        while waiting:
            wait_s = OTHERS_S if 2 * len(stored) > len(channels) else None
            done, waiting = await asyncio.wait(
                waiting, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED
            )
            if not done:
                break
            for task in done:
                try:
                    stored.append(task.result())
                except grpc.aio.AioRpcError as error:
                    errors.append(error.details() or error.code().name)
    finally:
        for task in waiting:
            task.cancel()
    if 2 * len(stored) <= len(channels):
        raise ContentRefused(f"too few masters have stored the files of the job: {errors[0]}")
    return f"trimast:#sha256={stored[0]}"


async def _put(channel: grpc.aio.Channel, data: bytes, timeout_s: float) -> str:
    stub = content_pb2_grpc.ContentStub(channel)
    return (await stub.Put(_pieces(data), timeout=timeout_s)).sha256


def _pieces(data: bytes) -> Iterator[content_pb2.ContentChunk]:
    for begin in range(0, len(data), PIECE_BYTES):
        yield content_pb2.ContentChunk(data=data[begin : begin + PIECE_BYTES])


async def read_content(
    masters: Mapping[str, grpc.aio.Channel], sha256: str, *, rounds: int = ROUNDS
) -> AsyncIterator[bytes]:
    """Read a file from any master. If one fails in the middle, the next one continues.

    Args:
        masters: channels, by name.
        rounds: how often to ask all of them while some cannot be reached.

    Raises:
        ContentMissing
    """
    offset = 0
    errors: dict[str, str] = {}
    for _ in range(rounds):
        are_sure = True
        for name, channel in masters.items():
            request = content_pb2.GetContentRequest(sha256=sha256, offset=offset)
            try:
                async for piece in content_pb2_grpc.ContentStub(channel).Get(request):
                    offset += len(piece.data)
                    yield piece.data
            except grpc.aio.AioRpcError as error:
                errors[name] = error.details() or error.code().name
                are_sure &= error.code() is grpc.StatusCode.NOT_FOUND
            else:
                return
        if are_sure:
            break
        await asyncio.sleep(ROUND_S)
    raise ContentMissing(f"no master has it: {'; '.join(_shown(errors))}")


def _shown(errors: Mapping[str, str]) -> Iterable[str]:
    return (f"{name}: {message}" for name, message in errors.items())
