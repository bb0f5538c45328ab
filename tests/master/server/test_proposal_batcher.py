"""Single items are passed on at once, bursts together after a short pause."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable

from tests.harness.virtual_time_loop import run_in_virtual_time
from trimast.master.server.leadership import (
    DEFERRED_MAX_S,
    DELAY_MAX_S,
    PER_ITERATION_MAX,
    ProposalBatcher,
)


class Receiver:
    """Records what was passed on, and when."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.began_s = self.loop.time()
        self.pacing: ProposalBatcher[int] = ProposalBatcher(self.hand_on)
        self.went: list[tuple[int, int]] = []

    def hand_on(self, item: int) -> None:
        self.went.append((round((self.loop.time() - self.began_s) * 1000), item))


def story(tell: Callable[[Receiver], Awaitable[None]]) -> None:
    async def run_story() -> None:
        await tell(Receiver())

    run_in_virtual_time(run_story())


def test_a_single_item_is_passed_on_at_once() -> None:
    async def tell(receiver: Receiver) -> None:
        for number in range(3):
            receiver.pacing.put(number)
            await asyncio.sleep(0.002)
        assert receiver.went == [(0, 0), (2, 1), (4, 2)]

    story(tell)


def test_items_of_one_iteration_are_passed_on_together() -> None:
    async def tell(receiver: Receiver) -> None:
        for number in range(3):
            receiver.pacing.put(number)
        assert receiver.went == [(0, 0), (0, 1), (0, 2)]

    story(tell)


def test_later_items_wait_and_keep_their_order() -> None:
    async def tell(receiver: Receiver) -> None:
        receiver.pacing.put(0)
        receiver.pacing.put(1)
        await asyncio.sleep(0)
        for number in range(2, 100):
            receiver.pacing.put(number)
        await asyncio.sleep(0.002)
        assert receiver.went == [(0, 0), (0, 1), *((2, number) for number in range(2, 100))]

    story(tell)


def test_the_pause_is_limited() -> None:
    async def tell(receiver: Receiver) -> None:
        for number in range(PER_ITERATION_MAX):
            receiver.pacing.put(number)
        await asyncio.sleep(0)
        receiver.pacing.put(1_000)
        await asyncio.sleep(DELAY_MAX_S)
        assert receiver.went[-1] == (round(DELAY_MAX_S * 1000), 1_000)

    story(tell)


def test_many_items_are_passed_on_in_batches() -> None:
    async def tell(receiver: Receiver) -> None:
        for number in range(3 * PER_ITERATION_MAX):
            receiver.pacing.put(number)
        await asyncio.sleep(1)
        assert [item for _, item in receiver.went] == list(range(3 * PER_ITERATION_MAX))
        pause_ms = round(DELAY_MAX_S * 1000)
        parts = Counter(at_ms for at_ms, _ in receiver.went)
        assert parts == dict.fromkeys((0, pause_ms, 2 * pause_ms), PER_ITERATION_MAX)

    story(tell)


def test_deferred_items_go_with_the_next_other_item_and_do_not_lengthen_the_pause() -> None:
    async def tell(receiver: Receiver) -> None:
        for number in range(5):
            receiver.pacing.defer(number)
        await asyncio.sleep(0.005)
        receiver.pacing.put(5)
        await asyncio.sleep(0.002)
        receiver.pacing.put(6)
        assert receiver.went == [*((5, number) for number in range(6)), (7, 6)]

    story(tell)


def test_deferred_items_go_alone_if_no_other_item_follows() -> None:
    async def tell(receiver: Receiver) -> None:
        receiver.pacing.defer(0)
        await asyncio.sleep(1)
        assert receiver.went == [(round(DEFERRED_MAX_S * 1000), 0)]

    story(tell)


def test_many_deferred_items_are_passed_on_in_batches() -> None:
    async def tell(receiver: Receiver) -> None:
        for number in range(10 * PER_ITERATION_MAX):
            receiver.pacing.defer(number)
        await asyncio.sleep(1)
        assert [item for _, item in receiver.went] == list(range(10 * PER_ITERATION_MAX))
        assert max(Counter(at_ms for at_ms, _ in receiver.went).values()) <= 2 * PER_ITERATION_MAX

    story(tell)


def test_the_pause_can_be_ended() -> None:
    async def tell(receiver: Receiver) -> None:
        for number in range(5):
            receiver.pacing.put(number)
        await asyncio.sleep(0)
        receiver.pacing.put(5)
        receiver.pacing.end_delay()
        assert receiver.went == [(0, number) for number in range(6)]

    story(tell)


def test_waiting_items_can_be_discarded() -> None:
    async def tell(receiver: Receiver) -> None:
        receiver.pacing.put(0)
        await asyncio.sleep(0)
        receiver.pacing.defer(3)
        receiver.pacing.put(1)
        receiver.pacing.drop()
        await asyncio.sleep(1)
        receiver.pacing.put(2)
        assert [item for _, item in receiver.went] == [0, 2]

    story(tell)


def test_items_added_during_a_batch_follow_it() -> None:
    async def tell(receiver: Receiver) -> None:
        def hand_on(item: int) -> None:
            receiver.hand_on(item)
            if item == 1:
                receiver.pacing.put(3)

        receiver.pacing = ProposalBatcher(hand_on)
        receiver.pacing.put(0)
        await asyncio.sleep(0)
        receiver.pacing.put(1)
        receiver.pacing.put(2)
        await asyncio.sleep(1)
        assert [item for _, item in receiver.went] == [0, 1, 2, 3]

    story(tell)
