"""Adjusts the limits of executors to their own resources plus those of their live tasks."""

from collections.abc import Iterator

from agent.effects import AgentEffect, ResizeProcess
from agent.held.executor import Executor
from agent.held.task import Phase, Task
from agent.state import AgentState
from trimast.model.resources import NOTHING, Resources, total_of
from trimast.model.resources_text import resources_from_text
from trimast.model.task import Limits

LIMITED = ("cpus", "mem")


def resize_executors(state: AgentState) -> list[AgentEffect]:
    """Update the limits of executors whose tasks have changed.

    This is called after every event, so that limits grow before an executor gets a new task.
    """
    effects: list[AgentEffect] = []
    for executor in state.executors.values():
        # If it is starting or recovering, its limits are set once it runs.
        if executor.is_resized and executor.phase is Phase.RUNNING:
            executor.is_resized = False
            share, limits = share_of(state, executor), limits_of(state, executor)
            effects.append(ResizeProcess(executor.key.process_key, executor.fence, share, limits))
    return effects


def share_of(state: AgentState, executor: Executor) -> Resources:
    return executor.metadata.info.resources.amounts + total_of(
        _resources_of(task).amounts for task in _tasks_of(state, executor)
    )


def limits_of(state: AgentState, executor: Executor) -> Limits:
    """Return an executor's limits.

    As in Mesos, if any task has a limit, the requests of the other tasks count as their limits.
    """
    tasks = [
        (_resources_of(task), dict(task.metadata.limits)) for task in _tasks_of(state, executor)
    ]
    limits: list[tuple[str, int | None]] = []
    for name in LIMITED:
        if not any(name in own for _, own in tasks):
            continue
        parts = [own.get(name, resources.scalar_milli(name)) for resources, own in tasks]
        known = [part for part in parts if part is not None]
        total = executor.metadata.info.resources.scalar_milli(name) + sum(known)
        limits.append((name, total if len(known) == len(parts) else None))
    return tuple(limits)


def _tasks_of(state: AgentState, executor: Executor) -> Iterator[Task]:
    return (state.tasks[key] for key in executor.tasks)


def _resources_of(task: Task) -> Resources:
    if task.info is not None:
        return task.info.resources
    text = task.metadata.resources
    return resources_from_text(text) if ":" in text else NOTHING
