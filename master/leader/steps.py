"""Steps of an ACCEPT: tasks to launch, and operations on resources."""

from dataclasses import dataclass

from trimast.model.ids import OperationId, TaskId
from trimast.model.operation import Operation
from trimast.model.task import TaskInfo


@dataclass(frozen=True, slots=True)
class InvalidTask:
    """An invalid task. Its framework is notified; other tasks of the call are launched."""

    task_id: TaskId
    error: str


@dataclass(frozen=True, slots=True)
class TaskGroup:
    """Tasks that are launched together or not at all. All have the same executor."""

    tasks: tuple[TaskInfo, ...]


@dataclass(frozen=True, slots=True)
class InvalidGroup:
    """An invalid group. Its framework is notified about each task."""

    task_ids: tuple[TaskId, ...]
    error: str


@dataclass(frozen=True, slots=True)
class InvalidOperation:
    """An invalid operation. Its framework is notified if it has an id."""

    kind: str
    error: str
    operation_id: OperationId | None = None


Step = TaskInfo | InvalidTask | TaskGroup | InvalidGroup | Operation | InvalidOperation
"""Steps are executed in order."""
