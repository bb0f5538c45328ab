"""A task that cannot be prepared fails alone, also if that is because of a bug."""

import asyncio
from typing import Any

import pytest

from agent.edge.containerizer.command_line import CannotStart
from agent.edge.containerizer.preparing_threads import LaunchPreparerPool
from agent.effects import StartProcess
from agent.events import StartFailed
from tests.agent.one_agent import AGENT, KEY, OTHER, task_info


@pytest.mark.parametrize(
    ("error", "why"),
    [
        (CannotStart("no such user"), "Cannot start the task: no such user"),
        (KeyError("a bug"), "Cannot start the task: an internal error of the agent, see its log"),
    ],
)
def test_a_task_that_cannot_be_prepared_fails_alone(error: Exception, why: str) -> None:
    class FakePreparer:
        def prepare(self, order: StartProcess) -> str:
            if order.key == KEY:
                raise error
            return "prepared"

    async def main() -> None:
        outcomes: asyncio.Queue[Any] = asyncio.Queue()
        preparing: Any = FakePreparer()
        threads = LaunchPreparerPool(
            preparing, lambda _control, outcome: outcomes.put_nowait(outcome)
        )
        for key in (KEY, OTHER):
            threads.add(StartProcess(AGENT, key, 7, task_info(key), ""))
        async with asyncio.timeout(20):
            failed, prepared = await outcomes.get(), await outcomes.get()
        await threads.close()
        assert isinstance(failed, StartFailed)
        assert failed.why.startswith(why)
        assert prepared == "prepared"

    asyncio.run(main())
