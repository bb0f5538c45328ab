"""Notifies waiting clients when another master becomes the leader.

Waiting calls need no timers or messages. When an epoch begins, they are completed in batches,
because a follower may hold thousands of them and must still respond to the new leader's heartbeats.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from trimast.edge.fatal import start_critical_task
from trimast.edge.slicing import rest

WATCHERS_MAX: Final = 10_000
PORTION: Final = 50
"""The number of calls that are completed in one event loop iteration."""


class TooManyWatchers(Exception):
    """This master holds too many waiting calls."""


class LeaderWatch:
    """The calls that wait for a new leader.

    Args:
        epoch: Returns the latest epoch that this master has applied.
    """

    def __init__(self, epoch: Callable[[], int]) -> None:
        self._epoch = epoch
        self._waiting: dict[asyncio.Future[None], None] = {}
        self._notifying: asyncio.Task[None] | None = None

    async def wait_for_epoch_after(self, epoch: int) -> int:
        """Wait for an epoch later than `epoch`, and return it.

        Raises:
            TooManyWatchers: The client should try another master.
        """
        while self._epoch() <= epoch:
            if len(self._waiting) >= WATCHERS_MAX:
                raise TooManyWatchers
            waiter = asyncio.get_running_loop().create_future()
            self._waiting[waiter] = None
            try:
                await waiter
            finally:
                del self._waiting[waiter]
        return self._epoch()

    def epoch_begun(self) -> None:
        if self._waiting and (self._notifying is None or self._notifying.done()):
            self._notifying = start_critical_task(self._notify())

    async def _notify(self) -> None:
        notified_epoch = -1
        while notified_epoch < self._epoch():  # Another epoch may begin in the meantime.
            notified_epoch = self._epoch()
            waiting = list(self._waiting)
            for start in range(0, len(waiting), PORTION):
                for waiter in waiting[start : start + PORTION]:
                    if not waiter.done():
                        waiter.set_result(None)
                await rest()
