"""Forwards messages between frameworks and their executors, and shuts executors down on request."""

from agent.effects import AgentEffect, SendToExecutor
from agent.events import ExecutorMessageReceived
from agent.executor_messages import FrameworkMessage
from agent.executors.ending import shut_down
from agent.state import AgentState
from trimast.model.agent_link import ExecutorMessage, MessageFromExecutor, ShutDownExecutor


def on_forward_to_executor(state: AgentState, order: ExecutorMessage) -> list[AgentEffect]:
    executor = state.executors.get(order.key)
    if executor is None or executor.stream_id is None:
        return []  # As in Mesos, such messages may be lost.
    return [SendToExecutor(executor.key, executor.stream_id, FrameworkMessage(order.data))]


def on_shut_down_executor(
    state: AgentState, order: ShutDownExecutor, now_ms: int
) -> list[AgentEffect]:
    executor = state.executors.get(order.key)
    return [] if executor is None else shut_down(state, executor, now_ms, by_order=True)


def on_executor_message(state: AgentState, event: ExecutorMessageReceived) -> list[AgentEffect]:
    if state.link is None or not state.is_registered:
        return []
    return [MessageFromExecutor(state.link.link_id, *event.key, event.data)]
