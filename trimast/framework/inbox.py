"""The event queue of the scheduler's callbacks. Only the leader's events are bounded."""

import asyncio
from collections import deque
from typing import Generic, TypeVar

ItemT = TypeVar("ItemT")


class Inbox(Generic[ItemT]):
    def __init__(self, items_max: int) -> None:
        self._items_max = items_max
        self._items: deque[ItemT] = deque()
        self._own: deque[ItemT] = deque()
        self._changed = asyncio.Event()
        self._has_room = asyncio.Event()
        self._has_room.set()
        self._is_closed = False

    async def put(self, item: ItemT) -> None:
        """Add an event from the leader, waiting while the queue is full."""
        while len(self._items) >= self._items_max and not self._is_closed:
            self._has_room.clear()
            await self._has_room.wait()
        self._items.append(item)
        self._changed.set()

    def put_own(self, item: ItemT) -> None:
        """Add an event of the driver itself, ahead of the others and without a limit."""
        self._own.append(item)
        self._changed.set()

    async def take(self) -> ItemT | None:
        """Return the next event, or None after `close`, even if events remain."""
        while not self._is_closed:
            if self._own:
                return self._own.popleft()
            if self._items:
                self._has_room.set()
                return self._items.popleft()
            self._changed.clear()
            await self._changed.wait()
        return None

    def close(self) -> None:
        self._is_closed = True
        self._changed.set()
        self._has_room.set()
