"""Users share the threads that parse large requests."""

import asyncio
import threading

from trimast.auth.principal import acting_for, unrestricted
from trimast.net.large_input import LARGE_BYTES, read_input


def test_one_user_cannot_occupy_all_threads() -> None:
    finish = threading.Event()

    async def compete() -> None:
        with acting_for(unrestricted("user-b")):
            slow = [asyncio.create_task(read_input(LARGE_BYTES, finish.wait)) for _ in range(100)]
        await asyncio.sleep(0)
        try:
            with acting_for(unrestricted("user-a")):
                assert await asyncio.wait_for(read_input(LARGE_BYTES, int, "7"), 20) == 7
        finally:
            finish.set()
            await asyncio.gather(*slow)

    asyncio.run(compete())
