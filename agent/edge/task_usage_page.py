"""`GET /usage/<framework>/<task>`: serves the resource usage of one task, beside what it asked for.

Tasks of an executor share its processes, so they have the usage of the whole executor.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from aiohttp import web

from agent.edge.containerizer.usage import TaskUsage
from agent.edge.mesos.holdings import Holding, holdings
from agent.edge.sandbox.sandbox_sizes import SandboxSizes
from agent.edge.sandbox.sandboxes import Sandboxes
from agent.state import AgentState
from trimast.edge.http_server import json_error
from trimast.model.ids import FrameworkId, LaunchId, TaskId, TaskKey

Usage = Mapping[LaunchId, TaskUsage]


def add_task_usage_page(
    app: web.Application,
    state: AgentState,
    sandboxes: Sandboxes,
    usage: Callable[[], Awaitable[Usage]],
) -> None:
    sizes = SandboxSizes()

    async def show(request: web.Request) -> web.Response:
        names = request.match_info
        key = TaskKey(FrameworkId(names["framework_id"]), TaskId(names["task_id"]))
        holding = _holding_of(state, key)
        used = (
            None if holding is None else (await usage()).get(LaunchId(holding.key, holding.fence))
        )
        if holding is None or used is None:
            return json_error(404, "this agent runs no such task")
        sandbox = sandboxes.live().get(LaunchId(holding.key, holding.fence))
        disk_bytes = None if sandbox is None else await sizes.of(sandbox)
        return web.json_response({**_figures(holding, used), "disk_bytes": disk_bytes})

    app.router.add_get("/usage/{framework_id}/{task_id}", show)


def _holding_of(state: AgentState, key: TaskKey) -> Holding | None:
    """The executor that runs the task, or the task itself."""
    task = state.tasks.get(key)
    if task is None or not task.is_live:
        return None
    return next((held for held in holdings(state) if any(t is task for t in held.tasks)), None)


def _figures(holding: Holding, used: TaskUsage) -> dict[str, Any]:
    """`asked` is in thousandths; memory and disk in MiB, as in all resources."""
    return {
        "at_s": used.at_s,
        "asked": dict(holding.resources.amounts.scalars),
        "cpu_s": used.cpu_user_s + used.cpu_system_s,
        "throttled_s": used.throttled_s,
        "mem_bytes": used.mem_bytes,
        "mem_peak_bytes": used.mem_peak_bytes,
        "mem_limit_bytes": used.mem_limit_bytes,
        "processes": used.pids,
    }
