"""A shortage that is reported during the search for failed writes is not lost."""

import asyncio
import time
from collections.abc import Mapping

import pytest

from trimast.agent.disk.failed_writes import FailedWrites
from trimast.model.ids import JOBS, LaunchId, TaskId, TaskKey

FIRST = LaunchId(TaskKey(JOBS, TaskId("first.0.1")), 7)
SECOND = LaunchId(TaskKey(JOBS, TaskId("second.0.1")), 8)


@pytest.mark.parametrize("late", [FIRST, SECOND])
@pytest.mark.parametrize("has_written", [True, False])
def test_a_shortage_during_a_search_gets_its_own(late: LaunchId, has_written: bool) -> None:
    scanned_s: list[float] = []

    async def find_writers(_since_s: Mapping[LaunchId, float]) -> set[LaunchId]:
        scanned_s.append(time.time())
        if len(scanned_s) == 1:
            writes.add(late, 2, is_traceable=True)
            return set()
        return {late} if has_written else set()

    writes = FailedWrites(lambda _launch: asyncio.sleep(0, []), find_writers)
    writes.add(FIRST, 1, is_traceable=True)

    orders = asyncio.run(writes.find_unharmed())
    assert {order.launch for order in orders} == {FIRST} - {late}
    assert all(order.searched_s <= scanned_s[0] for order in orders)

    orders = asyncio.run(writes.find_unharmed())
    assert [order.launch for order in orders] == ([] if has_written else [late])
