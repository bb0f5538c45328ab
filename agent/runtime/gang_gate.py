"""Holds the prepared members of gangs back until all others are prepared too."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from trimast.agent.core.effects import StartProcess
from trimast.agent.core.events import StartPostponed
from trimast.agent.runtime.launch_pipeline import plan_instance_wait
from trimast.model.ids import AgentId, LaunchId
from trimast.process.background_tasks import BackgroundTasks

WAITING_FOR_GANG: Final = "other instances of its gang are being prepared"
RETRY_S: Final = 0.1

AwaitGang = Callable[[AgentId, LaunchId], Awaitable[bool]]
"""Tells the leader that a member is ready, and returns whether its process may start."""


async def never_wait(_agent_id: AgentId, _run: LaunchId) -> bool:
    return True


class GangGate:
    """The launches of this agent that wait for their gangs, or will."""

    def __init__(self, ask: AwaitGang, on_postponed: Callable[[StartPostponed], None]) -> None:
        self._ask = ask
        self._on_postponed = on_postponed
        self._expected: dict[LaunchId, AgentId] = {}
        self._held: dict[LaunchId, asyncio.Task[None]] = {}
        self._tasks = BackgroundTasks()

    def expect(self, order: StartProcess) -> None:
        if order.options.awaits_gang:
            self._expected[LaunchId(order.key, order.fence)] = order.agent_id

    def pass_through(self, run: LaunchId, start: Callable[[], None]) -> None:
        """Call `start` once the launch may start, which is at once unless it is of a gang."""
        agent_id = self._expected.pop(run, None)
        if agent_id is None:
            start()
        else:
            self._held[run] = self._tasks.start(self._wait(agent_id, run, start))

    def cancel(self, run: LaunchId) -> bool:
        """Never start a launch that is held back. Return False if it is not."""
        waiting = self._held.pop(run, None)
        return waiting is not None and waiting.cancel()

    def forget(self, run: LaunchId) -> None:
        self._expected.pop(run, None)

    async def close(self) -> None:
        await self._tasks.close()

    async def _wait(self, agent_id: AgentId, run: LaunchId, start: Callable[[], None]) -> None:
        with plan_instance_wait(run, self._on_postponed).report_if_slow(WAITING_FOR_GANG):
            while not await self._ask(agent_id, run):  # noqa: ASYNC110 - there may be no leader
                await asyncio.sleep(RETRY_S)
        del self._held[run]
        start()
