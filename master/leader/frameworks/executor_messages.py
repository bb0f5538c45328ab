"""Forwards messages between frameworks and their executors. Delivery is not guaranteed."""

from typing import NamedTuple

from trimast.master.leader.effects import (
    AnnounceExecutorExit,
    LeaderEffect,
    SendExecutorMessage,
    SendOrder,
    propose,
)
from trimast.master.leader.events import ExecutorShutdownRequested, FrameworkMessageReceived
from trimast.master.leader.frameworks.idle_executors import forget_executor, is_idle
from trimast.master.leader.frameworks.state import Frameworks
from trimast.master.leader.presence import StreamId
from trimast.master.registry.frameworks.tasks import RequestKill
from trimast.master.registry.records import AgentExecutorKey, TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.agent_link import (
    ExecutorExited,
    ExecutorMessage,
    MessageFromExecutor,
    ShutDownExecutor,
)
from trimast.model.ids import AgentId, FrameworkId, TaskId, TaskKey
from trimast.model.task import ExecutorKind


def on_framework_message(state: Frameworks, event: FrameworkMessageReceived) -> list[LeaderEffect]:
    stream = state.subscribed(event.stream_id)
    link = state.agents.active_link(event.agent_id)
    if stream is None or link is None:
        return []
    return [
        SendOrder(link.link_id, ExecutorMessage(stream.framework_id, event.executor_id, event.data))
    ]


def on_executor_shutdown_requested(
    state: Frameworks, event: ExecutorShutdownRequested, now_ms: int
) -> list[LeaderEffect]:
    stream = state.subscribed(event.stream_id)
    if stream is None:
        return []
    tasks = _tasks_of_built_in_executor(state.registry, stream.framework_id, event)
    if tasks:
        kills = (RequestKill(task.framework_id, task.info.task_id, None) for task in tasks)
        return [propose(state, kill, now_ms) for kill in kills]
    link = state.agents.active_link(event.agent_id)
    if link is None:
        return []
    return [SendOrder(link.link_id, ShutDownExecutor(stream.framework_id, event.executor_id))]


def _tasks_of_built_in_executor(
    registry: RegistryState, framework_id: FrameworkId, event: ExecutorShutdownRequested
) -> list[TaskRecord]:
    """Return the tasks to kill in place of shutting down a built-in executor.

    In Mesos, task groups and commands have an executor too, and a command's executor is named after
    its task. Trimast has no such process.
    """
    keys = registry.tasks_of_executor.get(
        AgentExecutorKey(event.agent_id, framework_id, event.executor_id)
    )
    if keys:
        tasks = [registry.tasks[key] for key in keys]
        executor = tasks[0].info.executor
        if executor is not None and executor.kind is ExecutorKind.DEFAULT:
            return tasks
        return []
    task = registry.tasks.get(TaskKey(framework_id, TaskId(event.executor_id)))
    if task is None or task.info.executor is not None or task.agent_id != event.agent_id:
        return []
    return [task]


def on_executor_message(
    state: Frameworks, event: MessageFromExecutor, now_ms: int
) -> list[LeaderEffect]:
    route = _route(state, event, now_ms)
    if route is None:
        return []
    return [SendExecutorMessage(route.stream_id, route.agent_id, event.executor_id, event.data)]


def on_executor_exited(state: Frameworks, event: ExecutorExited, now_ms: int) -> list[LeaderEffect]:
    route = _route(state, event, now_ms)
    if route is None:
        return []
    key = AgentExecutorKey(route.agent_id, event.framework_id, event.executor_id)
    if is_idle(state, key):
        forget_executor(state, key)
        state.offer_soon((route.agent_id,), now_ms)
    return [AnnounceExecutorExit(route.stream_id, route.agent_id, event.executor_id, event.status)]


class _Route(NamedTuple):
    """The two ends of a message from an executor to its framework."""

    stream_id: StreamId
    agent_id: AgentId


def _route(
    state: Frameworks, event: MessageFromExecutor | ExecutorExited, now_ms: int
) -> _Route | None:
    """Return the framework's stream and the executor's agent, or None if either is gone."""
    link = state.agents.links.get(event.link_id)
    if link is None:
        return None
    link.last_message_ms = now_ms
    stream = state.stream_of.get(event.framework_id)
    if stream is None:
        return None
    return _Route(stream.stream_id, link.agent_id)
