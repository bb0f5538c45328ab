"""Reports about one task are written and sent together, and the delay is bounded."""

import pytest

from agent import events as ev
from agent.checkpoints.records import Record, ReportsAcknowledged, StatusReported
from agent.dispatch import Agent
from agent.effects import WriteRecords
from agent.reports.batching import (
    ACK_DELAY_MS,
    BUSY_REPORTS,
    ROUND_MS,
    ROUNDS_MAX,
    STARTING_DELAY_BUSY_MS,
    STARTING_DELAY_MS,
)
from tests.agent.one_agent import (
    FINISHED,
    KEY,
    LINK,
    RUNNING,
    STARTING,
    agent_with_running_task,
    feed,
    of_type,
    on_disk,
    records_in,
    run_order,
    said,
    started,
    uuid,
    welcomed_agent,
)
from trimast.model.agent_link import ReportsTaken, StatusReports
from trimast.model.ids import FrameworkId, TaskId, TaskKey
from trimast.model.task_lifecycle import TaskState

MANY = [TaskKey(FrameworkId("f"), TaskId(f"t{number}")) for number in range(BUSY_REPORTS + 1)]


def busy_agent() -> Agent:
    """An agent that is starting enough tasks to count as busy."""
    agent = welcomed_agent()
    said(agent, ev.RunTasks(tuple(run for key in MANY for run in run_order(key).tasks)))
    on_disk(agent)
    return agent


def states_in(records: list[Record]) -> list[TaskState]:
    return [record.update.state for record in records if isinstance(record, StatusReported)]


def test_starting_is_sent_with_running() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    assert of_type(on_disk(agent), StatusReports) == []
    agent.handle(started(), 3)
    assert on_disk(agent, 3) == [StatusReports(LINK, (STARTING, RUNNING))]


def test_starting_is_sent_alone_if_the_start_takes_long() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    on_disk(agent)
    assert agent.next_deadline_ms() == STARTING_DELAY_MS
    assert agent.handle(ev.DeadlinePassed(), STARTING_DELAY_MS) == [
        StatusReports(LINK, (STARTING,))
    ]
    agent.handle(started(), 900)
    assert on_disk(agent, 900) == [StatusReports(LINK, (RUNNING,))]


def test_starting_waits_for_a_link() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    on_disk(agent)
    agent.handle(ev.LinkClosed(LINK, "gone"), 1)
    assert agent.handle(ev.DeadlinePassed(), STARTING_DELAY_MS) == []


def test_an_idle_agent_writes_reports_at_once() -> None:
    agent = agent_with_running_task()
    [write] = of_type(agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0), WriteRecords)
    assert isinstance(write, WriteRecords)
    assert write.records == (StatusReported(FINISHED),)


def test_a_busy_agent_writes_and_sends_all_reports_of_a_short_task_together() -> None:
    agent = busy_agent()
    key = MANY[3]
    assert records_in(feed(agent, started(key), ev.ProcessExited(key, 7, 0, None), now_ms=5)) == []
    assert agent.next_deadline_ms() == 5, "its cores stand still"
    written = records_in(agent.handle(ev.DeadlinePassed(), 5))
    assert states_in(written) == [TaskState.RUNNING, TaskState.FINISHED]
    [sent] = on_disk(agent, 30)
    assert isinstance(sent, StatusReports)
    assert [(r.task_id, r.sequence) for r in sent.reports] == [("t3", n) for n in (1, 2, 3)]


def test_the_next_ends_wait_for_each_other() -> None:
    agent = busy_agent()
    feed(agent, started(MANY[3]), ev.ProcessExited(MANY[3], 7, 0, None), now_ms=5)
    agent.handle(ev.DeadlinePassed(), 5)
    feed(agent, started(MANY[4]), ev.ProcessExited(MANY[4], 7, 0, None), now_ms=6)
    assert agent.next_deadline_ms() == 5 + ROUND_MS


def test_on_a_busy_agent_running_waits_for_two_rounds_at_most() -> None:
    agent = busy_agent()
    agent.handle(started(MANY[0]), 0)
    rounds = [agent.handle(ev.DeadlinePassed(), ROUND_MS * (n + 1)) for n in range(ROUNDS_MAX + 1)]
    states = [states_in(records_in(effects)) for effects in rounds]
    assert states == [[], [], [TaskState.RUNNING]]


def test_a_report_never_overtakes_an_earlier_one_of_its_task() -> None:
    agent = busy_agent()
    agent.handle(started(MANY[0]), 0)
    # A master acknowledges nearly all reports, so the agent is not busy any more.
    said(agent, ReportsTaken(tuple(uuid(number) for number in range(2, len(MANY)))))
    assert records_in(agent.handle(ev.ProcessExited(MANY[0], 7, 0, None), 1)) == []
    written = records_in(agent.handle(ev.DeadlinePassed(), ROUND_MS))
    assert states_in(written) == [TaskState.RUNNING, TaskState.FINISHED]


def test_a_busy_agent_gives_starts_more_time() -> None:
    agent = busy_agent()
    assert (
        of_type(agent.handle(ev.DeadlinePassed(), STARTING_DELAY_BUSY_MS - 1), StatusReports) == []
    )
    [sent] = agent.handle(ev.DeadlinePassed(), STARTING_DELAY_BUSY_MS)
    assert isinstance(sent, StatusReports)
    assert len(sent.reports) == len(MANY)


def test_an_acknowledgement_is_written_with_the_next_batch() -> None:
    agent = agent_with_running_task()
    said(agent, ReportsTaken((uuid(1), uuid(2))))
    ended = agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0)
    assert records_in(ended) == [ReportsAcknowledged((uuid(1), uuid(2))), StatusReported(FINISHED)]


def test_an_acknowledgement_is_written_within_a_second() -> None:
    agent = agent_with_running_task()
    said(agent, ReportsTaken((uuid(1),)))
    assert records_in(agent.handle(ev.DeadlinePassed(), ACK_DELAY_MS - 1)) == []
    written = records_in(agent.handle(ev.DeadlinePassed(), ACK_DELAY_MS))
    assert written == [ReportsAcknowledged((uuid(1),))]


def test_deferred_records_are_written_once() -> None:
    agent = agent_with_running_task()
    said(agent, ReportsTaken((uuid(1),)))
    agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0)
    assert of_type(agent.handle(ev.DeadlinePassed(), ACK_DELAY_MS), WriteRecords) == []


@pytest.mark.parametrize("end_tasks", [False, True])
def test_a_stopping_agent_writes_everything_at_once(end_tasks: bool) -> None:
    agent = agent_with_running_task()
    said(agent, ReportsTaken((uuid(1), uuid(2))))
    agent.handle(ev.StopRequested(end_tasks=end_tasks), 0)
    agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0)
    assert agent.state.deferred == []
