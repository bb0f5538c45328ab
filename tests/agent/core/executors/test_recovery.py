"""An agent starts again whichever records about an executor and its tasks have reached the disk."""

import pytest

from tests.harness.agent.one_agent import (
    INFO,
    KEY,
    OTHER,
    RULES,
    STARTING,
    CountedStamps,
    records_in,
    report,
    restart,
    said,
    uuid,
    welcomed_agent,
)
from tests.harness.agent.one_executor import (
    EXECUTOR,
    FENCE,
    METADATA,
    agent_with_executor,
    reports,
    run_by,
)
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.events import ProcessExited, ProcessMissing
from trimast.agent.core.records import (
    ExecutorAccepted,
    ExecutorEnded,
    Record,
    ReportsAcknowledged,
    StatusesAcknowledged,
    StatusReported,
)
from trimast.agent.core.recovery import recover
from trimast.agent.core.tasks.reports import BUSY_REPORTS
from trimast.agent.core.write_ahead import records_of
from trimast.model.ids import ExecutorId, ExecutorKey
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


@pytest.mark.parametrize(
    ("record", "fence"),
    [
        (ExecutorEnded(EXECUTOR, 6), 7),
        (ExecutorEnded(ExecutorKey(KEY.framework_id, ExecutorId("other")), 7), 7),
        (ExecutorAccepted(EXECUTOR, 6, METADATA), 7),
        (ExecutorAccepted(EXECUTOR, 8, METADATA), 8),
    ],
)
def test_the_newest_launch_of_an_executor_is_recovered(record: Record, fence: int) -> None:
    before = agent_with_executor().state
    state, _ = recover([*records_of(before), record], before.rules, before.info)
    assert state.executors[EXECUTOR].fence == fence


@pytest.mark.parametrize(
    "record",
    [
        StatusesAcknowledged(KEY, 6, (uuid(1),)),
        StatusesAcknowledged(OTHER, 7, (uuid(1),)),
        StatusReported(report(1, TaskState.FINISHED, fence=6)),
    ],
)
def test_records_of_another_launch_do_not_affect_a_task(record: Record) -> None:
    before = agent_with_executor().state
    state, _ = recover([*records_of(before), record], before.rules, before.info)
    assert state.tasks[KEY].is_live
    assert not state.tasks[KEY].acknowledged


def test_an_acknowledgement_is_remembered_for_the_executor_across_a_restart() -> None:
    before = agent_with_executor().state
    records = [*records_of(before), StatusReported(STARTING), ReportsAcknowledged((STARTING.uuid,))]
    state, _ = recover(records, before.rules, before.info)
    assert STARTING.uuid in state.tasks[KEY].acknowledged


def test_an_executor_that_had_ended_is_recovered_as_completed() -> None:
    before = agent_with_executor().state
    state, _ = recover([*records_of(before), ExecutorEnded(EXECUTOR, 7)], before.rules, before.info)
    assert not state.executors
    assert len(state.completed.frameworks[KEY.framework_id]) == 1


@pytest.mark.parametrize("task_state", [TaskState.STAGING, TaskState.STARTING])
def test_a_restart_does_not_make_a_task_running(task_state: TaskState) -> None:
    agent = agent_with_executor()
    if task_state is not TaskState.STAGING:
        reports(agent, 1, task_state)
    assert restart(agent).state.tasks[KEY].state is task_state
