"""Asks the launcher what tasks use of the machine."""

import asyncio
from collections.abc import Callable
from dataclasses import asdict, dataclass
from typing import Final

from agent.launcher.cgroups.contract import Usage
from agent.launcher.messages import UsageReport
from trimast.model.ids import LaunchId

ANSWER_TIMEOUT_S: Final = 2.0


@dataclass(frozen=True, slots=True)
class TaskUsage(Usage):
    """
    Attributes:
        at_s: when it was measured, in seconds since 1970.
    """

    at_s: float


class UsageQuestion:
    """Callers that ask at the same time share one answer."""

    def __init__(self) -> None:
        self._answer: asyncio.Future[dict[LaunchId, TaskUsage]] | None = None

    async def ask(self, send: Callable[[], None]) -> dict[LaunchId, TaskUsage]:
        """Empty if there is no answer in time."""
        if self._answer is None or self._answer.done():
            self._answer = asyncio.get_running_loop().create_future()
            send()
        try:
            async with asyncio.timeout(ANSWER_TIMEOUT_S):
                return await asyncio.shield(self._answer)
        except TimeoutError:
            self._answer = None
            return {}

    def on_report(self, report: UsageReport) -> None:
        if self._answer is not None and not self._answer.done():
            self._answer.set_result(
                {
                    name: TaskUsage(**asdict(usage), at_s=report.at)
                    for name, usage in report.launches
                }
            )
