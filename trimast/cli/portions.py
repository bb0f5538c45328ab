"""Reads streamed listings with a timeout for each batch instead of the whole stream."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any, TypeVar

import grpc
import grpc.aio

ReplyT = TypeVar("ReplyT")


async def portions(
    call: grpc.aio.UnaryStreamCall[Any, ReplyT], *, idle_timeout_s: float
) -> AsyncIterator[ReplyT]:
    """Yield the replies of a streaming call that has no timeout of its own.

    Raises:
        AioRpcError: the master's error, or DEADLINE_EXCEEDED if a batch took too long.
    """
    try:
        while (reply := await _next(call, idle_timeout_s)) is not grpc.aio.EOF:
            yield reply
    finally:
        call.cancel()  # Has no effect if the call has ended.


async def _next(call: grpc.aio.UnaryStreamCall[Any, ReplyT], idle_timeout_s: float) -> Any:
    try:
        async with asyncio.timeout(idle_timeout_s):
            return await call.read()
    except TimeoutError:
        raise grpc.aio.AioRpcError(
            grpc.StatusCode.DEADLINE_EXCEEDED,
            initial_metadata=grpc.aio.Metadata(),
            trailing_metadata=grpc.aio.Metadata(),
            details=f"no response for {idle_timeout_s:g} s",
        ) from None
