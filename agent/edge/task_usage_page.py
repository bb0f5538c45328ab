"""`GET /usage/<framework>/<task>`: serves the resource usage and requests of one task.

The tasks of an executor share its processes, so each reports the usage of the whole executor.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from aiohttp import web

from agent.edge.containerizer.usage import TaskUsage
from agent.edge.mesos.holdings import ExecutorEntry, list_executor_entries
from agent.edge.sandbox.sandbox_sizes import SandboxSizes
from agent.edge.sandbox.sandboxes import Sandboxes
from agent.state import AgentState
from trimast.edge.http_server import json_error
from trimast.model.ids import FrameworkId, LaunchId, TaskId, TaskKey

Usage = Mapping[LaunchId, TaskUsage]


def add_task_usage_route(
    app: web.Application,
    state: AgentState,
    sandboxes: Sandboxes,
    usage: Callable[[], Awaitable[Usage]],
) -> None:
    sizes = SandboxSizes()

    async def show(request: web.Request) -> web.Response:
        names = request.match_info
        key = TaskKey(FrameworkId(names["framework_id"]), TaskId(names["task_id"]))
        entry = _find_entry(state, key)
        used = None if entry is None else (await usage()).get(LaunchId(entry.key, entry.fence))
        if entry is None or used is None:
            return json_error(404, "this agent runs no such task")
        sandbox = sandboxes.live().get(LaunchId(entry.key, entry.fence))
        disk_bytes = None if sandbox is None else await sizes.of(sandbox)
        return web.json_response({**_usage_document(entry, used), "disk_bytes": disk_bytes})

    app.router.add_get("/usage/{framework_id}/{task_id}", show)


def _find_entry(state: AgentState, key: TaskKey) -> ExecutorEntry | None:
    """Return the entry of the executor that runs the task, or of the task itself."""
    task = state.tasks.get(key)
    if task is None or not task.is_live:
        return None
    return next(
        (held for held in list_executor_entries(state) if any(t is task for t in held.tasks)), None
    )


def _usage_document(entry: ExecutorEntry, used: TaskUsage) -> dict[str, Any]:
    """Return the response. `asked` is in thousandths, with memory and disk in MiB."""
    return {
        "at_s": used.at_s,
        "asked": dict(entry.resources.amounts.scalars),
        "cpu_s": used.cpu_user_s + used.cpu_system_s,
        "throttled_s": used.throttled_s,
        "mem_bytes": used.mem_bytes,
        "mem_peak_bytes": used.mem_peak_bytes,
        "mem_limit_bytes": used.mem_limit_bytes,
        "processes": used.pids,
    }
