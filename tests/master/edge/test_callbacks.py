"""Callbacks of the log can be awaited."""

import asyncio
from collections.abc import Callable

from master.edge.callbacks import await_callback


def test_the_result_is_the_argument_of_the_callback() -> None:
    def ask(tell: Callable[[int], None]) -> None:
        asyncio.get_running_loop().call_soon(tell, 7)

    assert asyncio.run(await_callback(ask)) == 7


def test_a_late_callback_is_ignored() -> None:
    async def story() -> None:
        tells: list[Callable[[int], None]] = []
        asking = asyncio.create_task(await_callback(tells.append))
        await asyncio.sleep(0)
        asking.cancel()
        await asyncio.wait([asking])
        tells[0](7)

    asyncio.run(story())
