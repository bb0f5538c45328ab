"""The launches that ran while the disk was full."""

import asyncio
import time
from collections.abc import Mapping

import pytest

from trimast.agent.core import events as ev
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


@pytest.mark.parametrize("is_innocent", [False, True])
def test_a_start_that_fails_on_a_full_disk_says_so(is_innocent: bool) -> None:
    writes = FailedWrites(lambda _launch: asyncio.sleep(0, []), lambda _: asyncio.sleep(0, set()))
    writes.add(FIRST, 1, is_traceable=True)
    writes.assign_blame(FIRST, is_innocent=is_innocent)
    failure = ev.StartFailed(*FIRST, "podman run: it exited with status 126")

    amended = asyncio.run(writes.amend(failure))
    assert isinstance(amended, ev.StartFailed)
    assert amended.is_declined is is_innocent
    assert amended.reason.startswith(failure.reason)
    assert "disk" in amended.reason


def test_a_revoked_start_does_not_blame_the_disk() -> None:
    writes = FailedWrites(lambda _launch: asyncio.sleep(0, []), lambda _: asyncio.sleep(0, set()))
    writes.add(FIRST, 1, is_traceable=True)
    writes.assign_blame(FIRST, is_innocent=False)
    revocation = ev.StartFailed(*FIRST, "Revoked before it was started", is_revoked=True)
    assert asyncio.run(writes.amend(revocation)) == revocation
