"""A compacted journal restores the same state as the original."""

from collections.abc import Iterator

from tests.harness.agent.one_agent import (
    AGENT,
    EPOCH,
    INFO,
    KEY,
    LINK,
    OTHER,
    RULES,
    accepted,
    agent_with_running_task,
    new_agent,
    on_disk,
    records_in,
    run_order,
    said,
    started,
    uuid,
    welcome,
)
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import AgentEffect
from trimast.agent.core.events import KillTasks, LinkOpened, ProcessExited
from trimast.agent.core.records import AgentRegistered, EpochSeen, ProcessSpawned, Record
from trimast.agent.core.recovery import recover
from trimast.agent.core.state import AgentState
from trimast.agent.core.write_ahead import records_of
from trimast.model.agent_link import KillTask, ReportsTaken


def restarted(records: list[Record]) -> AgentState:
    return recover(records, RULES, INFO)[0]


def test_a_new_agent_has_no_records() -> None:
    assert records_of(new_agent().state) == []


def test_acknowledged_reports_are_left_out() -> None:
    agent = agent_with_running_task()
    said(agent, ReportsTaken((uuid(1), uuid(2))))
    assert records_of(agent.state) == [
        AgentRegistered(AGENT),
        EpochSeen(EPOCH),
        accepted(settled=2),
        ProcessSpawned(KEY, 7, 42, 99, "boot-1"),
    ]


def test_after_every_step_both_journals_restore_the_same_state() -> None:
    agent = new_agent()
    journal: list[Record] = []
    for step in _story(agent):
        journal += records_in(step)
        rewritten = list(records_of(agent.state))
        whole = journal + agent.state.deferred
        assert restarted(rewritten) == restarted(whole)
        # Records that were queued during the rewrite may follow again.
        assert restarted(rewritten + whole[-2:]) == restarted(whole)


def _story(agent: Agent) -> Iterator[list[AgentEffect]]:
    yield agent.handle(LinkOpened(LINK), 0)
    yield said(agent, welcome())
    yield on_disk(agent)
    yield said(agent, run_order())
    yield on_disk(agent)
    yield said(agent, run_order(OTHER, 9))
    yield agent.handle(started(), 0)
    yield said(agent, KillTasks((KillTask(*OTHER, None),)))
    yield on_disk(agent)
    yield said(agent, ReportsTaken((uuid(1),)))
    yield agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    yield on_disk(agent)
    yield said(agent, ReportsTaken((uuid(5),)))
    yield said(agent, ReportsTaken((uuid(4),)))
