"""Remembers finished tasks and executors, so that operators can find their sandboxes.

The limits are those of Mesos. Large parts of a task, like its command and data, are not kept.
"""

from collections import deque
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from trimast.agent.core.executors.executor import Executor
from trimast.agent.core.tasks.task import Phase, Task, UpdateStream
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, ImageInfo
from trimast.model.ids import ExecutorKey, FrameworkId, TaskKey
from trimast.model.status_update import StatusUpdate
from trimast.model.task import TaskInfo
from trimast.model.value import Value

FRAMEWORKS_MAX: Final = 50
EXECUTORS_MAX: Final = 150
"""The limit per framework. A task without an executor counts as one executor."""
TASKS_MAX: Final = 200
"""The limit per executor."""
CHARS_MAX: Final = 2_000
"""The maximum length of the labels, and of the discovery info, that a finished task keeps."""


class CompletedExecutor(Value):
    """An executor that has exited, or a finished task that had no executor.

    Attributes:
        key: The key of its process and sandbox.
        executor: None for a task without a custom executor.
    """

    key: TaskKey
    fence: int
    executor: Executor | None
    tasks: deque[Task] = field(default_factory=lambda: deque(maxlen=TASKS_MAX))


class Completed(Struct):
    """The completed executors of each framework. Both are ordered oldest first."""

    frameworks: dict[FrameworkId, deque[CompletedExecutor]] = field(default_factory=dict)
    _tasks_of_live: dict[ExecutorKey, deque[Task]] = field(default_factory=dict)

    def add_task(self, task: Task, last: StatusUpdate | None, *, is_executor_live: bool) -> None:
        """Remember a finished task and `last`, its final report."""
        ended = _without_large_parts(task, last)
        if task.metadata.executor_id is None:
            self._add(CompletedExecutor(task.key, task.fence, None, deque([ended])))
            return
        key = ExecutorKey(task.key.framework_id, task.metadata.executor_id)
        if is_executor_live:
            self._tasks_of_live.setdefault(key, deque(maxlen=TASKS_MAX)).append(ended)
            return
        for completed in reversed(self.frameworks.get(key.framework_id, ())):
            if completed.executor is not None and completed.executor.key == key:
                completed.tasks.append(ended)
                return

    def add_executor(self, executor: Executor) -> None:
        tasks = self._tasks_of_live.pop(executor.key, deque(maxlen=TASKS_MAX))
        key = executor.key.process_key
        self._add(CompletedExecutor(key, executor.fence, executor, tasks))

    def tasks_of(self, executor: Executor) -> tuple[Task, ...]:
        """Return the finished tasks of a live executor."""
        return tuple(self._tasks_of_live.get(executor.key, ()))

    def _add(self, completed: CompletedExecutor) -> None:
        framework_id = completed.key.framework_id
        executors = self.frameworks.pop(framework_id, None) or deque(maxlen=EXECUTORS_MAX)
        executors.append(completed)
        self.frameworks[framework_id] = executors
        if len(self.frameworks) > FRAMEWORKS_MAX:
            del self.frameworks[next(iter(self.frameworks))]


def _without_large_parts(task: Task, last: StatusUpdate | None) -> Task:
    reports: list[StatusUpdate] = []
    if last is not None:
        if last.data:
            last = replace(last, data=b"")
        reports.append(last)
    metadata = task.metadata
    if metadata.watch:
        metadata = replace(metadata, watch=None)
    return Task(
        task.key,
        task.fence,
        Phase.ENDED,
        task.state,
        metadata,
        info=None if task.info is None else _summarize(task.info),
        user=task.user,
        role=task.role,
        stream=UpdateStream(reports, statuses=task.stream.statuses),
    )


def _summarize(info: TaskInfo) -> TaskInfo:
    """Return a summary of a task, keeping its labels and discovery info only if they are short."""
    labels = info.labels
    discovery = info.discovery
    if labels and len(str(labels)) > CHARS_MAX:
        labels = ()
    if discovery is not None and len(str(discovery)) > CHARS_MAX:
        discovery = None
    command = info.command
    if info.executor is not None:
        command = info.executor.command or command
    container = info.container
    if container is not None:
        image = container.image
        container = ContainerInfo(image=image and ImageInfo(image.name, is_docker=image.is_docker))
    return TaskInfo(
        task_id=info.task_id,
        name=info.name,
        agent_id=info.agent_id,
        resources=info.resources,
        command=CommandInfo("", user=command.user),
        kill_grace_ms=info.kill_grace_ms,
        labels=labels,
        limits=info.limits,
        container=container,
        discovery=discovery,
    )
