"""Groups tasks by executor, as Mesos clients expect.

Tasks without a custom executor are processes of their own here. They are shown with an executor of
the same name.
"""

from functools import lru_cache
from typing import NamedTuple

from agent.held.executor import Executor
from agent.held.task import Phase, Task
from agent.state import AgentState
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import ExecutorKey, FrameworkId, TaskKey
from trimast.model.resources import NOTHING, Resources, total_of
from trimast.model.resources_text import resources_from_text

NOT_STARTED = {Phase.ACCEPTED, Phase.STARTING}


class Holding(NamedTuple):
    """An executor with its tasks. Which tasks there are is fixed when it is created; their
    properties are read when they are shown.

    Attributes:
        tasks: including those that have ended.
        is_live: when this was created, so that a listing shows each executor only once.
        executor: None for a task without a custom one.
    """

    key: TaskKey
    fence: int
    tasks: tuple[Task, ...]
    is_live: bool = True
    executor: Executor | None = None

    @property
    def name(self) -> str:
        if self.executor is not None:
            return self.executor.metadata.info.name
        # Mesos adds the beginning of the command, which may contain secrets.
        return f"Command Executor (Task: {self.key.task_id})"

    @property
    def source(self) -> str:
        return self.key.task_id if self.executor is None else self.executor.metadata.info.source

    @property
    def role(self) -> str:
        """Whose share of the cluster it uses; "" if unknown."""
        return next((task.role for task in self.tasks if task.role), "")

    @property
    def labels(self) -> tuple[tuple[str, str], ...]:
        if self.executor is not None:
            return self.executor.metadata.info.labels
        [task] = self.tasks
        return () if task.info is None else task.info.labels

    @property
    def pid(self) -> int:
        """0 if it is not running."""
        if self.executor is not None:
            return self.executor.pid
        [task] = self.tasks
        return task.pid if task.is_live else 0

    @property
    def holds_resources(self) -> bool:
        """False also for a task that waits behind another one."""
        return self.is_live and (self.executor is not None or self.tasks[0].holds_resources)

    @property
    def resources(self) -> Resources:
        if self.executor is None:
            return resources_of(self.tasks[0])
        own = self.executor.metadata.info.resources
        return total_of([own, *(resources_of(t) for t in self.tasks if t.is_live)])


def holdings(state: AgentState) -> list[Holding]:
    """A consistent list: tasks may change while a long listing is written."""
    tasks_of: dict[ExecutorKey, list[Task]] = {}
    for task in state.tasks.values():
        owner = _executor_of(task)
        if owner is not None:
            tasks_of.setdefault(owner, []).append(task)
    of_frameworks = [
        Holding(
            each.key.process_key,
            each.fence,
            (*tasks_of.get(each.key, ()), *state.completed.tasks_of(each)),
            executor=each,
        )
        for each in state.executors.values()
    ]
    of_their_own = [
        Holding(task.key, task.fence, (task,), task.is_live)
        for task in state.tasks.values()
        if task.metadata.executor_id is None
    ]
    return of_frameworks + of_their_own


def completed_holdings(state: AgentState) -> dict[FrameworkId, list[Holding]]:
    """Ended executors, also those that were named after their only task; newest last."""
    return {
        framework_id: [
            Holding(each.key, each.fence, tuple(each.tasks), is_live=False, executor=each.executor)
            for each in executors
        ]
        for framework_id, executors in state.completed.frameworks.items()
    }


def by_framework(state: AgentState, held: list[Holding]) -> dict[FrameworkId, list[Holding]]:
    """Includes frameworks that only have unacknowledged reports left.

    Args:
        held: all holdings.
    """
    found: dict[FrameworkId, list[Holding]] = {name: [] for name in framework_ids(state)}
    for holding in held:
        found[holding.key.framework_id].append(holding)
    return found


def framework_of(
    state: AgentState, framework_id: FrameworkId, held: list[Holding]
) -> FrameworkInfo:
    """Of a framework without executors, only the user is known after a restart of the agent."""
    of_executor = next(
        (h.executor.metadata.framework for h in held if h.executor is not None), None
    )
    known = state.frameworks.get(framework_id) or of_executor
    users = (task.user for holding in held for task in holding.tasks if task.user)
    return known or FrameworkInfo("", next(users, ""))


def framework_ids(state: AgentState) -> list[FrameworkId]:
    of_executors = [key.framework_id for key in state.executors]
    return list(dict.fromkeys([*of_executors, *(key.framework_id for key in state.tasks)]))


def resources_of(task: Task) -> Resources:
    """After a restart of the agent, without reservations and volumes: the journal has neither."""
    return resources_in(task.metadata.resources) if task.info is None else task.info.resources


@lru_cache(maxsize=1024)
def resources_in(text: str) -> Resources:
    """Cached, since many tasks request the same resources."""
    return resources_from_text(text) if text else NOTHING


def _executor_of(task: Task) -> ExecutorKey | None:
    executor_id = task.metadata.executor_id
    return None if executor_id is None else ExecutorKey(task.key.framework_id, executor_id)
