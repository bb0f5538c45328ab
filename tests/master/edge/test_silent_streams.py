"""Streams without a first message time out, and make room for others before that."""

import asyncio
from collections.abc import AsyncIterator

import grpc
import pytest

from master.edge.silent_streams import IdleStreamError, IdleStreams


async def _never() -> AsyncIterator[str]:
    await asyncio.Event().wait()
    yield "too late"


async def _says(*messages: str) -> AsyncIterator[str]:
    for message in messages:
        yield message


async def _all(messages: AsyncIterator[str]) -> list[str]:
    return [message async for message in messages]


def test_messages_of_an_active_stream_are_passed_on() -> None:
    async def main() -> None:
        streams = IdleStreams("hello")
        assert await _all(streams.with_deadline(_says("hello", "report"))) == ["hello", "report"]
        assert await _all(streams.with_deadline(_says())) == []
        assert len(streams) == 0

    asyncio.run(main())


def test_a_silent_stream_times_out_with_a_reason() -> None:
    async def main() -> None:
        streams = IdleStreams("hello", timeout_s=0)
        with pytest.raises(IdleStreamError, match="no hello arrived within 0 s") as ended:
            await _all(streams.with_deadline(_never()))
        assert ended.value.code is grpc.StatusCode.DEADLINE_EXCEEDED
        assert len(streams) == 0

    asyncio.run(main())


def test_the_longest_silent_stream_is_displaced_first() -> None:
    async def main() -> None:
        streams = IdleStreams("hello")
        assert not streams.evict_oldest()
        first, second = (
            asyncio.create_task(_all(streams.with_deadline(_never()))) for _ in range(2)
        )
        while len(streams) < 2:  # noqa: ASYNC110
            await asyncio.sleep(0)
        assert streams.evict_oldest()
        with pytest.raises(IdleStreamError, match="another client needed the connection") as ended:
            await first
        assert ended.value.code is grpc.StatusCode.RESOURCE_EXHAUSTED
        assert not second.done()
        assert streams.evict_oldest()
        assert not streams.evict_oldest()
        await asyncio.wait([second])

    asyncio.run(main())


def test_active_streams_are_never_displaced() -> None:
    async def main() -> None:
        async def hello_only() -> AsyncIterator[str]:
            yield "hello"
            await asyncio.Event().wait()

        streams = IdleStreams("hello", timeout_s=0.001)
        messages = streams.with_deadline(hello_only())
        assert await anext(messages) == "hello"
        waiting = asyncio.ensure_future(anext(messages))
        done, _ = await asyncio.wait([waiting], timeout=0.05)
        assert not done
        assert not streams.evict_oldest()
        waiting.cancel()

    asyncio.run(main())
