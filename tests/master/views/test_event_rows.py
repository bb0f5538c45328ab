"""Events are searched, and folded by job."""

import asyncio

from msgspec.structs import astuple

from tests.harness.steps import finish_steps
from trimast.master.views.event_rows import EventRow, ListedEvent, select_events
from trimast.master.views.events import LogEvent, Subject
from trimast.process.event_loop import run_in_slices

EVENTS = [
    LogEvent(1, 0, Subject.JOB, "a.b", "submitted"),
    LogEvent(2, 0, Subject.TASK, "a.b.0.0", "staging", framework_id="jobs"),
    LogEvent(2, 0, Subject.TASK, "a.b.1.0", "staging", framework_id="jobs"),
    LogEvent(3, 0, Subject.AGENT, "S1", "draining"),
    LogEvent(4, 0, Subject.TASK, "a.b.0.0", "failed", "No Space", framework_id="jobs"),
]
LISTED = [ListedEvent(*astuple(each)) for each in EVENTS]


def select(search: str = "", group: str = "", *, fold: bool = False) -> list[EventRow]:
    steps = select_events(EVENTS, search=search, subject=None, group=group, fold=fold)
    return asyncio.run(run_in_slices(steps))


def test_the_events_of_a_job_fold_into_one_row() -> None:
    assert select(fold=True) == [
        EventRow(LISTED[3], 0, 0, ""),
        EventRow(LISTED[4], 0, 2, "job/a.b", 4, {"staging": 1, "failed": 1}, "submitted"),
    ]
    assert [row.position for row in select(group="job/a.b")] == [0, 0, 1, 0]


def test_a_found_event_knows_the_launch_of_its_task() -> None:
    assert select("no space") == [EventRow(LISTED[4], 0, 2, "job/a.b")]


def test_events_are_selected_by_their_subject() -> None:
    steps = select_events(EVENTS, search="", subject=Subject.AGENT, group="", fold=False)
    assert [row.event for row in finish_steps(steps)] == [LISTED[3]]
