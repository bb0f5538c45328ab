"""A component that hangs or keeps failing stalls the agent, and a slow or busy one does not."""

import asyncio
import errno
import os
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import cycle
from pathlib import Path

from tests.harness.faults.loop_disk import loop_disk, needs_file_system
from tests.harness.faults.small_disks import fill_up, needs_small_disks, small_disk
from tests.harness.virtual_time_loop import VirtualTimeLoop, run_in_virtual_time
from trimast.agent.core.events import StallChanged
from trimast.agent.server.self_tests import BUSY_DISK_BYTES_MIN, watch_disk, write_test_file
from trimast.agent.server.stall_monitor import Component, StallMonitor

TIMED_OUT = "it hangs (timed out after 10 s)"
SelfTest = Callable[[], Awaitable[None]]


def changes_of(self_test: SelfTest, *, busy: Sequence[bool] = (False,)) -> list[tuple[int, str]]:
    """Return the second and the reason of each change within an hour. `busy` repeats."""
    is_busy = partial(next, cycle(busy))
    changes: list[tuple[int, str]] = []

    def record(event: StallChanged) -> None:
        changes.append((int(asyncio.get_running_loop().time()), event.reason))

    async def main() -> None:
        monitor = StallMonitor([Component("it hangs", self_test, is_busy)], record)
        await asyncio.wait([asyncio.create_task(monitor.run())], timeout=3_600)

    run_in_virtual_time(main())
    return changes


def taking(*durations_s: float) -> SelfTest:
    remaining_s = iter(durations_s)
    return lambda: asyncio.sleep(next(remaining_s, 0))


def test_a_hang_is_reported_while_it_lasts() -> None:
    assert changes_of(taking(100.5)) == [(13, TIMED_OUT), (104, "")]


def test_a_slow_component_is_not_stalled() -> None:
    assert changes_of(partial(asyncio.sleep, 9.5)) == []


def test_a_component_near_the_limit_does_not_flap() -> None:
    assert [reason for _, reason in changes_of(taking(11, 9, 11, 9, 11))] == [TIMED_OUT, ""]


def test_a_busy_component_gets_five_minutes() -> None:
    assert changes_of(taking(290), busy=[True]) == []
    assert changes_of(taking(9_999), busy=[True]) == [(303, TIMED_OUT)]


def test_a_disk_that_writes_in_bursts_is_busy() -> None:
    assert changes_of(taking(290), busy=[True, False, False, False]) == []


def test_a_lasting_error_is_named_although_the_component_is_busy() -> None:
    async def fail() -> None:
        raise OSError(errno.EROFS, os.strerror(errno.EROFS))

    assert changes_of(fail, busy=[True]) == [(13, "it hangs (Read-only file system)")]


def test_a_pause_of_the_whole_agent_is_not_a_stall() -> None:
    async def pause() -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, VirtualTimeLoop)
        loop.hold_up(60)
        await asyncio.sleep(0.5)

    assert changes_of(pause) == []


@needs_small_disks
def test_a_task_that_fills_the_disk_fails_no_self_test(tmp_path: Path) -> None:
    with small_disk(tmp_path, 1):
        fill_up(tmp_path)
        write_test_file(tmp_path, sync=True)


@needs_file_system("ext4")
def test_a_disk_that_a_task_writes_to_is_busy_and_a_frozen_one_is_not(tmp_path: Path) -> None:
    with loop_disk(tmp_path / "disk", size_mib=64) as disk:
        is_busy = watch_disk(disk.path)
        (disk.path / "output").write_bytes(bytes(BUSY_DISK_BYTES_MIN))
        with disk.frozen():  # This flushes the file first.
            assert is_busy()
            assert not is_busy()
