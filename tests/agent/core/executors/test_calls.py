"""Executors subscribe, disconnect, and subscribe again."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import (
    ADDRESS,
    AGENT,
    FRAMEWORK,
    INFO,
    KEY,
    LINK,
    OTHER,
    RULES,
    CountedStamps,
    feed,
    last_report,
    of_type,
    on_disk,
    said,
    uuid,
    welcome,
)
from tests.harness.agent.one_executor import (
    EXECUTOR,
    FENCE,
    METADATA,
    NAME,
    agent_with_executor,
    agent_with_starting_executor,
    executor_started,
    reports,
    status,
    subscribes,
    task_of,
    told,
)
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import CloseExecutorStream, FindProcess
from trimast.agent.core.events import (
    DeadlinePassed,
    ExecutorMessageReceived,
    ExecutorReported,
    ExecutorSubscribed,
    ExecutorUnsubscribed,
    KillTasks,
    LinkClosed,
    LinkOpened,
)
from trimast.agent.core.executor_messages import (
    Acknowledged,
    EndTask,
    FrameworkMessage,
    Launch,
    Shutdown,
    Subscribed,
)
from trimast.agent.core.recovery import recover
from trimast.agent.core.write_ahead import records_of
from trimast.model.agent_link import (
    ExecutorMessage,
    KillTask,
    MessageFromExecutor,
    ReportsTaken,
    StatusReports,
)
from trimast.model.checks import CheckResult, ProbeKind
from trimast.model.status_update import GPUS_LABEL, StatusReason
from trimast.model.task_lifecycle import TaskState


def restarted(agent: Agent) -> tuple[Agent, list[object]]:
    """The agent was killed and restarted from a compacted journal. It has found its executor, which
    is not subscribed."""
    state, effects = recover(records_of(agent.state), RULES, INFO)
    again = Agent(state, CountedStamps(made=100))
    again.handle(LinkOpened(LINK), 0)
    said(again, welcome())
    on_disk(again)
    on_disk(again)
    again.handle(executor_started(), 0)
    return again, list(effects)


def test_the_stream_begins_with_subscribed_followed_by_the_tasks() -> None:
    agent = agent_with_starting_executor()
    assert told(subscribes(agent)) == [Subscribed(FRAMEWORK, METADATA, FENCE), Launch(task_of())]


def test_a_second_stream_closes_the_first_and_repeats_no_task_launch() -> None:
    agent = agent_with_executor()
    effects = subscribes(agent, stream_id=2)
    assert of_type(effects, CloseExecutorStream) == [CloseExecutorStream(EXECUTOR, 1)]
    assert told(effects) == [Subscribed(FRAMEWORK, METADATA, FENCE)]
    assert agent.handle(ExecutorUnsubscribed(EXECUTOR, 1), 0) == []


def test_the_stream_of_an_unknown_executor_is_closed() -> None:
    agent = agent_with_executor()
    del agent.state.executors[EXECUTOR]
    assert subscribes(agent, stream_id=2) == [CloseExecutorStream(EXECUTOR, 2)]


def test_an_executor_whose_tasks_were_killed_meanwhile_is_shut_down() -> None:
    agent = agent_with_starting_executor()
    said(agent, KillTasks((KillTask(*KEY, None),)))
    assert Shutdown() in told(subscribes(agent))
    assert agent.state.tasks[KEY].state is TaskState.KILLED


def test_a_restarted_agent_finds_the_process() -> None:
    _, effects = restarted(agent_with_executor())
    assert FindProcess(AGENT, EXECUTOR.process_key, FENCE, 42, 99, "boot-1") in effects


def test_after_a_restart_an_idle_executor_gets_its_idle_time_again() -> None:
    agent = agent_with_executor()
    reports(agent, 50, TaskState.FINISHED)
    on_disk(agent)
    said(agent, ReportsTaken((uuid(50),)))
    agent, _ = restarted(agent)
    effects = agent.handle(ExecutorSubscribed(EXECUTOR, 9), 0)
    assert told(effects) == [Subscribed(FRAMEWORK, METADATA, FENCE)]
    assert told(agent.handle(DeadlinePassed(), RULES.executor_idle_ms)) == [Shutdown()]


def test_after_a_restart_a_task_that_the_executor_has_keeps_running() -> None:
    agent, _ = restarted(agent_with_executor())
    event = ExecutorSubscribed(EXECUTOR, 9, frozenset({KEY.task_id}))
    assert told(agent.handle(event, 0)) == [Subscribed(FRAMEWORK, METADATA, FENCE)]
    assert agent.state.tasks[KEY].is_live


def test_after_a_restart_a_task_that_the_executor_never_received_is_dropped() -> None:
    agent, _ = restarted(agent_with_executor())
    agent.handle(ExecutorSubscribed(EXECUTOR, 9), 0)
    last = agent.state.tasks[KEY].stream.unacknowledged[-1]
    assert (last.state, last.reason) == (TaskState.DROPPED, StatusReason.AGENT_RESTARTED)


def test_after_a_restart_a_status_is_reported_once() -> None:
    agent = agent_with_executor()
    reports(agent, 50, TaskState.STARTING)
    on_disk(agent)
    agent, _ = restarted(agent)
    statuses = (status(50, TaskState.STARTING), status(51, TaskState.RUNNING))
    agent.handle(ExecutorSubscribed(EXECUTOR, 9, statuses=statuses), 0)
    assert [u.uuid for u in agent.state.tasks[KEY].stream.unacknowledged] == [uuid(50), uuid(51)]


def test_after_a_restart_an_acknowledged_status_is_not_reported_again() -> None:
    agent = agent_with_executor()
    reports(agent, 50, TaskState.RUNNING)
    on_disk(agent)
    said(agent, ReportsTaken((uuid(50),)))
    agent, _ = restarted(agent)
    event = ExecutorSubscribed(EXECUTOR, 9, statuses=(status(50, TaskState.RUNNING),))
    assert Acknowledged(KEY.task_id, uuid(50)) in told(agent.handle(event, 0))
    assert agent.state.tasks[KEY].stream.unacknowledged == []
    assert agent.state.tasks[KEY].is_live


def test_a_kill_that_the_executor_may_have_missed_is_repeated() -> None:
    agent = agent_with_executor()
    agent.handle(ExecutorUnsubscribed(EXECUTOR, 1), 0)
    assert told(said(agent, KillTasks((KillTask(*KEY, None),)))) == []
    assert EndTask(KEY.task_id, None) in told(subscribes(agent, stream_id=2))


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


def test_a_status_after_its_task_has_finished_is_acknowledged_and_ignored() -> None:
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


def test_messages_of_the_framework_reach_a_subscribed_executor() -> None:
    agent = agent_with_executor()
    assert told(said(agent, ExecutorMessage(*EXECUTOR, b"hi"))) == [FrameworkMessage(b"hi")]
    agent.handle(ExecutorUnsubscribed(EXECUTOR, 1), 0)
    assert said(agent, ExecutorMessage(*EXECUTOR, b"hi")) == []


def test_messages_of_the_executor_are_sent_over_the_link() -> None:
    agent = agent_with_executor()
    said_something = ExecutorMessageReceived(EXECUTOR, b"hi")
    assert agent.handle(said_something, 0) == [MessageFromExecutor(LINK, *EXECUTOR, b"hi")]
    agent.handle(LinkClosed(LINK, "cut"), 0)
    assert of_type(agent.handle(said_something, 0), MessageFromExecutor) == []


@pytest.mark.parametrize(("named", "address"), [("", ADDRESS), ("10.9.9.9", "10.9.9.9")])
def test_an_executor_may_name_its_address_but_not_its_gpus(named: str, address: str) -> None:
    agent = agent_with_executor()
    labels = ((GPUS_LABEL, "0"), ("color", "red"))
    running = replace(status(1, TaskState.RUNNING), ip_address=named, labels=labels)
    feed(agent, ExecutorReported(EXECUTOR, running))
    update = last_report(agent)
    assert update.container is not None
    assert (update.container.ip_address, update.labels) == (address, labels[1:])


def test_an_idle_executor_may_subscribe_again() -> None:
    agent = agent_with_executor()
    reports(agent, 1, TaskState.FINISHED)
    assert Shutdown() not in told(subscribes(agent, 2))


def test_an_acknowledgement_for_an_absent_executor_is_kept_until_it_subscribes() -> None:
    agent = agent_with_executor()
    reports(agent, 1, TaskState.RUNNING)
    on_disk(agent)
    feed(agent, ExecutorUnsubscribed(EXECUTOR, 1))
    assert told(said(agent, ReportsTaken((uuid(1),)))) == []
    subscribes(agent, 2)
    assert not agent.state.tasks[KEY].acknowledged
