"""Statuses of executors, and their acknowledgements."""

from dataclasses import replace

from agent.events import ExecutorReported
from agent.executor_messages import Acknowledged
from tests.agent.executors.one_executor import (
    EXECUTOR,
    NAME,
    agent_with_executor,
    reports,
    status,
    told,
)
from tests.agent.one_agent import KEY, LINK, OTHER, of_type, on_disk, said, uuid
from trimast.model.agent_link import ReportsTaken, StatusReports
from trimast.model.checks import CheckResult, ProbeKind
from trimast.model.task_lifecycle import TaskState


def test_a_status_is_recorded_then_sent() -> None:
    agent = agent_with_executor()
    assert of_type(reports(agent, 50, TaskState.RUNNING), StatusReports) == []
    [sent] = of_type(on_disk(agent), StatusReports)
    assert isinstance(sent, StatusReports)
    [update] = sent.reports
    assert (update.uuid, update.state, update.sequence) == (uuid(50), TaskState.RUNNING, 1)
    assert (update.executor_id, sent.link_id) == (NAME, LINK)


def test_a_status_is_acknowledged_once_a_master_has_committed_it() -> None:
    agent = agent_with_executor()
    reports(agent, 50, TaskState.RUNNING)
    assert told(on_disk(agent)) == []
    taken = said(agent, ReportsTaken((uuid(50),)))
    assert told(taken) == [Acknowledged(KEY.task_id, uuid(50))]


def test_a_repeated_status_is_not_reported_again() -> None:
    agent = agent_with_executor()
    reports(agent, 50, TaskState.RUNNING)
    assert reports(agent, 50, TaskState.RUNNING) == []
    on_disk(agent)
    said(agent, ReportsTaken((uuid(50),)))
    again = reports(agent, 50, TaskState.RUNNING)
    assert again == reports(agent, 50, TaskState.RUNNING)
    assert told(again) == [Acknowledged(KEY.task_id, uuid(50))]


def test_a_status_after_the_end_of_its_task_is_acknowledged_and_ignored() -> None:
    agent = agent_with_executor()
    reports(agent, 50, TaskState.FINISHED)
    late = reports(agent, 51, TaskState.RUNNING)
    assert told(late) == [Acknowledged(KEY.task_id, uuid(51))]
    assert len(agent.state.tasks[KEY].stream.unacknowledged) == 1


def test_a_status_of_a_task_of_another_executor_is_ignored() -> None:
    agent = agent_with_executor()
    assert told(reports(agent, 50, TaskState.RUNNING, OTHER)) == [
        Acknowledged(OTHER.task_id, uuid(50))
    ]
    assert uuid(50) not in agent.state.by_uuid


def test_the_result_of_a_check_by_the_executor_is_passed_on() -> None:
    agent = agent_with_executor()
    checked = replace(
        status(50, TaskState.RUNNING), check=CheckResult(ProbeKind.HTTP, status_code=200)
    )
    agent.handle(ExecutorReported(EXECUTOR, checked), 0)
    [sent] = of_type(on_disk(agent), StatusReports)
    assert isinstance(sent, StatusReports)
    assert [update.check for update in sent.reports] == [checked.check]
