"""Input waits only for room that returns, and otherwise fails with the room in its message."""

import asyncio
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.harness.agent.job_tasks import KEY
from trimast.agent.disk.input_room import InputRoom
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.fetcher.settings import FetchFailed, NoSpace, Unavailable
from trimast.agent.sandbox.fetcher.start_wait import NO_WAIT
from trimast.model.ids import LaunchId
from trimast.model.units import MIB

ATTEMPTS_MAX = 1_000


class FakeDisk:
    """A disk with room for 20 files, of which batch tasks may hold some."""

    def __init__(self) -> None:
        self.free_files = 20
        self.holders: dict[LaunchId, Size] = {}
        self.has_greedy_user = False
        self.overflow_count = 0
        self.eviction: asyncio.Future[int] | None = None
        self._room = InputRoom(self, self._free_caches)

    async def _free_caches(self, _user: str) -> None:
        await asyncio.sleep(0)
        if self.eviction is not None:
            self.free_files += await self.eviction

    def read_room(self) -> Size:
        return Size(MIB, self.free_files - sum(size.files for size in self.holders.values()))

    def is_filled_by_others(self, _user: str) -> bool:
        return self.has_greedy_user

    async def measure_batch_tasks(self) -> dict[LaunchId, Size]:
        return self.holders

    async def record_overflow(self, _user: str) -> None:
        self.overflow_count += 1

    async def run(self, file_count: int, fence: int = 5) -> str:
        """Launch an instance again whenever it is declined, and return its outcome."""
        for _ in range(ATTEMPTS_MAX):
            try:
                with suppress(Unavailable):
                    return await self._room.provide(
                        lambda: self._write(file_count),
                        launch=LaunchId(KEY, fence),
                        user="bob",
                        content=file_count,
                        wait=NO_WAIT,
                    )
            except FetchFailed as error:
                return str(error)
            await asyncio.sleep(0)
        return "waiting"

    async def _write(self, file_count: int) -> str:
        for written in range(file_count):
            if not self.read_room().files:
                self.free_files += written
                raise NoSpace
            self.free_files -= 1
            await asyncio.sleep(0)
        self.free_files += file_count
        return "done"


@given(st.lists(st.integers(1, 18) | st.integers(21, 40), min_size=1, max_size=5))
def test_of_overlapping_inputs_exactly_the_oversized_fail(file_counts: list[int]) -> None:
    async def main() -> list[str]:
        return await asyncio.gather(*map(FakeDisk().run, file_counts, range(5)))

    for file_count, outcome in zip(file_counts, asyncio.run(main()), strict=True):
        assert ("done" if file_count <= 20 else "has room for 1.0 MiB in") in outcome


@pytest.mark.parametrize(("later_fences", "outcome"), [([], "done"), ([9], "in 10 files")])
def test_input_waits_only_for_earlier_tasks(later_fences: list[int], outcome: str) -> None:
    disk = FakeDisk()
    disk.holders = {LaunchId(KEY, 1): Size(0, 10)}
    assert asyncio.run(disk.run(15)) == "waiting"
    assert disk.overflow_count == 2
    disk.holders = {LaunchId(KEY, fence): Size(0, 10) for fence in later_fences}
    assert outcome in asyncio.run(disk.run(15))


def test_input_does_not_fail_for_a_user_who_exceeds_their_share() -> None:
    disk = FakeDisk()
    disk.has_greedy_user = True
    assert asyncio.run(disk.run(21)) == "waiting"


@pytest.mark.parametrize(("freed", "outcome"), [(10, "done"), (0, "in 20 files")])
def test_input_returns_to_the_queue_during_a_slow_eviction_and_is_judged_afterwards(
    freed: int, outcome: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        disk = FakeDisk()
        disk.eviction = asyncio.Future()
        assert await asyncio.wait_for(disk.run(25), 30) == "waiting"
        assert disk.overflow_count == 1
        disk.eviction.set_result(freed)
        assert outcome in await disk.run(25)

    monkeypatch.setattr("trimast.agent.disk.input_room.CLEANUP_WAIT_S", 0)
    asyncio.run(main())


def test_input_waits_for_a_slow_eviction_if_too_many_are_unfinished(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def main() -> None:
        disk = FakeDisk()
        disk.eviction = asyncio.Future()
        assert await disk.run(25) == "waiting"
        second = asyncio.create_task(disk.run(26, fence=6))
        for _ in range(2):  # In this time, the second input would use up its attempts.
            assert await disk.run(25) == "waiting"
        assert not second.done()
        disk.eviction.set_result(10)
        assert await second == "done"

    monkeypatch.setattr("trimast.agent.disk.input_room.CLEANUP_WAIT_S", 0)
    monkeypatch.setattr("trimast.agent.disk.input_room.CLEANUPS_MAX", 1)
    asyncio.run(main())
