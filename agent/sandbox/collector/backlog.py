"""Runs deletions, whose duration a user controls, in that user's share of the threads."""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from trimast.auth.principal import current_user, working_for
from trimast.process.fair_threads import FairThreads
from trimast.process.fatal import start_critical_task

WAIT_MAX_S: Final = 5.0
"""The time after which a deletion continues in the background."""
PENDING_MAX: Final = 32
"""The tasks of a user with more unfinished deletions start more slowly."""


class DeletionBacklog:
    """The unfinished deletions of each user.

    Args:
        slowed_owners: The set in which to keep the users who exceed `PENDING_MAX`.
    """

    def __init__(self, slowed_owners: set[str]) -> None:
        self._slowed_owners = slowed_owners
        self._threads = FairThreads("delete", 2, current_user=current_user)
        self._pending: dict[str, set[asyncio.Task[None]]] = {}

    async def run(self, deletions: Mapping[str, Callable[[], None]]) -> None:
        """Start a deletion for each user, and wait a while for the users who were not behind."""
        awaited: list[asyncio.Task[None]] = []
        for user, delete in deletions.items():
            with working_for(user):
                task = start_critical_task(self._threads.run(delete))
            task.add_done_callback(partial(self._on_done, user))
            pending = self._pending.setdefault(user, set())
            if not pending:
                awaited.append(task)
            pending.add(task)
            if len(pending) > PENDING_MAX:
                self._slowed_owners.add(user)
        if awaited:
            await asyncio.wait(awaited, timeout=WAIT_MAX_S)

    async def drain(self) -> None:
        """Wait for all deletions."""
        if tasks := self._all_tasks():
            await asyncio.wait(tasks)

    def close(self) -> None:
        """Cancel the deletions that have not started."""
        for task in self._all_tasks():
            task.cancel()

    def _all_tasks(self) -> list[asyncio.Task[None]]:
        return [task for pending in self._pending.values() for task in pending]

    def _on_done(self, user: str, task: asyncio.Task[None]) -> None:
        pending = self._pending[user]
        pending.remove(task)
        if len(pending) <= PENDING_MAX:
            self._slowed_owners.discard(user)
        if not pending:
            del self._pending[user]
