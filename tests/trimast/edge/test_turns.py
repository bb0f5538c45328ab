"""Concurrent work is spread over several turns of the event loop."""

import asyncio
import itertools

from trimast.edge.turns import Throttle


class ATurnCounter:
    """Counts turns of the event loop."""

    def __init__(self) -> None:
        self.turn = 0
        self._next()

    def _next(self) -> None:
        self.turn += 1
        self._handle = asyncio.get_running_loop().call_soon(self._next)

    def stop(self) -> None:
        self._handle.cancel()


async def in_which_turns(turns: Throttle, count: int) -> list[tuple[int, int]]:
    """The workers in the order of their work, each with the turn of the event loop."""
    counter = ATurnCounter()
    worked: list[tuple[int, int]] = []

    async def work(number: int) -> None:
        await turns.acquire()
        worked.append((number, counter.turn))

    await asyncio.gather(*(work(number) for number in range(count)))
    counter.stop()
    return worked


def test_work_beyond_the_length_of_a_turn_waits_for_the_next_one() -> None:
    async def main() -> None:
        worked = await in_which_turns(Throttle(slice_s=0.0), 20)
        assert [number for number, _ in worked] == list(range(20))
        together = [len(list(group)) for _, group in itertools.groupby(turn for _, turn in worked)]
        assert max(together) <= 4
        assert len(together) >= 5

    asyncio.run(main())


def test_little_work_is_done_in_one_turn() -> None:
    async def main() -> None:
        worked = await in_which_turns(Throttle(slice_s=60.0), 20)
        assert {turn for _, turn in worked} == {worked[0][1]}

    asyncio.run(main())


def test_a_cancelled_waiter_does_not_block_others() -> None:
    async def main() -> None:
        turns = Throttle(slice_s=0.0)
        first, second = (asyncio.create_task(turns.acquire()) for _ in range(2))
        await asyncio.sleep(0)
        first.cancel()
        async with asyncio.timeout(5):
            await second

    asyncio.run(main())
