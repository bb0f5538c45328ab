"""Searches the recent events, and folds those of one job or framework into one row."""

from collections.abc import Generator, Iterable
from typing import Final

from msgspec import Struct, field
from msgspec.structs import astuple

from trimast.master.views.events import LAUNCHED, LogEvent, Subject
from trimast.model.jobs.info import JOBS

EVENTS_PER_STEP: Final = 200


class ListedEvent(Struct, frozen=True):
    """A change to one agent, framework, job or task, or to the leader.

    Attributes:
        index: The log index. Several events may share it.
        at_ms: Its time, in milliseconds since the Unix epoch.
        subject: The kind of thing that has changed.
        id: The id or name of that thing.
        state: Its new state.
        detail: A message, or "".
        agent_id, framework_id: Set for tasks, and "" otherwise.
    """

    index: int
    at_ms: int
    subject: Subject
    id: str
    state: str
    detail: str
    agent_id: str
    framework_id: str


class EventRow(Struct):
    """An event. In a folded listing, it is the latest of its group.

    Attributes:
        event: The event.
        position: Its position among the events of its log entry.
        fence: The log index of its task's launch, or 0 if that is not among the recent events.
        group: `job/NAME` for a job and its tasks, `framework/ID` for other tasks, or "".
        count: The number of matching events that this row stands for.
        tasks: The number of tasks in each state, by the latest of those events of each task.
        job_state: The state in the latest of those events that is about the job itself, or "".
    """

    event: ListedEvent
    position: int
    fence: int
    group: str
    count: int = 1
    tasks: dict[str, int] = field(default_factory=dict)
    job_state: str = ""


def select_events(
    events: Iterable[LogEvent], *, search: str, subject: Subject | None, group: str, fold: bool
) -> Generator[None, None, list[EventRow]]:
    """Return the rows of the matching events, and yield after each small step."""
    wanted = search.lower()
    rows = list[EventRow]()
    folded = dict[str, EventRow]()
    fences: dict[tuple[str, str], int] = {}
    states: dict[tuple[str, str, int], str] = {}
    index = position = 0
    for number, event in enumerate(events):
        if number % EVENTS_PER_STEP == 0:
            yield
        if event.index == index:
            position += 1
        else:
            position = 0
        index = event.index
        key = (event.framework_id, event.id)
        event_group = _group_of(event)
        # This precedes the filters, since an event may match although its launch does not.
        if event.subject is Subject.TASK and event.state == LAUNCHED:
            fences[key] = index
        if subject not in (None, event.subject) or group not in ("", event_group):
            continue
        if wanted and wanted not in _describe(event).lower():
            continue
        fence = fences.get(key, 0)
        listed = ListedEvent(*astuple(event))
        if not (fold and event_group):
            rows.append(EventRow(listed, position, fence, event_group))
            continue
        if row := folded.get(event_group):
            row.event = listed
            row.position = position
            row.fence = fence
            row.count += 1
        else:
            row = folded[event_group] = EventRow(listed, position, fence, event_group)
        if event.subject is Subject.JOB:
            row.job_state = event.state
            continue
        # Each launch counts once, in its latest state.
        if previous_state := states.get((*key, fence)):
            row.tasks[previous_state] -= 1
            if not row.tasks[previous_state]:
                del row.tasks[previous_state]
        states[*key, fence] = event.state
        row.tasks[event.state] = row.tasks.get(event.state, 0) + 1
    return [*rows, *folded.values()]


def _describe(event: LogEvent) -> str:
    return f"{event.id} {event.state} {event.detail} {event.agent_id}"


def _group_of(event: LogEvent) -> str:
    if event.subject is Subject.JOB:
        return f"job/{event.id}"
    if event.subject is not Subject.TASK:
        return ""
    if event.framework_id == JOBS:
        return f"job/{event.id.rsplit('.', 2)[0]}"
    return f"framework/{event.framework_id}"
