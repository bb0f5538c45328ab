"""Wakes the requests that wait for jobs to finish."""

import asyncio
from collections.abc import Iterable, Sequence

from trimast.master.registry.state import RegistryState
from trimast.model.ids import JobName


class JobWaiters:
    """The requests that wait for jobs to finish. Call `changed` after each job command."""

    def __init__(self, registry: RegistryState) -> None:
        self._registry = registry
        self._waiting: dict[asyncio.Future[None], set[JobName]] = {}
        self._is_due = False

    async def wait(self, names: Sequence[JobName], timeout_s: float, *, for_all: bool) -> None:
        """Wait until all or any of the jobs have finished or are gone, or until the timeout."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        if not timeout_s:
            return
        groups: Iterable[set[JobName]]
        if for_all:
            # This must be lazy, to skip the jobs that finish during the wait for an earlier job.
            groups = ({name} for name in filter(self._is_open, names))
        elif names and all(map(self._is_open, names)):
            groups = [set(names)]
        else:
            return
        for group in groups:
            finished = loop.create_future()
            self._waiting[finished] = group
            try:
                await asyncio.wait([finished], timeout=deadline_s - loop.time())
            finally:
                del self._waiting[finished]
            if not finished.done():
                return

    def changed(self) -> None:
        if self._waiting and not self._is_due:
            self._is_due = True
            asyncio.get_running_loop().call_soon(self._wake)

    def _wake(self) -> None:
        self._is_due = False
        ended = self._registry.jobs.finished.keys()
        for finished, names in self._waiting.items():
            # This iterates over the smaller collection.
            if not finished.done() and not ended.isdisjoint(names):
                finished.set_result(None)

    def _is_open(self, name: JobName) -> bool:
        job = self._registry.jobs.records.get(name)
        return job is not None and job.ended_at_ms is None
