"""Runs deletions, whose duration a user controls, in that user's share of the threads."""

import asyncio
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final, NamedTuple

from trimast.agent.sandbox.collector.walks import Lane, Level
from trimast.agent.sandbox.contents import Size, sum_by_user
from trimast.auth.principal import current_user, working_for
from trimast.process.fair_threads import FairThreads
from trimast.process.fatal import start_critical_task

WAIT_MAX_S: Final = 2.0
"""The time after which a deletion continues in the background."""
PENDING_MAX: Final = 32
"""The tasks of a user with more unfinished deletions start more slowly."""


class Deletion(NamedTuple):
    """Work that frees space.

    Attributes:
        size: What it frees, as far as that was measured. It is no longer in any account.
        delete: Runs in a worker thread.
        on_done: Runs on the event loop afterwards.
    """

    lane: Lane
    size: Size
    delete: Callable[[], None]
    on_done: Callable[[], None] = lambda: None


class DeletionBacklog:
    """The unfinished deletions of each user.

    Args:
        slowed_owners: The set in which to keep the users who exceed `PENDING_MAX`.
    """

    def __init__(self, slowed_owners: set[str]) -> None:
        self._slowed_owners = slowed_owners
        self._threads = {
            level: FairThreads("delete", 2, current_user=current_user) for level in Level
        }
        self._pending: dict[str, dict[asyncio.Task[None], Deletion]] = {}

    async def run(self, deletions: Iterable[Deletion]) -> None:
        """Start deletions, and wait a while for those whose lane was not behind."""
        awaited: list[asyncio.Task[None]] = []
        for deletion in deletions:
            user, level = deletion.lane
            with working_for(user):
                task = start_critical_task(self._threads[level].run(deletion.delete))
            task.add_done_callback(partial(self._on_done, user))
            pending = self._pending.setdefault(user, {})
            if all(earlier.lane != deletion.lane for earlier in pending.values()):
                awaited.append(task)
            pending[task] = deletion
            if len(pending) > PENDING_MAX:
                self._slowed_owners.add(user)
        if awaited:
            await asyncio.wait(awaited, timeout=WAIT_MAX_S)

    def list_sizes(self) -> dict[str, Size]:
        """Return the total `Deletion.size` of each user who has unfinished deletions."""
        return sum_by_user(
            (user, deletion.size)
            for user, pending in self._pending.items()
            for deletion in pending.values()
        )

    def close(self) -> None:
        """Cancel the deletions that have not started."""
        for pending in self._pending.values():
            for task in pending:
                task.cancel()

    def _on_done(self, user: str, task: asyncio.Task[None]) -> None:
        pending = self._pending[user]
        deletion = pending.pop(task)
        if len(pending) <= PENDING_MAX:
            self._slowed_owners.discard(user)
        if not pending:
            del self._pending[user]
        deletion.on_done()
