"""A stopping master hands over leadership, within a time limit."""

import asyncio
from collections.abc import Callable

from tests.harness.replication.in_memory import InMemoryLog
from tests.harness.replication.real_cluster import Recorder
from tests.harness.virtual_time_loop import run_in_virtual_time
from trimast.master.server.leader_check import (
    await_callback,
    transfer_before_shutdown,
    transfer_leadership,
)
from trimast.replication.replicated_log import TransferOutcome


def log_that_is_led(later: Callable[[Callable[[], None]], object]) -> InMemoryLog:
    recorder = Recorder()
    log = InMemoryLog(recorder, recorder, later=later)
    log.gain_leadership()
    return log


def test_the_outcome_is_awaited() -> None:
    async def story() -> None:
        log = log_that_is_led(asyncio.get_running_loop().call_soon)
        assert await transfer_leadership(log, to="m9") is TransferOutcome.UNKNOWN_REPLICA
        assert await transfer_before_shutdown(log, within_s=1.0) is TransferOutcome.UNREACHABLE
        log.lose_leadership()
        assert await transfer_before_shutdown(log, within_s=1.0) is TransferOutcome.NOT_LEADING

    run_in_virtual_time(story())


def test_handing_over_has_a_timeout() -> None:
    async def story() -> None:
        log = log_that_is_led(lambda turn: None)
        assert await transfer_before_shutdown(log, within_s=1.0) is TransferOutcome.TIMED_OUT

    run_in_virtual_time(story())


def test_the_result_is_the_argument_of_the_callback() -> None:
    def ask(tell: Callable[[int], None]) -> None:
        asyncio.get_running_loop().call_soon(tell, 7)

    assert asyncio.run(await_callback(ask)) == 7


def test_a_late_callback_is_ignored() -> None:
    async def story() -> None:
        tells: list[Callable[[int], None]] = []
        asking = asyncio.create_task(await_callback(tells.append))
        await asyncio.sleep(0)
        asking.cancel()
        await asyncio.wait([asking])
        tells[0](7)

    asyncio.run(story())
