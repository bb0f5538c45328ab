"""Serves /monitor/statistics and /containers, as Mesos does: the resource usage of tasks."""

from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any

from aiohttp import web

from agent.edge.containerizer.usage import TaskUsage
from agent.edge.mesos.holdings import Holding, holdings
from agent.reports.container_status import status_of_executor, status_of_task
from agent.state import AgentState
from trimast.edge.mesos.endpoints import Handler, add_endpoint, listing_response
from trimast.edge.mesos.facts import AGENT
from trimast.edge.mesos.json_pieces import json_pieces
from trimast.edge.mesos.rendering import Renderer
from trimast.edge.mesos.task_documents import container_status_document
from trimast.model.ids import LaunchId

Usage = Mapping[LaunchId, TaskUsage]


def add_usage_pages(
    app: web.Application,
    state: AgentState,
    renderer: Renderer,
    usage: Callable[[], Awaitable[Usage]],
) -> None:
    def showing(rows: Callable[[Usage], Iterator[dict[str, Any]]]) -> Handler:
        async def show(request: web.Request) -> web.StreamResponse:
            used = await usage()
            # The id of the sample is a part of the cache key.
            key = (rows, id(used))
            return await listing_response(request, renderer, key, lambda: json_pieces(rows(used)))

        return show

    def statistics(usage: Usage) -> Iterator[dict[str, Any]]:
        return (
            {**_names(holding), "statistics": _statistics(holding, used)}
            for holding, used in _live(state, usage)
            if used is not None
        )

    def containers(usage: Usage) -> Iterator[dict[str, Any]]:
        return (_container(state, *each) for each in _live(state, usage))

    add_endpoint(app, AGENT, "/monitor/statistics", showing(statistics))
    add_endpoint(app, AGENT, "/containers", showing(containers))


def _live(state: AgentState, usage: Usage) -> list[tuple[Holding, TaskUsage | None]]:
    return [
        (holding, usage.get(LaunchId(holding.key, holding.fence)))
        for holding in holdings(state)
        if holding.is_live and holding.pid
    ]


def _names(holding: Holding) -> dict[str, Any]:
    """As in Mesos, a task without an executor gets one with the task's id."""
    return {
        "framework_id": holding.key.framework_id,
        "executor_id": holding.key.task_id,
        "executor_name": holding.name,
        "source": holding.source,
    }


def _container(state: AgentState, holding: Holding, used: TaskUsage | None) -> dict[str, Any]:
    is_own = holding.executor is None
    place = (
        status_of_task(state, holding.tasks[0])
        if holding.executor is None
        else status_of_executor(state, holding.executor)
    )
    is_paused = is_own and holding.tasks[0].is_paused
    status = {
        **container_status_document(place),
        "executor_pid": place.pid,
        "paused": is_paused,
    }
    figures = {} if used is None else {"statistics": _statistics(holding, used)}
    return {
        **_names(holding),
        "container_id": place.container_id,
        "status": status,
        **figures,
    }


def _statistics(holding: Holding, used: TaskUsage) -> dict[str, Any]:
    asked = holding.resources.amounts
    cpus_milli = asked.scalar_milli("cpus")
    return {
        "timestamp": used.at_s,
        "cpus_limit": cpus_milli / 1000,
        "cpus_soft_limit": cpus_milli / 1000,
        "mem_soft_limit_bytes": asked.scalar_milli("mem") * 2**20 // 1000,
        "cpus_user_time_secs": used.cpu_user_s,
        "cpus_system_time_secs": used.cpu_system_s,
        "cpus_throttled_time_secs": used.throttled_s,
        "mem_rss_bytes": used.rss_bytes,
        "mem_total_bytes": used.mem_bytes,
        "mem_max_bytes": used.mem_peak_bytes,
        "processes": used.pids,
        **({} if used.mem_limit_bytes is None else {"mem_limit_bytes": used.mem_limit_bytes}),
    }
