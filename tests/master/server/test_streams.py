"""Streams keep their order, and end on errors and for slow readers."""

import asyncio
import weakref
from collections.abc import AsyncIterator

import grpc
import pytest

from tests.harness.conditions import until
from trimast.master.server.streams import (
    BATCH_MAX,
    MESSAGES_MAX,
    IdleStreamError,
    IdleStreams,
    Outbox,
    ReadAhead,
    SlowReader,
    Streams,
)


async def never() -> AsyncIterator[str]:
    await asyncio.Event().wait()
    yield ""


async def ignore(text: str) -> None:
    pass


async def these(*texts: str) -> AsyncIterator[str]:
    for text in texts:
        yield text


def test_queued_messages_are_sent_together_and_in_order() -> None:
    async def story() -> list[list[str]]:
        streams: Streams[str] = Streams()
        number = streams.new_number()
        batches: list[list[str]] = []
        talk = streams.exchange(number, never(), ignore)
        first = asyncio.ensure_future(anext(talk))
        await asyncio.sleep(0)
        streams.put(number, "a")
        streams.put(number, "b")
        batches.append(await first)
        streams.put(number, "c")
        streams.close(number)
        batches += [batch async for batch in talk]
        assert len(streams) == 0
        return batches

    assert asyncio.run(story()) == [["a", "b"], ["c"]]


def test_a_stream_ends_when_the_client_closes_it() -> None:
    heard: list[str] = []

    async def hear(text: str) -> None:
        heard.append(text)

    async def story() -> None:
        streams: Streams[str] = Streams()
        talk = streams.exchange(streams.new_number(), these("x", "y"), hear)
        assert [batch async for batch in talk] == []

    asyncio.run(story())
    assert heard == ["x", "y"]


def test_an_invalid_message_closes_its_stream() -> None:
    async def refuse(text: str) -> None:
        raise ValueError(text)

    async def story() -> None:
        streams: Streams[str] = Streams()
        async for _ in streams.exchange(streams.new_number(), these("bad"), refuse):
            pass

    with pytest.raises(ValueError, match="bad"):
        asyncio.run(story())


def test_slow_readers_are_disconnected() -> None:
    async def story() -> None:
        outbox: Outbox[int] = Outbox(messages_max=3)
        for number in range(4):
            outbox.put(number)
        assert outbox.overflowed
        assert [batch async for batch in outbox.batches()] == []

        streams: Streams[int] = Streams()
        number = streams.new_number()
        talk = streams.exchange(number, never(), ignore)
        first = asyncio.ensure_future(anext(talk))
        await asyncio.sleep(0)
        for message in range(MESSAGES_MAX + 1):
            streams.put(number, message)
        await first

    with pytest.raises(SlowReader):
        asyncio.run(story())


def test_messages_to_a_closed_stream_are_dropped() -> None:
    streams: Streams[str] = Streams()
    streams.put(99, "nobody hears this")
    streams.close(99)
    assert len(streams) == 0


def test_the_callback_follows_all_earlier_messages() -> None:
    async def story() -> list[str]:
        seen: list[str] = []
        outbox: Outbox[str] = Outbox()
        outbox.put("a")
        outbox.when_drained(lambda: outbox.put("more"))
        async for batch in outbox.batches():
            seen += batch
            if "more" in batch:
                outbox.close()
        return seen

    assert asyncio.run(story()) == ["a", "more"]


def test_batches_are_limited() -> None:
    async def story() -> list[int]:
        outbox: Outbox[int] = Outbox()
        for number in range(BATCH_MAX + 1):
            outbox.put(number)
        outbox.close()
        return [len(batch) async for batch in outbox.batches()]

    assert asyncio.run(story()) == [BATCH_MAX, 1]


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


def test_an_idle_stream_times_out_with_a_reason() -> None:
    async def main() -> None:
        streams = IdleStreams("hello", timeout_s=0)
        with pytest.raises(IdleStreamError, match="no hello arrived within 0 s") as ended:
            await _all(streams.with_deadline(_never()))
        assert ended.value.code is grpc.StatusCode.DEADLINE_EXCEEDED
        assert len(streams) == 0

    asyncio.run(main())


def test_the_longest_idle_stream_is_displaced_first() -> None:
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
        with pytest.raises(IdleStreamError):
            await second

    asyncio.run(main())


def test_a_stream_that_is_displaced_while_its_hello_arrives_is_closed() -> None:
    async def main() -> None:
        arrived = asyncio.Event()

        async def late_hello() -> AsyncIterator[str]:
            await arrived.wait()
            yield "hello"

        streams = IdleStreams("hello")
        reader = asyncio.create_task(_all(streams.with_deadline(late_hello())))
        await until(lambda: len(streams) == 1)
        arrived.set()
        assert streams.evict_oldest()
        with pytest.raises(IdleStreamError, match="another client needed the connection"):
            await reader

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


def test_an_open_stream_does_not_keep_its_first_message() -> None:
    async def words() -> AsyncIterator[set[str]]:
        yield {"hello"}  # Unlike strings, sets can have weak references.
        yield {"report"}

    async def main() -> None:
        stream = words()

        async def read_first() -> set[str]:
            return await anext(stream)

        messages = IdleStreams("hello").with_deadline(ReadAhead(read_first(), stream))
        first = weakref.ref(await anext(messages))
        assert first() == {"hello"}
        assert await anext(messages) == {"report"}
        await asyncio.sleep(0)  # The event loop holds the task that has woken this one.
        assert first() is None
        assert await anext(messages, None) is None

    asyncio.run(main())


def test_a_long_response_that_sends_nothing_lets_the_event_loop_run() -> None:
    steps: list[str] = []
    outbox = Outbox[str]()

    def examine_first_part() -> None:
        asyncio.get_running_loop().call_soon(steps.append, "other work")
        outbox.when_drained(outbox.close)

    async def story() -> None:
        outbox.when_drained(examine_first_part)
        assert [batch async for batch in outbox.batches()] == []
        assert steps == ["other work"]

    asyncio.run(story())
