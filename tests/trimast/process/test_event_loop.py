"""Concurrent work is spread over several iterations of the event loop."""

import asyncio
import itertools
from threading import get_ident

import pytest
from prometheus_client import CollectorRegistry

from tests.harness.virtual_time_loop import VirtualTimeLoop
from trimast.net.server.large_input import LARGE_BYTES, read_input, size_of
from trimast.process import event_loop
from trimast.process.event_loop import LoopWatch, Slice, Throttle, rest
from trimast.protos.mesos.v1 import mesos_pb2


class IterationCounter:
    """A counter of event loop iterations."""

    def __init__(self) -> None:
        self.iteration = 0
        self._next()

    def _next(self) -> None:
        self.iteration += 1
        self._handle = asyncio.get_running_loop().call_soon(self._next)

    def stop(self) -> None:
        self._handle.cancel()


async def record_iterations(throttle: Throttle, count: int) -> list[tuple[int, int]]:
    """Return the workers in the order of their work, each with its event loop iteration."""
    counter = IterationCounter()
    worked: list[tuple[int, int]] = []

    async def work(number: int) -> None:
        await throttle.acquire()
        worked.append((number, counter.iteration))

    await asyncio.gather(*(work(number) for number in range(count)))
    counter.stop()
    return worked


def test_work_beyond_the_length_of_an_iteration_waits_for_the_next_one() -> None:
    async def main() -> None:
        worked = await record_iterations(Throttle(slice_s=0.0), 20)
        assert [number for number, _ in worked] == list(range(20))
        together = [
            len(list(group)) for _, group in itertools.groupby(iteration for _, iteration in worked)
        ]
        assert max(together) <= 4
        assert len(together) >= 5

    asyncio.run(main())


def test_little_work_is_done_in_one_iteration() -> None:
    async def main() -> None:
        worked = await record_iterations(Throttle(slice_s=60.0), 20)
        assert {iteration for _, iteration in worked} == {worked[0][1]}

    asyncio.run(main())


def test_a_cancelled_waiter_does_not_block_others() -> None:
    async def main() -> None:
        throttle = Throttle(slice_s=0.0)
        first, second = (asyncio.create_task(throttle.acquire()) for _ in range(2))
        await asyncio.sleep(0)
        first.cancel()
        async with asyncio.timeout(5):
            await second

    asyncio.run(main())


def test_a_slice_ends_after_its_time(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = [7.0]
    monkeypatch.setattr(event_loop, "perf_counter", lambda: now_s[-1])
    current = Slice()
    assert [current.is_over, Slice().is_over] == [False, False]
    now_s.append(7.0 + event_loop.LISTING_SLICE_S)
    assert [current.is_over, Slice().is_over] == [True, False]


def test_other_work_runs_between_slices() -> None:
    async def story() -> None:
        called: list[str] = []
        asyncio.get_running_loop().call_soon(called.append, "another")
        await rest()
        assert called == ["another"]

    asyncio.run(story())


def test_only_large_input_is_read_in_a_thread() -> None:
    async def story() -> None:
        assert await read_input(LARGE_BYTES - 1, get_ident) == get_ident()
        assert await read_input(LARGE_BYTES, get_ident) != get_ident()

    asyncio.run(story())


@pytest.mark.parametrize("size_bytes", [1, LARGE_BYTES])
def test_errors_reach_the_caller(size_bytes: int) -> None:
    with pytest.raises(ValueError, match="invalid literal"):
        asyncio.run(read_input(size_bytes, int, "x"))


def test_a_message_without_a_required_field_has_a_size() -> None:
    assert size_of(mesos_pb2.TaskID()) == 0
    assert size_of(mesos_pb2.TaskID(value="t")) == 3


PERIOD_S = 0.025


def late(registry: CollectorRegistry, le: str) -> float:
    found = registry.get_sample_value("trimast_event_loop_late_seconds_bucket", {"le": le})
    assert found is not None
    return found


def test_a_blocked_event_loop_is_reported_as_late() -> None:
    registry = CollectorRegistry()

    async def story() -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, VirtualTimeLoop)
        watch = LoopWatch(registry, period_s=PERIOD_S)
        await asyncio.sleep(10.5 * PERIOD_S)
        assert late(registry, "0.001") == 10
        loop.hold_up(0.3)
        await asyncio.sleep(2 * PERIOD_S)
        assert late(registry, "0.25") == late(registry, "+Inf") - 1
        watch.stop()
        seen = late(registry, "+Inf")
        await asyncio.sleep(1)
        assert late(registry, "+Inf") == seen

    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        runner.run(story())
