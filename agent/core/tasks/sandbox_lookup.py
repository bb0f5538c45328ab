"""Finds the sandboxes of tasks: their own, and that of the executor or group that they run in."""

from collections.abc import Iterable, Iterator

from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import Task
from trimast.model.ids import ExecutorId, ExecutorKey, FrameworkId, TaskKey

Launch = tuple[TaskKey, int]
"""The key of a process, and the fence of its launch."""


def host_of_task(state: AgentState, key: TaskKey, fence: int | None) -> Launch | None:
    """Return the launch of the executor in whose sandbox a task runs.

    Return None if the task has its own process, or finished before the agent started.

    Args:
        fence: Selects a launch of the task; None selects the newest.
    """
    task = state.tasks.get(key)
    if task is not None and fence in {None, task.fence}:
        return _of_executor(state, key.framework_id, task.metadata.executor_id)
    for live in state.executors.values():
        if _has(state.completed.tasks_of(live), key, fence):
            return live.key.process_key, live.fence
    for ended in reversed(state.completed.frameworks.get(key.framework_id, ())):
        if ended.executor is not None and _has(ended.tasks, key, fence):
            return ended.key, ended.fence
    return None


def sandboxes_in_use(state: AgentState) -> Iterator[Launch]:
    for task in state.tasks.values():
        yield task.process
        if task.metadata.group is not None:
            yield ExecutorKey(task.key.framework_id, task.metadata.group).process_key, task.fence
    for executor in state.executors.values():
        yield executor.key.process_key, executor.fence


def _of_executor(
    state: AgentState, framework_id: FrameworkId, executor_id: ExecutorId | None
) -> Launch | None:
    if executor_id is None:
        return None
    key = ExecutorKey(framework_id, executor_id)
    live = state.executors.get(key)
    if live is not None:
        return key.process_key, live.fence
    for ended in reversed(state.completed.frameworks.get(framework_id, ())):
        if ended.executor is not None and ended.executor.key == key:
            return ended.key, ended.fence
    return None


def _has(tasks: Iterable[Task], key: TaskKey, fence: int | None) -> bool:
    return any(task.key == key and fence in {None, task.fence} for task in tasks)
