"""Lets requests wait for a job to finish, so that clients are notified immediately."""

import asyncio
from typing import Final

from master.registry.state import RegistryState
from trimast.model.ids import JobName

WAIT_MAX_MS: Final = 10_000


class JobWaiters:
    """The requests that wait for jobs to finish. Call `changed` after each job command."""

    def __init__(self, registry: RegistryState) -> None:
        self._registry = registry
        self._waiting: dict[asyncio.Future[None], JobName] = {}
        self._is_due = False

    async def wait_until_finished(self, name: JobName, wait_ms: int) -> None:
        """Wait until the job has finished or is gone, for at most `wait_ms`."""
        if wait_ms <= 0 or self._has_finished(name):
            return
        finished = asyncio.get_running_loop().create_future()
        self._waiting[finished] = name
        try:
            await asyncio.wait([finished], timeout=min(wait_ms, WAIT_MAX_MS) / 1000)
        finally:
            self._waiting.pop(finished, None)

    def changed(self) -> None:
        if self._waiting and not self._is_due:
            self._is_due = True
            asyncio.get_running_loop().call_soon(self._wake)

    def _wake(self) -> None:
        self._is_due = False
        for finished, name in self._waiting.items():
            if not finished.done() and self._has_finished(name):
                finished.set_result(None)

    def _has_finished(self, name: JobName) -> bool:
        job = self._registry.jobs.records.get(name)
        return job is None or job.ended_at_ms is not None
