"""An allowance is charged for the new results that take space, and for nothing else."""

from pathlib import Path

import pytest

from tests.harness.agent.one_agent import KEY
from trimast.agent.sandbox.collector.growth import SandboxUse, ShortageTracker
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.sandboxes import SandboxRecord

SLOW = SandboxRecord(KEY, 1, Path("slow"), "ann")


def make_use(free: int, results: int, foreign: int = 0) -> SandboxUse:
    sizes = {"ann": Size(results)}
    return SandboxUse(Size(free), sizes, running={}, occupied=sizes, foreign={"ann": Size(foreign)})


def has_excess(tracker: ShortageTracker) -> bool:
    assert tracker.limits is not None
    return bool(tracker.limits.list_excess(unit=0, urgent=0))


@pytest.fixture
def tracker() -> ShortageTracker:
    """Return a tracker during a shortage that a neighbor has caused beside a slow task."""
    tracker = ShortageTracker(slack=Size(1), find_shortage=Size(100).minus)
    tracker.record_room(make_use(200, results=300), (), {SLOW: Size()}, unseen=Size(80))
    tracker.record(make_use(40, results=300))
    return tracker


def test_the_earlier_files_of_a_slow_task_are_free(tracker: ShortageTracker) -> None:
    tracker.record_resize(SLOW, Size(80))
    tracker.record(make_use(40, results=380))
    assert not has_excess(tracker)


def test_a_slow_task_excuses_no_other_result(tracker: ShortageTracker) -> None:
    tracker.record(make_use(10, results=330))
    assert has_excess(tracker)


def test_a_clone_of_a_foreign_file_is_free(tracker: ShortageTracker) -> None:
    tracker.record(make_use(40, results=500, foreign=200))
    assert not has_excess(tracker)


def test_a_clone_is_free_while_another_sandbox_is_unmeasured(tracker: ShortageTracker) -> None:
    for results in (300, 500):
        tracker.record(make_use(40, results, foreign=200))
    assert not has_excess(tracker)


def test_cloning_a_new_result_does_not_raise_the_allowance(tracker: ShortageTracker) -> None:
    tracker.record(make_use(10, results=360)._replace(occupied={"ann": Size(330)}))
    assert has_excess(tracker)
