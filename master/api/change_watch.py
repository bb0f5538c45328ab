"""Wakes blocking queries when the registry has changed, and bounds the time spent on them."""

import asyncio
from collections.abc import Awaitable, Callable
from time import process_time
from typing import Final, TypeVar

from trimast.auth.principal import current_user
from trimast.process.fair_slots import FairSlots

CHECK_EVERY_S: Final = 0.02
WAKE_EVERY_CHECKS: Final = 50
"""Queries are also evaluated once a second, since the leader's memory changes without the log."""
REST_FACTOR: Final = 4
"""All blocking queries together use at most a fifth of the event loop's time."""
REST_MAX_S: Final = 1.0

ResultT = TypeVar("ResultT")


class ChangeWatch:
    """One timer for all blocking queries, which runs only while there are any.

    Args:
        applied_index: Returns the index of the last applied log entry.
    """

    def __init__(self, applied_index: Callable[[], int]) -> None:
        self._applied_index = applied_index
        self._changed: asyncio.Future[None] | None = None
        self._turn = FairSlots("blocking queries", 1)

    async def wait_until(self, deadline_s: float) -> bool:
        """Wait for a possible change, at most until a time of the event loop.

        Return False if that time had already passed. A change that a query has just missed is seen
        at the next wake-up.
        """
        loop = asyncio.get_running_loop()
        if loop.time() >= deadline_s:
            return False
        if self._changed is None:
            self._changed = loop.create_future()
            loop.call_later(CHECK_EVERY_S, self._check, self._applied_index(), WAKE_EVERY_CHECKS)
        await asyncio.wait([self._changed], timeout=deadline_s - loop.time())
        return True

    async def throttle(self, evaluate: Callable[[], Awaitable[ResultT]]) -> ResultT:
        """Evaluate a query again, after the others and a rest in proportion to their cost."""
        user = current_user()
        await self._turn.acquire(user)
        began_s = process_time()
        try:
            return await evaluate()
        finally:
            rest_s = min(REST_MAX_S, REST_FACTOR * (process_time() - began_s))
            asyncio.get_running_loop().call_later(rest_s, self._turn.release, user)

    def _check(self, known_index: int, checks_left: int) -> None:
        assert self._changed is not None
        if checks_left and self._applied_index() == known_index:
            loop = asyncio.get_running_loop()
            loop.call_later(CHECK_EVERY_S, self._check, known_index, checks_left - 1)
        else:
            self._changed.set_result(None)
            self._changed = None
