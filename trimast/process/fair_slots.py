"""A pool of slots that users share, and that no user can exhaust.

A user gets another slot only while they hold fewer slots than are free. So one user gets at most
half of the pool, the next one half of the rest, and a user without slots gets any free slot.
Source: Choudhury and Hahne, "Dynamic Queue Length Thresholds for Shared-Memory Packet Switches",
IEEE/ACM Transactions on Networking, 1998.
"""

import asyncio
import sys
from collections import Counter, OrderedDict
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Final

UNLIMITED: Final = sys.maxsize


class NoFreeSlot(Exception):
    """A user holds their whole share of a pool, or the pool is full."""


class FairSlots:
    """Counts the slots of each user. It belongs to one event loop, and is not thread-safe.

    Args:
        name: What occupies the slots, in the plural, for error messages.
        slots_max: The size of the pool.
        per_user_max: A limit for each user that applies however many slots are free.
    """

    def __init__(self, name: str, slots_max: int, *, per_user_max: int = UNLIMITED) -> None:
        self._name = name
        self._free = slots_max
        self.per_user_max = per_user_max
        self._held = Counter[str]()
        self._waiters: dict[str, OrderedDict[asyncio.Future[None], None]] = {}

    def has_room(self, user: str) -> bool:
        """Return whether the user can get a slot without waiting."""
        return self._held[user] < min(self._free, self.per_user_max)

    @asynccontextmanager
    async def hold(self, user: str) -> AsyncIterator[None]:
        """Wait for a slot, and hold it during the block."""
        await self.acquire(user)
        try:
            yield
        finally:
            self.release(user)

    @contextmanager
    def hold_nowait(self, user: str) -> Iterator[None]:
        """Hold a slot during the block. Raises NoFreeSlot."""
        self.acquire_nowait(user)
        try:
            yield
        finally:
            self.release(user)

    def acquire_nowait(self, user: str) -> None:
        """Take a slot, which the caller must release. Raises NoFreeSlot."""
        if not self._free:
            raise NoFreeSlot(f"there are too many {self._name}; try again later")
        if not self.has_room(user):
            who = user or "the caller"
            raise NoFreeSlot(f"{who} has reached the limit of {self._name} ({self._held[user]})")
        self._held[user] += 1
        self._free -= 1

    async def acquire(self, user: str) -> None:
        """Wait for a slot, which the caller must release. A user's calls are served in order.

        The caller bounds the number of waiting calls, and their time.
        """
        # This overtakes nobody, because `release` leaves no user waiting who has room.
        if self.has_room(user):
            self.acquire_nowait(user)
            return
        granted = asyncio.get_running_loop().create_future()
        self._waiters.setdefault(user, OrderedDict())[granted] = None
        try:
            await granted
        except asyncio.CancelledError:
            if granted.cancelled():
                self._remove_waiter(user, granted)
            else:
                self.release(user)
            raise

    def release(self, user: str) -> None:
        """Return a slot. The waiting user who holds the fewest slots is served first."""
        assert self._held[user] > 0
        self._free += 1
        self._held[user] -= 1
        if not self._held[user]:
            del self._held[user]
        self._serve_waiters()

    def _serve_waiters(self) -> None:
        while self._waiters:
            user = min(self._waiters, key=self._held.__getitem__)
            if not self.has_room(user):
                return
            granted = next(iter(self._waiters[user]))
            self._remove_waiter(user, granted)
            if not granted.cancelled():
                self.acquire_nowait(user)
                granted.set_result(None)

    def _remove_waiter(self, user: str, granted: asyncio.Future[None]) -> None:
        # The user moves to the end, so that users with equally many slots take turns.
        waiters = self._waiters.pop(user, OrderedDict())
        waiters.pop(granted, None)
        if waiters:
            self._waiters[user] = waiters
