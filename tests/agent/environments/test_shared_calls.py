import asyncio

import pytest

from trimast.agent.environments.shared_calls import SharedCalls


@pytest.mark.parametrize(("cancelled", "completed"), [(0, 1), (1, 1), (2, 0)])
def test_a_call_runs_once_and_only_while_it_has_a_caller(cancelled: int, completed: int) -> None:
    has_started = asyncio.Event()
    may_finish = asyncio.Event()
    completions: list[None] = []

    async def work() -> None:
        has_started.set()
        await may_finish.wait()
        completions.append(None)

    async def main() -> None:
        calls = SharedCalls[None]()
        callers = [asyncio.create_task(calls.join("key", work)) for _ in range(2)]
        await has_started.wait()
        for caller in callers[:cancelled]:
            caller.cancel()
            await asyncio.wait([caller])
        may_finish.set()
        await asyncio.gather(*callers[cancelled:])
        await calls.drain()

    asyncio.run(main())
    assert len(completions) == completed
