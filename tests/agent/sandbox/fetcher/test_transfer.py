import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from trimast.agent.sandbox.fetcher.transfer import StopFlag, Stopped, run_stoppable


def test_the_work_has_stopped_when_the_cancelled_caller_returns() -> None:
    stop, begun, ended = StopFlag(), threading.Event(), threading.Event()

    def work() -> None:
        begun.set()
        try:
            while True:
                stop.check()
        except Stopped:
            ended.set()
            raise

    async def main() -> None:
        with ThreadPoolExecutor(1) as pool:
            running = asyncio.create_task(run_stoppable(pool, stop, work))
            await asyncio.to_thread(begun.wait)
            running.cancel()
            with pytest.raises(asyncio.CancelledError):
                await running
            assert ended.is_set()

    asyncio.run(main())
