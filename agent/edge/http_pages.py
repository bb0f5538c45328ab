"""Serves /health, /ready and /isolation, and those fields of /state that Mesos does not have."""

from collections.abc import Callable
from typing import Any

from aiohttp import web

from agent.held.executor import Executor
from agent.held.task import Task
from agent.state import AgentState
from trimast.edge.http_server import json_error
from trimast.edge.mesos.endpoints import add_endpoint
from trimast.edge.mesos.facts import AGENT


def add_health_routes(app: web.Application, state: AgentState) -> None:
    async def health(_request: web.Request) -> web.Response:
        if state.stopping is not None:
            return json_error(503, "stopping")
        return web.json_response({"agent_id": state.agent_id, "linked": state.is_registered})

    async def ready(_request: web.Request) -> web.Response:
        if state.stopping is not None:
            return json_error(503, "stopping")
        if not state.is_registered:
            return json_error(503, "this agent is not registered with a leader")
        return web.json_response({"agent_id": state.agent_id})

    add_endpoint(app, AGENT, "/health", health)
    app.router.add_get("/ready", ready)


def add_isolation_route(app: web.Application, isolation: Callable[[], dict[str, str]]) -> None:
    """Add `/isolation`, which reports how tasks are isolated, without the task list of `/state`."""

    async def show(_request: web.Request) -> web.Response:
        return web.json_response(isolation())

    app.router.add_get("/isolation", show)


def own_state(
    state: AgentState, masters: tuple[str, ...], isolation: dict[str, str]
) -> dict[str, Any]:
    """Return the fields of `/state` that Mesos does not have.

    Lists are iterators, so that a long response can be rendered in chunks; see `json_pieces`.

    Args:
        masters: The addresses of the currently known masters.
        isolation: How tasks are isolated.
    """
    return {
        "boot_id": state.info.boot_id,
        "leader": state.link.master_id if state.link is not None else None,
        "epoch": state.epoch_seen,
        "masters": masters,
        "isolation": isolation,
        "reports_unacknowledged": len(state.by_uuid),
        "tasks": map(_task_document, list(state.tasks.values())),
        "executors": map(_executor_document, list(state.executors.values())),
    }


def _executor_document(executor: Executor) -> dict[str, Any]:
    return {
        "id": executor.executor_id,
        "framework_id": executor.key.framework_id,
        "fence": executor.fence,
        "phase": executor.phase,
        "subscribed": executor.stream_id is not None,
        "ending": executor.ending is not None,
        "pid": executor.pid or None,
        "tasks": [key.task_id for key in executor.tasks],
    }


def _task_document(task: Task) -> dict[str, Any]:
    last = task.stream.unacknowledged[-1] if task.stream.unacknowledged else None
    return {
        "id": task.key.task_id,
        "framework_id": task.key.framework_id,
        "fence": task.fence,
        "name": task.metadata.name,
        "resources": task.metadata.resources,
        "phase": task.phase,
        "state": task.state,
        "pid": task.pid if task.is_live and task.pid else None,
        "reports_unacknowledged": len(task.stream.unacknowledged),
        "healthy": task.healthy,
        "executor_id": task.metadata.executor_id,
        "message": last.message if last is not None else "",
    }
