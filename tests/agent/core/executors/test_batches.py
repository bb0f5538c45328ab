"""The statuses of a busy executor share a write and a message."""

from tests.harness.agent.one_agent import of_type, on_disk, records_in, said, uuid
from tests.harness.agent.one_executor import agent_with_executor, reports
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import AgentEffect
from trimast.agent.core.events import DeadlinePassed
from trimast.agent.core.records import StatusReported
from trimast.agent.core.tasks.reports import PIPELINED_REPORTS, ROUND_MS
from trimast.model.agent_link import ReportsTaken, StatusReports
from trimast.model.task_lifecycle import TaskState

FIRST = tuple(range(1, PIPELINED_REPORTS + 1))
HELD = (PIPELINED_REPORTS + 1, PIPELINED_REPORTS + 2)


def written(effects: list[AgentEffect]) -> list[bytes]:
    records = records_in(effects)
    return [record.update.uuid for record in records if isinstance(record, StatusReported)]


def agent_with_held_reports() -> Agent:
    agent = agent_with_executor()
    for number in FIRST:
        assert written(reports(agent, number, TaskState.RUNNING)) == [uuid(number)]
    on_disk(agent)
    assert written(reports(agent, HELD[0], TaskState.RUNNING)) == []
    assert written(reports(agent, HELD[1], TaskState.FINISHED)) == []
    return agent


def test_further_statuses_are_written_together_once_the_masters_have_the_earlier_ones() -> None:
    agent = agent_with_held_reports()
    effects = said(agent, ReportsTaken(tuple(map(uuid, FIRST))))
    assert written(effects) == list(map(uuid, HELD))
    assert of_type(effects, StatusReports) == []
    [message] = of_type(on_disk(agent), StatusReports)
    assert isinstance(message, StatusReports)
    assert [update.uuid for update in message.reports] == list(map(uuid, HELD))


def test_held_statuses_are_written_in_the_next_round_if_no_master_responds() -> None:
    agent = agent_with_held_reports()
    assert written(agent.handle(DeadlinePassed(), ROUND_MS)) == list(map(uuid, HELD))
