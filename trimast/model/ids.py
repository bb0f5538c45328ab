"""Ids of agents, frameworks, tasks and other objects, each a type of its own."""

from typing import Final, NamedTuple, NewType

MasterId = NewType("MasterId", str)
AgentId = NewType("AgentId", str)
FrameworkId = NewType("FrameworkId", str)
OfferId = NewType("OfferId", str)
TaskId = NewType("TaskId", str)
ExecutorId = NewType("ExecutorId", str)
OperationId = NewType("OperationId", str)
JobName = NewType("JobName", str)


JOBS: Final = FrameworkId("jobs")
"""The framework id of all tasks of jobs. No framework can subscribe with it."""


class TaskKey(NamedTuple):
    framework_id: FrameworkId
    task_id: TaskId


class LaunchId(NamedTuple):
    """Identifies one launch of a task, since a task id can be used again."""

    key: TaskKey
    fence: int


class ExecutorKey(NamedTuple):
    framework_id: FrameworkId
    executor_id: ExecutorId

    @property
    def process_key(self) -> TaskKey:
        """The key of the executor's process and sandbox, which are managed like those of a task.

        A task may have the same id as an executor. Then their fences differ.
        """
        return TaskKey(self.framework_id, TaskId(self.executor_id))


ID_CHARS_MAX: Final = 255


def validate_id(text: str) -> str | None:
    """Return an error if `text` is not a valid id, or None.

    Ids become names of directories and of metrics, so slashes and control characters are rejected.
    Source: the rules of Mesos for ids (mesos.v1, `common/validation`).
    """
    if not text:
        return "an id must not be empty"
    if len(text) > ID_CHARS_MAX:
        return f"an id has at most {ID_CHARS_MAX} characters, this one has {len(text)}"
    if text in {".", ".."}:
        return f"{text!r} cannot be an id"
    if "/" in text or "\\" in text or not text.isprintable():
        return f"an id must not contain a slash, backslash or control character: {text!r}"
    return None
