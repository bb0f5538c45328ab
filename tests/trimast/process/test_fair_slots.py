"""No user can exhaust a pool of slots."""

import asyncio

import pytest

from trimast.process.fair_slots import FairSlots, NoFreeSlot


def take_all(slots: FairSlots, user: str) -> int:
    taken = 0
    while slots.has_room(user):
        slots.acquire_nowait(user)
        taken += 1
    return taken


def test_each_user_gets_half_of_the_free_slots() -> None:
    slots = FairSlots("downloads", 16)
    assert [take_all(slots, user) for user in "abcdef"] == [8, 4, 2, 1, 1, 0]


def test_a_refusal_names_the_user_and_the_limit() -> None:
    slots = FairSlots("downloads", 16, per_user_max=3)
    take_all(slots, "a")
    with pytest.raises(NoFreeSlot, match=r"a has reached the limit of downloads \(3\)"):
        slots.acquire_nowait("a")


def test_waiting_users_take_turns() -> None:
    async def main() -> None:
        slots = FairSlots("downloads", 1)
        served = []

        async def work(user: str) -> None:
            async with slots.hold(user):
                served.append(user)
                await asyncio.sleep(0)

        await asyncio.gather(*map(work, "aaaabb"))
        assert "".join(served) == "aababa"

    asyncio.run(main())


@pytest.mark.parametrize("is_granted_first", [False, True])
def test_a_cancelled_waiter_leaks_no_slot(is_granted_first: bool) -> None:
    async def main() -> None:
        slots = FairSlots("downloads", 1)
        with slots.hold_nowait("a"):
            waiter = asyncio.create_task(slots.acquire("b"))
            await asyncio.sleep(0)
            if not is_granted_first:
                waiter.cancel()
        waiter.cancel()
        await asyncio.wait([waiter])
        assert take_all(slots, "c") == 1

    asyncio.run(main())
