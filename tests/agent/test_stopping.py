"""Stopping an agent, with or without its tasks."""

import pytest
from msgspec.structs import replace

from agent import events as ev
from agent.effects import ExitAgent, KillProcess, TerminateProcess
from agent.timers import Timer, TimerKind
from tests.agent.one_agent import (
    KEY,
    LINK,
    OTHER,
    agent_with_running_task,
    of_type,
    on_disk,
    run_order,
    said,
    started,
    uuid,
    welcomed_agent,
)
from trimast.model.agent_link import AgentRejected, ReportsTaken, StatusReports

END = ExitAgent(0, "asked to stop and to end its tasks")


def test_an_agent_without_tasks_stops_at_once() -> None:
    assert welcomed_agent().handle(ev.StopRequested(end_tasks=True), 0) == [END]


def test_tasks_get_sigterm_then_sigkill() -> None:
    agent = agent_with_running_task(kill_grace_ms=600_000)
    assert agent.handle(ev.StopRequested(end_tasks=True), 0) == [
        TerminateProcess(KEY, 7, by_order=False)
    ]
    assert agent.handle(ev.DeadlinePassed(), 3_000) == [KillProcess(KEY, 7)]


def test_the_agent_waits_for_the_disk_then_for_acknowledgements() -> None:
    agent = agent_with_running_task()
    agent.handle(ev.StopRequested(end_tasks=True), 0)
    assert of_type(agent.handle(ev.ProcessExited(KEY, 7, None, 15), 100), ExitAgent) == []
    assert of_type(agent.handle(ev.DeadlinePassed(), 2_100), ExitAgent) == []
    [sent] = on_disk(agent, 2_099)
    assert isinstance(sent, StatusReports)
    # The acknowledgement is being written, and the agent waits for that, too.
    assert of_type(said(agent, ReportsTaken((uuid(3),)), now_ms=2_099), ExitAgent) == []
    assert on_disk(agent, 2_099) == [END]


def test_the_wait_for_acknowledgements_is_limited() -> None:
    agent = agent_with_running_task()
    agent.handle(ev.StopRequested(end_tasks=True), 0)
    agent.handle(ev.LinkClosed(LINK, "gone"), 0)
    agent.handle(ev.ProcessExited(KEY, 7, None, 15), 100)
    assert on_disk(agent, 100) == []
    assert agent.next_deadline_ms() == 2_100
    assert agent.handle(ev.DeadlinePassed(), 2_100) == [END]


def test_a_process_that_hangs_in_the_kernel_does_not_block_the_stop() -> None:
    agent = agent_with_running_task()
    agent.handle(ev.StopRequested(end_tasks=True), 0)
    agent.handle(ev.DeadlinePassed(), 3_000)
    assert of_type(agent.handle(ev.DeadlinePassed(), 9_999), ExitAgent) == []
    assert of_type(agent.handle(ev.DeadlinePassed(), 10_000), ExitAgent) == [END]


def test_a_task_that_was_not_started_yet_never_starts() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    agent.handle(ev.StopRequested(end_tasks=True), 0)
    [sent] = on_disk(agent)
    assert isinstance(sent, StatusReports)


@pytest.mark.parametrize("again_ms", [0, 50, 5_000])
def test_a_second_stop_request_is_ignored(again_ms: int) -> None:
    agent = welcomed_agent()
    agent.handle(ev.StopRequested(end_tasks=True), 0)
    assert agent.handle(ev.StopRequested(end_tasks=True), again_ms) == []
    assert not agent.state.timers.is_set(Timer(TimerKind.STOP))


def test_its_timer_is_never_in_the_past() -> None:
    agent = agent_with_running_task()
    agent.handle(ev.StopRequested(end_tasks=True), 0)
    agent.handle(ev.ProcessExited(KEY, 7, None, 15), 100)
    for now_ms in (100, 2_100, 5_000):
        agent.handle(ev.DeadlinePassed(), now_ms)
        deadline_ms = agent.next_deadline_ms()
        assert deadline_ms is not None
        assert deadline_ms > now_ms


def test_tasks_keep_running_unless_they_should_end() -> None:
    assert agent_with_running_task().handle(ev.StopRequested(), 0) == [
        ExitAgent(0, "asked to stop")
    ]


def test_the_agent_waits_for_tasks_that_are_starting() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    assert agent.handle(ev.StopRequested(), 0) == []
    on_disk(agent)
    agent.handle(started(), 0)
    assert of_type(on_disk(agent), ExitAgent) == [ExitAgent(0, "asked to stop")]


def test_tasks_keep_running_if_a_master_rejects_the_agent() -> None:
    agent = agent_with_running_task()
    effects = said(agent, AgentRejected("its tasks hold more than it has", is_permanent=True))
    assert of_type(effects, TerminateProcess, KillProcess) == []
    assert of_type(effects, ExitAgent) != []


def test_a_task_of_a_framework_that_does_not_checkpoint_ends_with_the_agent() -> None:
    agent = welcomed_agent()
    [run] = run_order().tasks
    said(agent, ev.RunTasks((replace(run, ends_with_agent=True), *run_order(OTHER, 8).tasks)))
    on_disk(agent)
    agent.handle(started(), 0)
    agent.handle(started(OTHER, 8), 0)
    on_disk(agent)
    assert agent.handle(ev.StopRequested(), 0) == [TerminateProcess(KEY, 7, by_order=False)]
    agent.handle(ev.ProcessExited(KEY, 7, None, 15), 0)
    assert of_type(on_disk(agent), ExitAgent) == [ExitAgent(0, "asked to stop")]
