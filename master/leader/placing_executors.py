"""Checks whether the executor of a task already runs, and is the same as before."""

from collections.abc import Iterator

from master.leader.state import LeaderState
from master.presence.frameworks import FrameworkStream
from master.registry.records import AgentExecutorKey, executor_key
from trimast.model.executor import ExecutorInfo
from trimast.model.ids import FrameworkId
from trimast.model.task import TaskInfo


def has_executor(state: LeaderState, stream: FrameworkStream, task: TaskInfo) -> bool:
    """Return whether running tasks or pending launches hold the executor's resources."""
    return role_in_executor(state, stream.framework_id, task) is not None


def role_in_executor(state: LeaderState, framework_id: FrameworkId, task: TaskInfo) -> str | None:
    """Return the role of the executor's first task, or None if there is no such task.

    All later tasks are charged to that role too, because they share the executor's resources.
    """
    key = executor_key(framework_id, task)
    if key is None:
        return None
    running = next(iter(state.registry.tasks_of_executor.get(key, ())), None)
    if running is not None:
        return state.registry.tasks[running].role
    for launch in state.launching.values():
        if executor_key(launch.framework_id, launch.tasks[0]) == key:
            return launch.role
    return None


def fault_of_executor(state: LeaderState, stream: FrameworkStream, task: TaskInfo) -> str | None:
    executor = task.executor
    key = executor_key(stream.framework_id, task)
    if executor is None or key is None:
        return None
    if executor.framework_id not in {None, stream.framework_id}:
        return (
            f"ExecutorInfo has an invalid FrameworkID (Actual: {executor.framework_id} vs "
            f"Expected: {stream.framework_id})"
        )
    if any(not known.is_same_as(executor) for known in _known(state, key)):
        return (
            "ExecutorInfo is not compatible with existing ExecutorInfo with same ExecutorID "
            f"{executor.executor_id}: they must be identical"
        )
    return None


def _known(state: LeaderState, key: AgentExecutorKey) -> Iterator[ExecutorInfo]:
    """Yield the executor's definition from a running task and from a pending launch."""
    for task_key in state.registry.tasks_of_executor.get(key, ()):
        held = state.registry.tasks[task_key].info.executor
        if held is not None:
            yield held
            break
    for launch in state.launching.values():
        task = launch.tasks[0]  # All tasks of a group have the same executor.
        executor = task.executor
        if executor is not None and executor_key(launch.framework_id, task) == key:
            yield executor
            break
