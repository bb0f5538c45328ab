"""Removes frameworks: on their own request, on an operator's, or after the failover timeout."""

from collections import deque
from typing import Final

from master.leader.effects import CloseFrameworkStream, LeaderEffect, SendOrder
from master.leader.events import TeardownRequested
from master.leader.offering import discard_offers_to
from master.leader.proposing import propose
from master.leader.requests import NOT_SUBSCRIBED, respond_to_request
from master.leader.state import LeaderState
from master.leader.updating import abandon_updates
from master.registry.frameworks import RemoveFramework, RetireTasks
from master.registry.outcome import Outcome
from trimast.model.agent_link import KillTask, ShutDownExecutor
from trimast.model.ids import FrameworkId, TaskKey
from trimast.model.refusal import Refused

RETIRED_MAX: Final = 100
"""Limit of tasks that one command retires."""


def on_teardown_requested(
    state: LeaderState, event: TeardownRequested, now_ms: int
) -> list[LeaderEffect]:
    stream = state.frameworks.subscribed(event.stream_id)
    if stream is None:
        return respond_to_request(event.request, NOT_SUBSCRIBED)
    stream.is_leaving = True
    return [propose(state, RemoveFramework(stream.framework_id, None), now_ms, event.request)]


def on_framework_removed(
    state: LeaderState, command: RemoveFramework, outcome: Outcome, now_ms: int
) -> list[LeaderEffect]:
    if isinstance(outcome, Refused):
        return []  # Removed already, or it has reconnected just in time.
    framework_id = command.framework_id
    state.frameworks.removed_at_ms.pop(framework_id, None)
    state.allocator.remove_framework(framework_id)
    state.allocator.filters.clear_framework(framework_id)
    state.frameworks.backoffs.pop(framework_id, None)
    state.frameworks.answered.discard(framework_id)
    effects = discard_offers_to(state, framework_id, now_ms)
    state.allocator.filters.shared.pop(framework_id, None)
    stream = state.frameworks.stream_of.get(framework_id)
    if stream is not None:
        state.frameworks.disconnect(stream.stream_id)
        effects += abandon_updates(stream)
        error = "" if stream.is_leaving else "Framework has been removed"
        effects.append(CloseFrameworkStream(stream.stream_id, error))
    state.retiring[framework_id] = deque(state.registry.task_ids_of(framework_id))
    return effects + _retire_more(state, framework_id, now_ms)


def retire_tasks_of_removed(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Continue removals that an earlier leader has begun."""
    return [
        effect
        for framework_id in list(state.retiring)
        for effect in _retire_more(state, framework_id, now_ms)
    ]


def on_tasks_retired(
    state: LeaderState, command: RetireTasks, outcome: Outcome, now_ms: int
) -> list[LeaderEffect]:
    if isinstance(outcome, Refused):
        return []
    framework_id = command.framework_id
    effects: list[LeaderEffect] = []
    executors: dict[SendOrder, None] = {}
    for task_id in command.task_ids:
        task = state.registry.tasks.get(TaskKey(framework_id, task_id))
        link = None if task is None else state.agents.active_link(task.agent_id)
        if task is None or link is None:
            continue  # The task has terminated, or will be killed when its agent reconnects.
        effects.append(SendOrder(link.link_id, KillTask(framework_id, task_id, grace_ms=None)))
        if task.info.executor is not None:
            executor_id = task.info.executor.executor_id
            executors[SendOrder(link.link_id, ShutDownExecutor(framework_id, executor_id))] = None
    return [*effects, *executors, *_retire_more(state, framework_id, now_ms)]


def _retire_more(state: LeaderState, framework_id: FrameworkId, now_ms: int) -> list[LeaderEffect]:
    left = state.retiring.get(framework_id)
    if not left:
        state.retiring.pop(framework_id, None)
        return []
    task_ids = tuple(left.popleft() for _ in range(min(len(left), RETIRED_MAX)))
    return [propose(state, RetireTasks(framework_id, task_ids), now_ms)]
