"""Reports are sent in order once they are on disk, and repeated until acknowledged."""

from agent.dispatch import Agent
from agent.effects import ReleaseSandbox
from agent.events import DeadlinePassed, LinkClosed, LinkOpened, ProcessExited
from agent.log_notes import LogReportsAcknowledged
from agent.state import AgentRules
from tests.agent.one_agent import (
    FINISHED,
    KEY,
    LINK,
    OTHER,
    RUNNING,
    STARTING,
    agent_with_running_task,
    of_type,
    on_disk,
    run_order,
    said,
    started,
    uuid,
    welcome,
    welcomed_agent,
)
from trimast.model.agent_link import LinkId, Ping, ReportsTaken, StatusReports


def ended_agent() -> Agent:
    agent = agent_with_running_task()
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    on_disk(agent)
    return agent


def resends_at(agent: Agent, now_ms: int) -> list[object]:
    """The times of repetition while the master acknowledges nothing."""
    said(agent, Ping(), now_ms=now_ms)
    return list(of_type(agent.handle(DeadlinePassed(), now_ms), StatusReports))


def test_unacknowledged_reports_are_repeated_less_and_less_often() -> None:
    agent = ended_agent()
    again = [StatusReports(LINK, (STARTING, RUNNING, FINISHED), again=True)]
    sent_at_s = [at_s for at_s in range(2_000) if resends_at(agent, at_s * 1000) == again]
    assert sent_at_s == [10, 30, 70, 150, 310, 630, 1230, 1830]


def test_acknowledged_reports_are_not_sent_again() -> None:
    agent = ended_agent()
    assert said(agent, ReportsTaken((uuid(1), uuid(2)))) == [
        LogReportsAcknowledged(2),
    ]
    assert resends_at(agent, 10_000) == [StatusReports(LINK, (FINISHED,), again=True)]


def test_a_task_is_forgotten_once_its_end_is_acknowledged() -> None:
    agent = ended_agent()
    assert said(agent, ReportsTaken((uuid(3),))) == [
        ReleaseSandbox(KEY, 7),
        LogReportsAcknowledged(1),
    ]
    assert (agent.state.tasks, agent.state.by_uuid) == ({}, {})
    assert agent.state.ended == {KEY: 7}
    assert resends_at(agent, 10_000) == []


def test_repeated_and_unknown_acknowledgements_are_ignored() -> None:
    agent = ended_agent()
    said(agent, ReportsTaken((uuid(1),)))
    assert said(agent, ReportsTaken((uuid(1), uuid(99), b"", b"short"))) == []


def test_a_report_that_is_not_on_disk_cannot_be_acknowledged() -> None:
    agent = agent_with_running_task()
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    assert said(agent, ReportsTaken((uuid(3),))) == []
    assert on_disk(agent) == [StatusReports(LINK, (FINISHED,))]


def test_without_a_link_reports_wait_for_the_next_registration() -> None:
    agent = agent_with_running_task()
    agent.handle(LinkClosed(LINK, "gone"), 0)
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    assert on_disk(agent) == []
    assert of_type(agent.handle(DeadlinePassed(), 10_000), StatusReports) == []
    assert of_type(agent.handle(LinkOpened(LinkId(2)), 11_000), StatusReports) == []
    effects = said(agent, welcome(), now_ms=11_001)
    assert effects[-1] == StatusReports(LinkId(2), (STARTING, RUNNING, FINISHED), again=True)


def test_a_new_link_resets_the_retry_delay() -> None:
    agent = ended_agent()
    for at_ms in (10_000, 30_000):
        resends_at(agent, at_ms)
    agent.handle(LinkClosed(LINK, "gone"), 40_000)
    agent.handle(LinkOpened(LinkId(2)), 40_000)
    said(agent, welcome(), now_ms=40_000)
    said(agent, Ping(), now_ms=49_999)
    agent.handle(DeadlinePassed(), 50_000)
    assert agent.state.tasks[KEY].stream.attempts == 1


def test_reports_that_were_written_together_are_sent_together() -> None:
    agent = agent_with_running_task()
    said(agent, run_order(OTHER, 8))
    on_disk(agent)
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    agent.handle(started(OTHER, 8), 0)
    [sent] = of_type(on_disk(agent), StatusReports)
    assert isinstance(sent, StatusReports)
    assert [(r.task_id, r.sequence) for r in sent.reports] == [("t", 3), ("u", 1), ("u", 2)]


def test_the_number_of_remembered_tasks_is_limited() -> None:
    agent = welcomed_agent(AgentRules(ended_max=1))
    for number, key in enumerate((KEY, OTHER)):
        said(agent, run_order(key))
        on_disk(agent)
        agent.handle(started(key), 0)
        agent.handle(ProcessExited(key, 7, 0, None), 0)
        on_disk(agent)
        said(agent, ReportsTaken((uuid(3 * number + 3),)))
    assert agent.state.ended == {OTHER: 7}
