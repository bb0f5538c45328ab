"""Tells input that must wait for room from input that is too large for this agent.

The size of an archive or an environment is unknown until it is complete. So input that has run out
of room gets a try without competitors, and then waits only for room that is certain to return.
See docs/decisions/0144-who-pays-for-a-full-disk.md.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Hashable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final, Protocol, TypeVar

from trimast.agent.environments.memos import Memo
from trimast.agent.sandbox.collector.collector import UNLIMITED
from trimast.agent.sandbox.contents import Size, sum_sizes
from trimast.agent.sandbox.fetcher.settings import FetchFailed, NoSpace, ReserveReached, Unavailable
from trimast.agent.sandbox.fetcher.start_wait import StartWait
from trimast.model.ids import LaunchId
from trimast.model.units import format_mib

SHORTAGES_MAX: Final = 10_000
UNDECIDED_S: Final = 86_400.0
"""How long a shortage is remembered while its instances wait in the queue."""
DECIDED_S: Final = 60.0
"""How long further instances share the outcome. The file at a URL may change afterwards."""
GAIN_MIN: Final = 1 / 16
"""The fraction by which the room must grow to be worth another try, which may fill the disk."""
CLEANUP_WAIT_S: Final = 2.0
"""How long a first try waits for the caches, since their users choose how long that takes."""
CLEANUPS_MAX: Final = 64
"""With more unfinished cleanups, a first try waits for its own, so that they cannot pile up."""

T = TypeVar("T")


class Disk(Protocol):
    """The part of `DiskGuard` that knows who holds the room."""

    def read_room(self) -> Size: ...

    def is_filled_by_others(self, user: str) -> bool: ...

    async def measure_batch_tasks(self) -> Mapping[LaunchId, Size]: ...

    async def record_overflow(self, user: str) -> None: ...


@dataclass(slots=True)
class _Shortage:
    """What is known about an input that has run out of room.

    Attributes:
        last_fence: It waits for no later launch, since a busy agent always has another one.
        too_little: The room in which it did not fit by itself, or None if that was not tried.
        rivals: The launches that were writing their input, or cleaning up after it, when it last
            ran out of room.
    """

    last_fence: int
    too_little: Size | None = None
    rivals: frozenset[LaunchId] = frozenset()
    is_decided: bool = False


class InputRoom:
    """The inputs that have run out of room on this agent.

    Args:
        free_caches: Deletes the cached files that may give way to the input of a user.
    """

    def __init__(self, disk: Disk, free_caches: Callable[[str], Awaitable[None]]) -> None:
        self._disk = disk
        self._free_caches = free_caches
        self._shortages = Memo[_Shortage](time.monotonic, SHORTAGES_MAX)
        self._turn = asyncio.Lock()
        self._first_tries: set[LaunchId] = set()
        self._cleanups: dict[asyncio.Future[None], LaunchId] = {}
        self._overflow_count = 0

    def close(self) -> None:
        """Cancel the cleanups that continue in the background."""
        for cleanup in self._cleanups:
            cleanup.cancel()

    async def provide(
        self,
        step: Callable[[], Awaitable[T]],
        *,
        launch: LaunchId,
        user: str,
        content: Hashable,
        wait: StartWait,
    ) -> T:
        """Run a step that writes input to the disk.

        Args:
            step: It is called at most once. If it raises NoSpace, it leaves files only in caches.
            content: Equal for launches that need the same input.

        Raises:
            Unavailable: The input may fit later, or on another agent.
            FetchFailed: The input is too large. The message names the room.
        """
        key = (user, hash(content))
        shortage = self._shortages.get(key)
        if shortage is None:
            return await self._try_first(step, key, launch, user)
        await wait.retry(partial(self._check_room, key, shortage, launch, user))
        with wait.report_if_slow("its input has run out of room, and is being tried again"):
            async with self._turn:
                result = await self._try_alone(step, shortage, user)
        shortage.last_fence = UNLIMITED  # It can fit, so every task is worth waiting for.
        self._decide(key, shortage)
        return result

    async def _try_first(
        self, step: Callable[[], Awaitable[T]], key: Hashable, launch: LaunchId, user: str
    ) -> T:
        self._first_tries.add(launch)
        try:
            return await step()
        except NoSpace as error:
            await self._record_overflow(user, error)
            await self._begin_cleanup(launch, user)
        finally:
            self._first_tries.remove(launch)
        holders = await self._disk.measure_batch_tasks()
        if self._shortages.get(key) is None:
            last_fence = max(holder.fence for holder in (launch, *holders))
            shortage = _Shortage(last_fence, rivals=self._list_rivals())
            self._shortages.put(key, shortage, UNDECIDED_S)
        # The masters prefer other agents now, so the instance can fail only if it comes back.
        raise Unavailable(_describe(self._disk.read_room()))

    async def _check_room(
        self, key: Hashable, shortage: _Shortage, launch: LaunchId, user: str
    ) -> None:
        """Return if another try may succeed. Raises Unavailable, FetchFailed."""
        sizes = await self._disk.measure_batch_tasks()
        room = self._disk.read_room()
        if shortage.rivals & self._list_rivals():
            raise Unavailable(_describe(room))
        if shortage.too_little is None or _may_fit(shortage, room):
            return
        returning = (
            size
            for holder, size in sizes.items()
            if holder != launch and holder.fence <= shortage.last_fence
        )
        future_room = shortage.too_little.plus(sum_sizes(returning))
        is_contended = self._turn.locked() or self._disk.is_filled_by_others(user)
        if is_contended or _may_fit(shortage, future_room):
            raise Unavailable(_describe(room))
        self._decide(key, shortage)
        remedy = "make it smaller, free some space there, or choose an agent with a larger disk"
        raise FetchFailed(f"{_describe(room)}; {remedy}")

    async def _try_alone(
        self, step: Callable[[], Awaitable[T]], shortage: _Shortage, user: str
    ) -> T:
        room = self._disk.read_room()
        overflows_before = self._overflow_count
        if _may_fit(shortage, room):
            try:
                return await step()
            except NoSpace as error:
                await self._record_overflow(user, error)
            # The input may fail for the room that remains, so every eviction must have finished.
            await self._free_caches(user)
            shortage.rivals = self._list_rivals()
            # Inputs that have filled the disk together may each fit alone.
            if self._overflow_count == overflows_before + 1:
                shortage.too_little = room.at_most(self._disk.read_room())
        raise Unavailable(_describe(room))

    async def _record_overflow(self, user: str, error: NoSpace) -> None:
        self._overflow_count += 1
        if not isinstance(error, ReserveReached):
            await self._disk.record_overflow(user)

    async def _begin_cleanup(self, launch: LaunchId, user: str) -> None:
        """Free the caches, in the background if that is slow. The launch is a rival until then."""
        cleanup = asyncio.ensure_future(self._free_caches(user))
        self._cleanups[cleanup] = launch
        cleanup.add_done_callback(self._cleanups.pop)
        timeout_s = CLEANUP_WAIT_S if len(self._cleanups) <= CLEANUPS_MAX else None
        await asyncio.wait([cleanup], timeout=timeout_s)
        if cleanup.done():
            cleanup.result()

    def _list_rivals(self) -> frozenset[LaunchId]:
        return frozenset({*self._first_tries, *self._cleanups.values()})

    def _decide(self, key: Hashable, shortage: _Shortage) -> None:
        if not shortage.is_decided:
            shortage.is_decided = True
            self._shortages.put(key, shortage, DECIDED_S)


def _may_fit(shortage: _Shortage, room: Size) -> bool:
    if shortage.too_little is None:
        return True
    amounts = zip(room, shortage.too_little, strict=True)
    return any(amount > (1 + GAIN_MIN) * too_little for amount, too_little in amounts)


def _describe(room: Size) -> str:
    amount = format_mib(room.bytes)
    if room.files < UNLIMITED:
        amount += f" in {room.files} files"
    return f"its files, image or environment do not fit: the agent's disk has room for {amount}"
