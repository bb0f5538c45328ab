"""Converts tasks and executors to the JSON of the endpoints before the v1 API."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from master.registry.records import TaskRecord
from master.views.registry_view import RegistryView
from master.views.statuses import statuses_of
from trimast.edge.mesos.facts import state_name
from trimast.edge.mesos.flat_resources import flat_resources
from trimast.edge.mesos.task_documents import description_document, labels_document, status_document
from trimast.model.ids import FrameworkId, TaskId

LIMIT_DEFAULT = 100


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskQuery:
    """The parameters of `/tasks`. A `limit` of None selects all tasks."""

    framework_id: FrameworkId | None = None
    task_id: TaskId | None = None
    limit: int | None = LIMIT_DEFAULT
    offset: int = 0
    oldest_first: bool = False


def selected_tasks(view: RegistryView, query: TaskQuery) -> list[TaskRecord]:
    found = [
        task
        for tasks in (view.completed_tasks, view.tasks)
        for task in tasks
        if (query.framework_id is None or task.framework_id == query.framework_id)
        and (query.task_id is None or task.info.task_id == query.task_id)
    ]
    found.sort(key=lambda task: (task.launched_at_ms, task.fence), reverse=not query.oldest_first)
    end = None if query.limit is None else query.offset + query.limit
    return found[query.offset : end]


def task_documents(view: RegistryView, tasks: Iterable[TaskRecord]) -> Iterator[dict[str, Any]]:
    return (task_document(view, task) for task in tasks)


def task_document(view: RegistryView, task: TaskRecord) -> dict[str, Any]:
    info = task.info
    return {
        "id": info.task_id,
        "name": info.name,
        "framework_id": task.framework_id,
        "executor_id": info.executor.executor_id if info.executor is not None else "",
        "slave_id": info.agent_id,
        "state": state_name(view.state_of(task)),
        "resources": flat_resources(info.resources),
        "role": task.role,
        "statuses": list(map(status_document, statuses_of(task, view.agents.get(task.agent_id)))),
        **description_document(info),
    }


def executor_documents(view: RegistryView, tasks: Iterable[TaskRecord]) -> list[dict[str, Any]]:
    """Return the executors of these tasks, without duplicates."""
    found: dict[tuple[str, str], dict[str, Any]] = {}
    for task in tasks:
        executor = task.info.executor
        if executor is None or not task.holds_resources:
            continue
        key = (task.agent_id, executor.executor_id)
        if key not in found:
            found[key] = {
                "executor_id": executor.executor_id,
                "name": executor.name,
                "framework_id": task.framework_id,
                "slave_id": task.agent_id,
                # Every viewer may read this, and commands may contain secrets.
                "command": {"value": "", "argv": [], "uris": []},
                "resources": flat_resources(executor.resources),
                "role": task.role,
                "type": executor.kind.name,
            }
            if executor.labels:
                found[key]["labels"] = labels_document(executor.labels)
    return list(found.values())
