"""An agent starts again whichever records about an executor and its tasks have reached the disk."""

from tests.harness.agent.one_agent import (
    INFO,
    KEY,
    RULES,
    CountedStamps,
    records_in,
    said,
    welcomed_agent,
)
from tests.harness.agent.one_executor import EXECUTOR, FENCE, agent_with_executor, reports, run_by
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.events import ProcessExited, ProcessMissing
from trimast.agent.core.recovery import recover
from trimast.agent.core.tasks.reports import BUSY_REPORTS
from trimast.agent.core.write_ahead import records_of
from trimast.model.task_lifecycle import TaskState


def test_a_refused_task_is_dropped_if_only_its_acceptance_was_written() -> None:
    agent = welcomed_agent()
    disk = records_of(agent.state)
    agent.state.disk_shortage = "the disk is full"
    disk += records_in(said(agent, run_by()))[:1]
    state, _ = recover(disk, RULES, INFO)
    Agent(state, CountedStamps(made=100)).handle(ProcessMissing(KEY, FENCE), 0)
    assert state.tasks[KEY].state is TaskState.DROPPED


def test_a_busy_agent_writes_the_exit_of_an_executor_after_those_of_its_tasks() -> None:
    agent = agent_with_executor()
    for number in range(BUSY_REPORTS + 1):
        reports(agent, number + 1, TaskState.RUNNING)
    disk = records_of(agent.state)
    disk += records_in(agent.handle(ProcessExited(EXECUTOR.process_key, FENCE, 1, None), 0))
    state, _ = recover(disk, RULES, INFO)
    assert state.tasks[KEY].state is TaskState.FAILED
