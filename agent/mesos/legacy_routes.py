"""Serves `/state` of an agent, and the other endpoints that Mesos had before its v1 API."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from aiohttp import web

from trimast.agent.core.container_ids import container_id
from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import Phase, Task
from trimast.agent.mesos.inventory import (
    ExecutorEntry,
    framework_of,
    group_by_framework,
    list_completed_entries,
    list_executor_entries,
    resources_of,
)
from trimast.mesos.facts import AGENT, AGENT_CAPABILITIES, state_name, version_document
from trimast.mesos.json_pieces import Pieces, json_pieces
from trimast.mesos.legacy_json import (
    description_document,
    flat_resources,
    labels_document,
    reserved_by_role,
    reserved_documents,
    resource_documents,
    status_document,
    unreserved_resources,
)
from trimast.mesos.legacy_routes import add_endpoint, add_process_routes, listing_response
from trimast.mesos.listings import attributes_document
from trimast.mesos.renderer import Renderer
from trimast.model.ids import FrameworkId
from trimast.model.resource_kind import plain, reserved_part
from trimast.model.resources import NOTHING, total_of

_QUEUED: Final = {Phase.ACCEPTED}


def add_legacy_routes(
    app: web.Application,
    state: AgentState,
    *,
    flags: Mapping[str, str],
    metrics: Callable[[], Mapping[str, float]],
    renderer: Renderer,
    directory: Callable[[ExecutorEntry], str],
    start_s: float,
    master_host: Callable[[], str],
    own_state: Callable[[], dict[str, Any]],
) -> None:
    """Add `/state` and the other legacy endpoints.

    Args:
        flags: The settings, by name.
        directory: Returns the sandbox of an executor.
        start_s: The agent's start, in Unix time.
        master_host: Returns the leader's host, or "" if there is no leader.
        own_state: Returns the fields of `/state` that Mesos does not have; see `json_pieces`.
    """

    def document() -> Pieces:
        fields = _document(state, flags, directory)
        fields |= {"start_time": start_s, "master_hostname": master_host()}
        return json_pieces(own_state() | fields)

    async def show_state(request: web.Request) -> web.StreamResponse:
        return await listing_response(request, renderer, "state", document)

    add_endpoint(app, AGENT, "/state", show_state)
    add_process_routes(app, AGENT, flags=flags, metrics=metrics)


def _document(
    state: AgentState, flags: Mapping[str, str], directory: Callable[[ExecutorEntry], str]
) -> dict[str, Any]:
    all_held = list_executor_entries(state)
    total = state.info.resources
    # Masters keep the reservations. An agent knows those that its tasks use.
    in_use = [entry.resources for entry in all_held if entry.holds_resources]
    reserved = total_of(map(reserved_part, in_use))
    if total.covers(plain(reserved)):
        unreserved = total - plain(reserved)
    else:
        unreserved = NOTHING
    used = total_of(in_use)
    held = group_by_framework(state, all_held)
    completed = list_completed_entries(state)
    for framework_id, live in held.items():
        live += completed.pop(framework_id, [])
    return {
        **version_document(),
        "id": state.agent_id,
        "pid": f"{AGENT}@{state.endpoint}",
        "hostname": state.info.hostname,
        "capabilities": AGENT_CAPABILITIES,
        "resources": flat_resources(total),
        "reserved_resources": reserved_by_role(reserved),
        "unreserved_resources": unreserved_resources(unreserved),
        "reserved_resources_full": reserved_documents(reserved),
        "unreserved_resources_full": resource_documents(unreserved),
        "reserved_resources_allocated": reserved_by_role(used),
        "unreserved_resources_allocated": unreserved_resources(used),
        "resource_providers": (),
        "attributes": attributes_document(state.info.attributes),
        "flags": dict(flags),
        "frameworks": (
            _framework(state, framework_id, entries, directory)
            for framework_id, entries in held.items()
        ),
        "completed_frameworks": (
            _framework(state, framework_id, entries, directory)
            for framework_id, entries in completed.items()
        ),
    }


def _framework(
    state: AgentState,
    framework_id: FrameworkId,
    held: list[ExecutorEntry],
    directory: Callable[[ExecutorEntry], str],
) -> dict[str, Any]:
    info = framework_of(state, framework_id, held)
    show = partial(_executor, state, directory=directory)
    document = {
        "id": framework_id,
        "name": info.name,
        "user": info.user,
        "failover_timeout": info.failover_timeout_ms / 1000,
        "checkpoint": info.checkpoint,
        "hostname": info.hostname,
        "executors": map(show, [entry for entry in held if entry.is_live]),
        "completed_executors": map(show, [entry for entry in held if not entry.is_live]),
    }
    if info.principal:
        document["principal"] = info.principal
    if "MULTI_ROLE" in info.capabilities:
        document["roles"] = info.roles
    else:
        document["role"] = next(iter(info.roles), "*")
    return document


def _executor(
    state: AgentState, entry: ExecutorEntry, directory: Callable[[ExecutorEntry], str]
) -> dict[str, Any]:
    live = [task for task in entry.tasks if task.is_live]
    ended = [task for task in entry.tasks if not task.is_live]
    show = partial(_task, state)
    document = {
        "id": entry.key.task_id,
        "name": entry.name,
        "source": entry.source,
        "container": container_id(entry.key, entry.fence),
        "directory": directory(entry),
        "resources": flat_resources(entry.resources),
        "role": entry.role,
        "tasks": map(show, [task for task in live if task.phase not in _QUEUED]),
        "queued_tasks": map(show, [task for task in live if task.phase in _QUEUED]),
        "completed_tasks": map(show, ended),
    }
    if entry.labels:
        document["labels"] = labels_document(entry.labels)
    if entry.executor is not None:
        document["type"] = entry.executor.metadata.info.kind.name
    return document


def _task(state: AgentState, task: Task) -> dict[str, Any]:
    document: dict[str, Any] = {
        "id": task.key.task_id,
        "name": task.metadata.name,
        "framework_id": task.key.framework_id,
        "executor_id": task.metadata.executor_id or "",
        "slave_id": state.agent_id or "",
        "state": state_name(task.state),
        "resources": flat_resources(resources_of(task)),
        "role": task.role,
        "statuses": list(map(status_document, task.stream.statuses)),
    }
    if task.info is not None:
        document.update(description_document(task.info))
    return document
