"""Searches tasks for the web UI."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from master.registry.records import TaskRecord
from master.registry.state import RegistryState

STEP: Final = 1_000
"""Tasks to inspect before other work may run."""


@dataclass(frozen=True, slots=True)
class TaskFilter:
    """The criteria of a task search. Empty fields match all tasks.

    Attributes:
        text: A substring of the id or the name.
    """

    text: str = ""
    state: str = ""
    framework_id: str = ""
    agent_id: str = ""

    def matches(self, registry: RegistryState, task: TaskRecord) -> bool:
        info = task.info
        return (
            (not self.text or self.text in info.task_id or self.text in info.name)
            and self.framework_id in ("", task.framework_id)
            and self.agent_id in ("", task.agent_id)
            and self.state in ("", registry.state_of(task).value)
        )


def search_tasks(registry: RegistryState, wanted: TaskFilter) -> Iterator[TaskRecord | None]:
    """Yield the matching tasks, newest first, followed by the completed ones.

    Yield None periodically, so that the caller can pause.
    """
    inspected = 0
    for tasks in (list(registry.tasks.values()), list(registry.completed_tasks.values())):
        for task in reversed(tasks):
            inspected += 1
            if inspected % STEP == 0:
                yield None
            if wanted.matches(registry, task):
                yield task
