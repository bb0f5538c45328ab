import asyncio

import pytest

from trimast.process.shared_calls import SharedCalls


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


def test_a_caller_that_retries_joins_the_call_that_it_abandoned() -> None:
    async def main() -> None:
        calls = SharedCalls[bool](cancels_abandoned=False)
        may_finish = asyncio.Event()
        task = calls.start("key", may_finish.wait)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await calls.wait("key")
        assert calls.start("key", may_finish.wait) is task
        may_finish.set()
        assert await task
        assert "key" not in calls

    asyncio.run(main())
