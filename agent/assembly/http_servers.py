"""Assembles the HTTP servers of an agent from its routes."""

import asyncio

import structlog

from trimast.agent.assembly.context import Context
from trimast.agent.assembly.execution import Execution
from trimast.agent.assembly.storage import Storage
from trimast.agent.packs.output_routes import wait_for_recovery
from trimast.agent.runtime.gpu_monitor import GpuWatch
from trimast.agent.server.node_routes import NodeRoutes
from trimast.agent.server.routes import add_routes, may_exec
from trimast.agent.server.volume_routes import VolumeHandler
from trimast.model.agent_link import ExpectedResult, ResultsDamaged
from trimast.model.ids import JobName
from trimast.net.server.http_server import HttpServer, add_recent_log_route, new_application
from trimast.net.server.metrics import add_metrics_route
from trimast.net.server.open_files import http_connections_max

log = structlog.get_logger()


class HttpServers:
    """The main server, and the one for executors. Without TLS, they are the same."""

    def __init__(
        self, context: Context, storage: Storage, execution: Execution, gpus: GpuWatch
    ) -> None:
        config = context.config
        app = new_application()
        identity = context.access.identity
        if identity is None:
            add_metrics_route(app, context.registry)
        else:
            add_metrics_route(app, context.registry, identity.expiry_times)
        add_recent_log_route(app)
        wait_for_recovery(app, storage.reader)
        loop = asyncio.get_running_loop()
        executor_api = add_routes(
            app,
            context.state,
            config,
            access=context.access,
            authorize_input=context.link.authorize_input,
            work_dir=context.work_dir.path,
            masters=lambda: context.finder.addresses,
            leader_host=lambda: context.link.leader_host,
            containerizer=execution.containerizer,
            reader=storage.reader,
            sealer=storage.sealer,
            logs=storage.logs,
            explain_deletion=storage.finished.deletions.explain,
            on_damaged=lambda *damage: loop.call_soon_threadsafe(_report_damage, context, *damage),
            metrics=context.metrics,
            read_gpus=lambda: gpus.usage,
            registry=context.registry,
            executors=execution.executors,
            submit=context.submit,
        )
        VolumeHandler(context.state, execution.volumes, context.link.find_volume).mount(app)
        # Executors and nodes do not speak TLS. They have tokens, and only they reach loopback.
        local_app = app if identity is None else new_application()
        executor_api.mount(local_app)
        if may_exec(config):
            exec_processes = execution.containerizer.exec_processes
            nodes = NodeRoutes(context.state, context.access, storage.sandboxes, exec_processes)
            nodes.mount(app, local_app)
        connections_max = http_connections_max()
        self.main = HttpServer(
            app,
            host=config.http_host,
            port=config.http_port,
            connections_max=connections_max,
            tls=None if identity is None else identity.server_context(),
        )
        self.for_executors = self.main
        if identity is not None:
            self.for_executors = HttpServer(
                local_app, host="127.0.0.1", port=0, connections_max=connections_max
            )


def _report_damage(
    context: Context, job: JobName, fence: int, results: list[ExpectedResult]
) -> None:
    """Tell the leader, if there is one. Otherwise the next read finds the damage again."""
    log.error("results_damaged", job=job, count=len(results))
    if (link := context.state.link) is not None:
        context.link.send(ResultsDamaged(link.link_id, job, fence, tuple(results)))
