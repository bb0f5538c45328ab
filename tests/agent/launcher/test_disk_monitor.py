"""The tasks that run on a full disk are marked, and the marks outlive agent and launcher."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from trimast.agent.launcher.disk_monitor import DiskMonitor
from trimast.agent.launcher.journal import Journal
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.messages import Hello, Shortage, ShortageReport
from trimast.agent.launcher.wire import REPORTS
from trimast.model.ids import JOBS, LaunchId, TaskId, TaskKey

LAUNCH = LaunchId(TaskKey(JOBS, TaskId("task")), 1)
ROOMY = Hello(free_bytes_min=1)
FULL = Hello(free_bytes_min=2**62)


@pytest.fixture
def journal(tmp_path: Path) -> Iterator[Journal]:
    with closing(Journal(str(tmp_path))) as opened:
        opened.launches[LAUNCH] = Launch(LAUNCH, pid=1)
        yield opened


def read(journal: Journal, *floors: Hello) -> list[ShortageReport]:
    reports: list[ShortageReport] = []
    monitor = DiskMonitor(journal, reports.append)
    for hello in floors:
        monitor.subscribe(hello)
        monitor.check()
    return reports


def test_a_mark_spans_the_shortage_and_reaches_the_next_launcher(journal: Journal) -> None:
    began, ended = read(journal, ROOMY, FULL, FULL, ROOMY, ROOMY)
    assert began.shortage.until_s == 0
    assert 0 < began.shortage.since_s == ended.shortage.since_s <= ended.shortage.until_s
    with closing(Journal(journal.directory)) as reopened:
        assert DiskMonitor(reopened, lambda _report: None).subscribe(ROOMY) == (ended,)


def test_a_later_shortage_extends_the_mark(journal: Journal) -> None:
    first, _, last = read(journal, ROOMY, FULL, ROOMY, FULL)
    assert last == first


def test_a_disk_with_room_or_an_agent_without_a_reserve_gets_no_mark(journal: Journal) -> None:
    assert read(journal, ROOMY, Hello()) == []


def test_the_mark_of_a_launcher_of_1_2_has_no_end() -> None:
    report = REPORTS.decode(
        b'["ShortageReport",[["%s","task"],1],[5.0,false,true]]' % JOBS.encode()
    )
    assert report == ShortageReport(LAUNCH, Shortage(5.0, False, True, until_s=0.0))
