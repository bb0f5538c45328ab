"""No burst of writes fills the disk unnoticed, and the marks outlive agent and launcher."""

import math
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.harness.faults.small_disks import needs_small_disks, small_disk
from trimast.agent.launcher.disk import sampler, shortage_file
from trimast.agent.launcher.disk.monitor import DiskMonitor
from trimast.agent.launcher.disk.sampler import BYTES_PER_S_MAX, Floors, FreeSpace
from trimast.agent.launcher.disk.shortage_file import ShortageFile, ShortageRecorder
from trimast.agent.launcher.journal import Journal
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.messages import ClearShortage, Hello, Shortage, ShortageReport
from trimast.model.ids import JOBS, LaunchId, TaskId, TaskKey
from trimast.model.units import MIB

LAUNCH = LaunchId(TaskKey(JOBS, TaskId("task")), 1)
ROOMY = Hello(free_bytes_min=1)
FULL = Hello(free_bytes_min=2**62)
ROOMS = st.integers(64 * MIB, 10_000 * MIB)
RATES = st.integers(100 * MIB, BYTES_PER_S_MAX)


def is_noticed(*, room: int, size: int, rate: int) -> bool:
    """Return whether a file that is deleted in the instant of its last write counts as a burst."""
    space = FreeSpace(BYTES_PER_S_MAX)
    space.floor = MIB
    now_s = 1.0
    while (written := int((now_s - 1) * rate)) < size:
        if space.update(room - written, now_s):
            return True
        now_s = space.due_s
    return space.update(room, now_s)


@given(room=ROOMS, rate=RATES)
def test_a_file_that_fills_the_disk_is_noticed(room: int, rate: int) -> None:
    assert is_noticed(room=room, size=room, rate=rate)


@given(room=ROOMS, rate=RATES)
def test_a_file_that_nearly_fills_the_disk_is_harmless(room: int, rate: int) -> None:
    assert not is_noticed(room=room, size=room - 8 * MIB, rate=rate)


@given(rate=st.integers(BYTES_PER_S_MAX, 100 * BYTES_PER_S_MAX), duration_s=st.floats(0.2, 10))
def test_readings_follow_a_preallocation_to_its_end(rate: int, duration_s: float) -> None:
    space = FreeSpace(BYTES_PER_S_MAX)
    now_s = 1.0
    end_s = now_s + duration_s
    while now_s < end_s:
        space.update(int((end_s - now_s) * rate), now_s)
        now_s = space.due_s
    assert now_s < end_s + 0.002


OpenMonitor = Callable[[Journal, Callable[[ShortageReport], None]], DiskMonitor]


@pytest.fixture
def open_monitor() -> Iterator[OpenMonitor]:
    with ExitStack() as stack:
        yield lambda journal, send: stack.enter_context(
            closing(DiskMonitor(journal, send, read_totals=None))
        )


@pytest.fixture
def journal(tmp_path: Path) -> Iterator[Journal]:
    with closing(Journal(str(tmp_path))) as opened:
        opened.launches[LAUNCH] = Launch(LAUNCH, pid=1)
        yield opened


@pytest.mark.parametrize(("searched_s", "stays"), [(0.0, True), (math.inf, False)])
def test_only_a_search_after_the_shortage_clears_it_for_later_launchers(
    journal: Journal, open_monitor: OpenMonitor, searched_s: float, stays: bool
) -> None:
    reports: list[ShortageReport] = []
    monitor = open_monitor(journal, reports.append)
    for hello in (FULL, ROOMY):
        monitor.subscribe(hello)
        monitor.check()
    assert monitor.subscribe(ROOMY) == (reports.pop(),)
    monitor.clear(ClearShortage(LAUNCH, searched_s))
    assert bool(reports) == stays
    with closing(Journal(journal.directory)) as reopened:
        [mark] = open_monitor(reopened, reports.append).subscribe(ROOMY)
    assert mark.shortage.is_warning != stays
    assert reports == [mark] * stays


