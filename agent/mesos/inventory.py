"""Groups tasks by executor, as Mesos clients expect.

Tasks without a custom executor are processes of their own here. They are shown with an executor of
the same name.
"""

from functools import lru_cache
from typing import NamedTuple

from trimast.agent.core.executors.executor import Executor
from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import Phase, Task
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import ExecutorKey, FrameworkId, TaskKey
from trimast.model.resource_syntax import resources_from_text
from trimast.model.resources import NOTHING, Resources, total_of

NOT_STARTED = {Phase.ACCEPTED, Phase.STARTING}


class ExecutorEntry(NamedTuple):
    """An executor with its tasks, as listed for Mesos clients.

    The set of tasks is fixed when the entry is created; their properties are read when rendered.

    Attributes:
        tasks: The executor's tasks, including terminated ones.
        is_live: The liveness when the entry was created, so that a listing has each executor once.
        executor: None for a task without a custom executor.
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
        if self.executor is None:
            return self.key.task_id
        return self.executor.metadata.info.source

    @property
    def role(self) -> str:
        """The role that its resources are allocated to; "" if unknown."""
        return next((task.role for task in self.tasks if task.role), "")

    @property
    def labels(self) -> tuple[tuple[str, str], ...]:
        if self.executor is not None:
            return self.executor.metadata.info.labels
        [task] = self.tasks
        if task.info is None:
            return ()
        return task.info.labels

    @property
    def pid(self) -> int:
        """The pid of the process; 0 if it is not running."""
        if self.executor is not None:
            return self.executor.pid
        [task] = self.tasks
        if not task.is_live:
            return 0
        return task.pid

    @property
    def holds_resources(self) -> bool:
        """Whether it uses resources, which a task does not after its exit."""
        return self.is_live and (self.executor is not None or self.tasks[0].holds_resources)

    @property
    def gpus(self) -> list[str]:
        """The numbers of the GPUs that it holds."""
        gpus = {gpu for task in self.tasks if task.is_live for gpu in task.metadata.gpus}
        if self.executor is not None:
            gpus.update(self.executor.metadata.gpus)
        return sorted(gpus)

    @property
    def resources(self) -> Resources:
        if self.executor is None:
            return resources_of(self.tasks[0])
        executor_resources = self.executor.metadata.info.resources
        return total_of([executor_resources, *(resources_of(t) for t in self.tasks if t.is_live)])


def list_executor_entries(state: AgentState) -> list[ExecutorEntry]:
    """Return a snapshot of all executors, since tasks may change during a long listing."""
    tasks_of: dict[ExecutorKey, list[Task]] = {}
    for task in state.tasks.values():
        owner = _executor_of(task)
        if owner is not None:
            tasks_of.setdefault(owner, []).append(task)
    custom_executors = [
        ExecutorEntry(
            executor.key.process_key,
            executor.fence,
            (*tasks_of.get(executor.key, ()), *state.completed.tasks_of(executor)),
            executor=executor,
        )
        for executor in state.executors.values()
    ]
    implicit_executors = [
        ExecutorEntry(task.key, task.fence, (task,), task.is_live)
        for task in state.tasks.values()
        if task.metadata.executor_id is None
    ]
    return custom_executors + implicit_executors


def list_completed_entries(state: AgentState) -> dict[FrameworkId, list[ExecutorEntry]]:
    """Return the terminated executors by framework, newest last, including implicit ones."""
    return {
        framework_id: [
            ExecutorEntry(
                completed.key,
                completed.fence,
                tuple(completed.tasks),
                is_live=False,
                executor=completed.executor,
            )
            for completed in executors
        ]
        for framework_id, executors in state.completed.frameworks.items()
    }


def group_by_framework(
    state: AgentState, held: list[ExecutorEntry]
) -> dict[FrameworkId, list[ExecutorEntry]]:
    """Group entries by framework, including frameworks with only unacknowledged reports left.

    Args:
        held: All entries.
    """
    found: dict[FrameworkId, list[ExecutorEntry]] = {name: [] for name in framework_ids(state)}
    for entry in held:
        found[entry.key.framework_id].append(entry)
    return found


def framework_of(
    state: AgentState, framework_id: FrameworkId, held: list[ExecutorEntry]
) -> FrameworkInfo:
    """Return a framework's info. After a restart, only its user is known if it has no executor."""
    of_executor = next(
        (h.executor.metadata.framework for h in held if h.executor is not None), None
    )
    known = state.frameworks.get(framework_id) or of_executor
    users = (task.user for entry in held for task in entry.tasks if task.user)
    return known or FrameworkInfo("", next(users, ""))


def framework_ids(state: AgentState) -> list[FrameworkId]:
    of_executors = [key.framework_id for key in state.executors]
    return list(dict.fromkeys([*of_executors, *(key.framework_id for key in state.tasks)]))


def resources_of(task: Task) -> Resources:
    """Return a task's resources. After a restart, they lack reservations and volumes."""
    if task.info is None:
        return resources_in(task.metadata.resources)
    return task.info.resources


@lru_cache(maxsize=1024)
def resources_in(text: str) -> Resources:
    """Parse a resource string, with a cache because many tasks request the same resources."""
    if not text:
        return NOTHING
    return resources_from_text(text)


def _executor_of(task: Task) -> ExecutorKey | None:
    executor_id = task.metadata.executor_id
    if executor_id is None:
        return None
    return ExecutorKey(task.key.framework_id, executor_id)
