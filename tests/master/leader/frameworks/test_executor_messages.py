"""Messages between frameworks and executors are forwarded or dropped."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    FRAMEWORK,
    LINK,
    STREAM,
    TASK,
    a_cluster_with_agent_and_framework,
    a_task,
    orders_in,
)
from trimast.master.leader.effects import AnnounceExecutorExit, SendExecutorMessage, SendOrder
from trimast.master.leader.events import ExecutorShutdownRequested, FrameworkMessageReceived
from trimast.master.leader.presence import StreamId
from trimast.model.agent_link import (
    ExecutorExited,
    ExecutorMessage,
    KillTask,
    MessageFromExecutor,
    ShutDownExecutor,
)
from trimast.model.command import CommandInfo
from trimast.model.ids import AgentId, ExecutorId, FrameworkId
from trimast.model.task import ExecutorInfo, ExecutorKind

NAME = ExecutorId("x")


def test_a_framework_can_message_and_shut_down_its_executor() -> None:
    cluster = a_cluster_with_agent_and_framework()
    said = FrameworkMessageReceived(STREAM, AGENT, NAME, b"hi")
    assert cluster.feed(said) == [SendOrder(LINK, ExecutorMessage(FRAMEWORK, NAME, b"hi"))]
    shutdown = ExecutorShutdownRequested(STREAM, AGENT, NAME)
    assert cluster.feed(shutdown) == [SendOrder(LINK, ShutDownExecutor(FRAMEWORK, NAME))]


def test_messages_to_disconnected_agents_are_dropped() -> None:
    cluster = a_cluster_with_agent_and_framework()
    assert cluster.feed(FrameworkMessageReceived(STREAM, AgentId("a9"), NAME, b"hi")) == []
    assert cluster.feed(ExecutorShutdownRequested(STREAM, AgentId("a9"), NAME)) == []


def test_a_framework_receives_messages_and_the_exit_of_its_executor() -> None:
    cluster = a_cluster_with_agent_and_framework()
    said = MessageFromExecutor(LINK, FRAMEWORK, NAME, b"hi")
    assert cluster.feed(said) == [SendExecutorMessage(STREAM, AGENT, NAME, b"hi")]
    ended = ExecutorExited(LINK, FRAMEWORK, NAME, 9)
    assert cluster.feed(ended) == [AnnounceExecutorExit(STREAM, AGENT, NAME, 9)]


def test_messages_to_disconnected_frameworks_are_dropped() -> None:
    cluster = a_cluster_with_agent_and_framework()
    other = FrameworkId("f9")
    assert cluster.feed(MessageFromExecutor(LINK, other, NAME, b"hi")) == []
    assert cluster.feed(ExecutorExited(LINK, other, NAME, 9)) == []


@pytest.mark.parametrize(
    ("executor", "named", "is_killed"),
    [
        (None, TASK, True),
        (ExecutorInfo(NAME, ExecutorKind.DEFAULT), NAME, True),
        (ExecutorInfo(NAME, command=CommandInfo("serve")), NAME, False),
        (ExecutorInfo(NAME, command=CommandInfo("serve")), TASK, False),
    ],
)
def test_shutting_down_a_built_in_executor_kills_its_tasks(
    executor: ExecutorInfo | None, named: str, is_killed: bool
) -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task(replace(a_task(), executor=executor))
    elsewhere = ExecutorShutdownRequested(STREAM, AgentId("a9"), ExecutorId(named))
    assert cluster.feed(elsewhere) == []
    effects = cluster.feed(replace(elsewhere, agent_id=AGENT))
    assert orders_in(effects, KillTask) == [KillTask(FRAMEWORK, TASK, None)] * is_killed


def test_messages_from_a_closed_stream_are_dropped() -> None:
    cluster = a_cluster_with_agent_and_framework()
    assert cluster.feed(FrameworkMessageReceived(StreamId(9), AGENT, NAME, b"hi")) == []