def test_a_later_shortage_replaces_a_cleared_one(
    journal: Journal, open_monitor: OpenMonitor
) -> None:
    reports: list[ShortageReport] = []
    journal.launches[LAUNCH].shortage = Shortage(1.0, lacks_inodes=False, is_warning=True)
    monitor = open_monitor(journal, reports.append)
    monitor.subscribe(FULL)
    monitor.check()
    assert [report.shortage.is_warning for report in reports] == [False]


def test_an_agent_of_an_earlier_release_gets_no_report(
    journal: Journal, open_monitor: OpenMonitor
) -> None:
    reports: list[ShortageReport] = []
    monitor = open_monitor(journal, reports.append)
    monitor.subscribe(FULL)
    monitor.check()
    reports.clear()
    monitor.subscribe(Hello())
    monitor.check()
    monitor.repeat_marks([journal.launches[LAUNCH]])
    assert reports == []


def test_a_burst_is_noticed_if_its_task_exits_before_the_next_reading() -> None:
    space = FreeSpace(BYTES_PER_S_MAX)
    space.floor = MIB
    assert not space.update(6 * MIB, 1.0)
    assert not space.update(2 * MIB, 1.002)
    assert space.update(100 * MIB, 1.0029)


def test_the_end_of_a_preallocation_that_fits_is_no_burst() -> None:
    space = FreeSpace(BYTES_PER_S_MAX)
    space.floor = MIB
    assert not space.update(300 * MIB, 1.0)
    assert not space.update(12 * MIB - 16_384, 1.04)  # XFS reserves this much during the call.
    assert not space.update(12 * MIB, 1.05)


def test_a_launcher_that_crashes_on_a_full_disk_leaves_its_marks(
    journal: Journal, open_monitor: OpenMonitor
) -> None:
    crashed = open_monitor(journal, lambda _report: None)
    crashed.subscribe(FULL)
    crashed.check()
    marks = crashed.subscribe(ROOMY)
    journal.launches[LAUNCH] = Launch(LAUNCH, pid=1)
    successor = open_monitor(journal, lambda _report: None)
    successor.check()
    assert successor.subscribe(ROOMY) == marks != ()


def test_a_shortage_from_before_an_unwatched_period_marks_no_later_task(
    journal: Journal, open_monitor: OpenMonitor
) -> None:
    reports: list[ShortageReport] = []
    monitor = open_monitor(journal, reports.append)
    launch = journal.launches.pop(LAUNCH)
    for hello in (FULL, Hello()):
        monitor.subscribe(hello)
        monitor.check()
    journal.launches[LAUNCH] = launch
    monitor.subscribe(ROOMY)
    monitor.check()
    assert reports == []


def test_an_agent_without_a_reserve_can_clear_a_mark(
    journal: Journal, open_monitor: OpenMonitor
) -> None:
    monitor = open_monitor(journal, lambda _report: None)
    monitor.subscribe(FULL)
    monitor.check()
    monitor.subscribe(Hello())
    monitor.clear(ClearShortage(LAUNCH, math.inf))
    [mark] = monitor.subscribe(Hello())
    assert mark.shortage.is_warning


@needs_small_disks
def test_the_keeper_extends_no_trend_across_an_unwatched_period(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = ShortageFile(str(tmp_path))
    data = tmp_path / "data"
    now_s = 1.0

    def act_between_readings() -> Iterator[float]:
        data.write_bytes(bytes(MIB))
        yield 2.0
        file.write_floors(Floors(0, 0))
        yield 3.0
        data.unlink()
        file.write_floors(Floors(1, 0))
        yield 3600.0

    times_s = act_between_readings()

    def sleep(_duration_s: float) -> None:
        nonlocal now_s
        now_s = next(times_s)

    clock = SimpleNamespace(sleep=sleep, monotonic=lambda: now_s, time=lambda: now_s)
    monkeypatch.setattr(sampler, "time", clock)
    monkeypatch.setattr(shortage_file, "time", clock)
    monkeypatch.setattr(shortage_file, "ShortageFile", lambda _directory: file)
    with small_disk(tmp_path, 8), open(file.fileno(), "rb"):
        file.write_floors(Floors(1, 0))
        with pytest.raises(StopIteration):
            ShortageRecorder(str(tmp_path), read_totals=None).keep_watching()
        assert file.read_observations().shortage is None
