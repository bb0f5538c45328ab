"""No user can occupy all threads of an event loop."""

import asyncio
import threading
from functools import partial

import pytest

from trimast.auth.principal import current_principal, working_for
from trimast.process.fair_threads import FairThreads


def test_calls_that_hang_count_for_their_user_even_after_they_are_cancelled() -> None:
    gate = threading.Event()

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.set_default_executor(FairThreads(2, lambda: current_principal().by))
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
