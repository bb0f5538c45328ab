"""Serves the endpoints that every process has: flags, version, metrics, load and log level."""

from collections.abc import Callable, Mapping

from aiohttp import web

from trimast.edge.mesos.endpoints import Handler, add_endpoint, json_response
from trimast.edge.mesos.facts import version_document
from trimast.edge.mesos.logging_level import toggle
from trimast.edge.mesos.metrics import system_stats


def add_process_routes(
    app: web.Application,
    process: str,
    *,
    flags: Mapping[str, str],
    metrics: Callable[[], Mapping[str, float]],
) -> None:
    """Add the common endpoints for `facts.MASTER` or `facts.AGENT`."""

    def showing(document: Callable[[], object]) -> Handler:
        async def show(request: web.Request) -> web.StreamResponse:
            return await json_response(request, document())

        return show

    add_endpoint(app, process, "/flags", showing(lambda: {"flags": dict(flags)}))
    add_endpoint(app, process, "/version", showing(version_document))
    add_endpoint(app, process, "/metrics/snapshot", showing(metrics))
    add_endpoint(app, process, "/system/stats", showing(system_stats))
    add_endpoint(app, process, "/logging/toggle", toggle)
    add_endpoint(app, process, "/help", _help)


async def _help(_request: web.Request) -> web.StreamResponse:
    """Serve `/help`, where Mesos documents its endpoints."""
    return web.Response(
        text="This is Trimast. Its docs/mesos-compatibility.md lists the endpoints of Mesos.\n"
    )
