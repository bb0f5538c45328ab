"""No user can occupy all threads of an event loop."""

import asyncio
import gc
import threading
import weakref
from functools import partial

import pytest

from trimast.auth.principal import current_user, working_for
from trimast.process.fair_threads import FairThreads, share_default_threads


def test_calls_that_hang_count_for_their_user_even_after_they_are_cancelled() -> None:
    gate = threading.Event()

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.set_default_executor(FairThreads("test", current_user=current_user))
        started = asyncio.Queue[int]()

        def hang(number: int) -> None:
            loop.call_soon_threadsafe(started.put_nowait, number)
            gate.wait(30)

        with working_for("bob"):
            calls = [loop.run_in_executor(None, partial(hang, number)) for number in range(3)]
        assert await started.get() == 0
        calls[0].cancel()
        calls[1].cancel()
        with working_for("ann"), pytest.raises(ValueError, match="invalid literal"):
            await asyncio.to_thread(int, "x")
        assert started.empty()
        gate.set()
        await calls[2]
        assert await started.get() == 2

    asyncio.run(main())


def test_one_user_cannot_occupy_the_default_threads() -> None:
    gate = threading.Event()

    async def main() -> None:
        share_default_threads(current_user)
        with working_for("bob"):
            calls = asyncio.gather(*(asyncio.to_thread(gate.wait) for _ in range(100)))
        with working_for("ann"):
            other_call = asyncio.create_task(asyncio.to_thread(current_user))
        try:
            assert await asyncio.wait_for(other_call, 20) == "ann"
        finally:
            gate.set()
            await calls

    asyncio.run(main())


def test_a_result_is_freed_without_a_garbage_collection() -> None:
    class Chunk:
        pass

    async def read_chunks() -> int:
        loop = asyncio.get_running_loop()
        chunks = weakref.WeakSet[Chunk]()
        with FairThreads("test") as threads:
            for _ in range(20):
                chunks.add(await loop.run_in_executor(threads, Chunk))
        return len(chunks)

    gc.disable()
    try:
        # The two threads and the event loop may each still hold their last one.
        assert asyncio.run(read_chunks()) <= 3
    finally:
        gc.enable()
