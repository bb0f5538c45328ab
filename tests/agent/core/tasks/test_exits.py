"""The final state of a task follows from the end of its process."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import (
    FINISHED,
    KEY,
    LINK,
    agent_with_running_task,
    feed,
    last_report,
    on_disk,
    records_in,
    report,
    restart,
    run_order,
    said,
    started,
    welcomed_agent,
)
from trimast.agent.core.effects import WriteRecords
from trimast.agent.core.events import (
    AgentEvent,
    KillTasks,
    MemoryExceeded,
    ProcessExited,
    ProcessMissing,
    ProcessVanished,
    RunTasks,
    StartFailed,
    StopRequested,
    VanishReason,
)
from trimast.agent.core.log_effects import LogTaskFinished
from trimast.agent.core.records import StatusReported
from trimast.model.agent_link import KillTask, StatusReports
from trimast.model.ids import TaskId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.resources import Resources
from trimast.model.status_update import NO_SUMMARY, StatusReason
from trimast.model.task_lifecycle import TaskState

FAILED = StatusReason.COMMAND_EXECUTOR_FAILED


def test_an_exit_is_recorded_then_reported() -> None:
    agent = agent_with_running_task()
    assert agent.handle(ProcessExited(KEY, 7, 0, None), 0) == [
        LogTaskFinished(KEY, 7, TaskState.FINISHED, "Command exited with status 0"),
        WriteRecords(5, (StatusReported(FINISHED),)),
    ]
    assert on_disk(agent) == [StatusReports(LINK, (FINISHED,))]


@pytest.mark.parametrize(
    ("exit_code", "signal", "message"),
    [
        (3, None, "Command exited with status 3"),
        (None, 9, "Command terminated with signal Killed"),
        (None, 11, "Command terminated with signal Segmentation fault"),
    ],
)
def test_a_task_with_another_exit_status_than_0_has_failed(
    exit_code: int | None, signal: int | None, message: str
) -> None:
    agent = agent_with_running_task()
    failed = report(
        3,
        TaskState.FAILED,
        reason=FAILED,
        message=message,
        exit_code=exit_code,
        signal=signal,
    )
    [_note, write] = agent.handle(ProcessExited(KEY, 7, exit_code, signal), 0)
    assert write == WriteRecords(5, (StatusReported(failed),))


def test_a_task_that_exceeded_its_memory_fails_with_its_usage() -> None:
    agent = agent_with_running_task()
    exceeded = MemoryExceeded(32 << 20, 1 << 20, 32 << 20)
    [note, write] = agent.handle(ProcessExited(KEY, 7, None, 9, exceeded), 0)
    [made] = records_in([write])
    assert isinstance(made, StatusReported)
    assert made.update.limitation == Resources.of({"mem": 32_000})
    how = (
        "Memory limit exceeded: Requested: 32.0MB Maximum Used: 32.0MB Used at the end: 1.0MB;"
        " Command terminated with signal Killed"
    )
    reason = StatusReason.CONTAINER_LIMITATION_MEMORY
    assert note == LogTaskFinished(KEY, 7, TaskState.FAILED, how, reason)


@pytest.mark.parametrize(("kill", "state"), [(True, TaskState.KILLED), (False, TaskState.FINISHED)])
def test_a_killed_or_successful_task_does_not_fail_for_memory(kill: bool, state: TaskState) -> None:
    agent = agent_with_running_task()
    if kill:
        said(agent, KillTasks((KillTask(*KEY, None),)))
    exceeded = MemoryExceeded(None, 0, 0)
    [note, _write] = agent.handle(ProcessExited(KEY, 7, 0, None, exceeded), 0)
    assert isinstance(note, LogTaskFinished)
    assert note.state is state


@pytest.mark.parametrize(("exit_code", "signal"), [(0, None), (1, None), (None, 15)])
def test_a_task_that_was_being_killed_is_reported_as_killed(
    exit_code: int | None, signal: int | None
) -> None:
    agent = agent_with_running_task()
    said(agent, KillTasks((KillTask(*KEY, None),)))
    [note, _write] = agent.handle(ProcessExited(KEY, 7, exit_code, signal), 0)
    assert isinstance(note, LogTaskFinished)
    assert note.state is TaskState.KILLED


def test_a_task_that_exited_because_the_agent_stops_is_lost() -> None:
    agent = agent_with_running_task()
    agent.handle(StopRequested(end_tasks=True), 0)
    [note, _write] = agent.handle(ProcessExited(KEY, 7, None, 15), 0)
    how = "Command terminated with signal Terminated because the agent was stopped"
    assert note == LogTaskFinished(KEY, 7, TaskState.LOST, how, StatusReason.AGENT_RESTARTED)


def test_a_task_that_vanishes_while_the_agent_stops_is_lost() -> None:
    agent = agent_with_running_task()
    feed(agent, StopRequested(end_tasks=True), ProcessVanished(KEY, 7, VanishReason.LAUNCHER_DIED))
    assert last_report(agent).state is TaskState.LOST


@pytest.mark.parametrize("outcome", [ProcessMissing(KEY, 7), StartFailed(KEY, 7, "no")])
def test_a_task_that_never_ran_is_dropped_when_the_agent_stops(outcome: AgentEvent) -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    on_disk(agent)
    agent = restart(agent)
    feed(agent, StopRequested(end_tasks=True), outcome)
    assert last_report(agent).state is TaskState.DROPPED


@pytest.mark.parametrize(
    ("merges", "output", "line"), [(True, "out", "out"), (True, "", "err"), (False, "out", "err")]
)
def test_the_last_error_line_comes_from_merged_output(merges: bool, output: str, line: str) -> None:
    agent = welcomed_agent()
    key = TaskKey(JOBS, TaskId("j.0.0"))
    [run] = run_order(key).tasks
    said(
        agent,
        RunTasks((replace(run, options=replace(run.options, output="log" if merges else "")),)),
    )
    on_disk(agent)
    summary = replace(NO_SUMMARY, last_error_line="err")
    feed(
        agent,
        started(key),
        ProcessExited(key, 7, 1, None, summary=summary, last_output_line=output),
    )
    reported = last_report(agent, key).summary
    assert reported is not None
    assert reported.last_error_line == line
