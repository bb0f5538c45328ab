"""Queries the launcher for the resource usage of tasks."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from msgspec.structs import asdict

from trimast.agent.launcher.cgroups.interface import Usage
from trimast.agent.launcher.messages import UsageReport
from trimast.model.ids import LaunchId
from trimast.process.shared_calls import SharedCalls

RESPONSE_TIMEOUT_S: Final = 2.0


class TaskUsage(Usage, frozen=True):
    """The resource usage of a task.

    Attributes:
        at_s: The time of the measurement, in seconds since the Unix epoch.
    """

    at_s: float


class UsageQuery:
    """A usage query whose response is shared by concurrent callers."""

    def __init__(self) -> None:
        self._queries = SharedCalls[dict[LaunchId, TaskUsage]](cancels_abandoned=False)
        self._response: asyncio.Future[dict[LaunchId, TaskUsage]] | None = None

    async def ask(self, send: Callable[[], None]) -> dict[LaunchId, TaskUsage]:
        """Return the usage of each task, or {} if the launcher times out."""
        return await self._queries.join(None, lambda: self._query(send))

    async def _query(self, send: Callable[[], None]) -> dict[LaunchId, TaskUsage]:
        self._response = asyncio.get_running_loop().create_future()
        send()
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                return await self._response
        except TimeoutError:
            return {}

    def on_report(self, report: UsageReport) -> None:
        if self._response is not None and not self._response.done():
            self._response.set_result(
                {
                    name: TaskUsage(**asdict(usage), at_s=report.at)
                    for name, usage in report.launches
                }
            )


FindMainPids = Callable[[Mapping[LaunchId, int]], Awaitable[dict[LaunchId, int]]]
"""Given the launched process of each task, returns the one from which its work descends."""
