"""Steps of an ACCEPT: tasks to launch, and operations on resources."""

from msgspec import Struct

from trimast.model.ids import OperationId, TaskId
from trimast.model.operation import Operation
from trimast.model.task import TaskInfo


class InvalidTask(Struct, frozen=True):
    """An invalid task. Its framework is notified; other tasks of the call are launched."""

    task_id: TaskId
    error: str


class TaskGroup(Struct, frozen=True):
    """Tasks that are launched together or not at all. All have the same executor."""

    tasks: tuple[TaskInfo, ...]


class InvalidGroup(Struct, frozen=True):
    """An invalid group. Its framework is notified about each task."""

    task_ids: tuple[TaskId, ...]
    error: str


class InvalidOperation(Struct, frozen=True):
    """An invalid operation. Its framework is notified if it has an id."""

    kind: str
    error: str
    operation_id: OperationId | None = None


Step = TaskInfo | InvalidTask | TaskGroup | InvalidGroup | Operation | InvalidOperation
"""Steps are executed in order."""
