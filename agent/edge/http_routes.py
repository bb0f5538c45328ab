"""Sets up all routes of the agent's HTTP server."""

from collections.abc import Callable
from pathlib import Path
from typing import Final

import structlog
from aiohttp import web
from prometheus_client import CollectorRegistry

from agent.config import ALWAYS, ONLY_ON_LOOPBACK, AgentConfig
from agent.edge.access.agent_access import AgentAccess
from agent.edge.access.owners import RequestOwners
from agent.edge.agent_metrics import AgentMetrics
from agent.edge.containerizer.launcher_containerizer import LauncherContainerizer
from agent.edge.exec_checks import ExecChecks
from agent.edge.exec_page import ExecHandler
from agent.edge.executors.executor_api import ExecutorApi
from agent.edge.executors.executor_streams import ExecutorStreams
from agent.edge.http_pages import add_health_routes, add_isolation_route, own_state
from agent.edge.mesos.file_calls import FileCalls
from agent.edge.mesos.holdings import ExecutorEntry
from agent.edge.mesos.legacy_pages import add_legacy_routes
from agent.edge.mesos.metrics_snapshot import MetricsSnapshot
from agent.edge.mesos.nested import NestedContainers
from agent.edge.mesos.nested_calls import NestedCalls
from agent.edge.mesos.operator_api import OperatorApi
from agent.edge.mesos.parents import Parents
from agent.edge.sandbox.files_api import FilesApi
from agent.edge.sandbox.job_files_page import add_job_files_route
from agent.edge.sandbox.log_rotation import LogRotation
from agent.edge.sandbox.path_lookup import PathLookup
from agent.edge.sandbox.sandbox_page import add_sandbox_routes
from agent.edge.sandbox.sandboxes import Sandboxes
from agent.edge.task_usage_page import add_task_usage_route
from agent.edge.terminal_page import TerminalHandler
from agent.edge.usage_pages import add_usage_routes
from agent.events import AgentEvent
from agent.held.executor import Executor
from agent.state import AgentState
from trimast.edge.clock import monotonic_ms, wall_ms
from trimast.edge.cross_site import CrossSiteGuard
from trimast.edge.host_names import HostNames
from trimast.edge.mesos.flags import flags_of
from trimast.edge.mesos.rendering import Renderer
from trimast.model.addresses import is_loopback

log = structlog.get_logger()

SECRET_SETTINGS: Final = frozenset({"podman_args", "podman_run_args"})
"""Settings that may contain secrets, and are therefore not listed among the flags."""


def add_routes(
    app: web.Application,
    state: AgentState,
    config: AgentConfig,
    *,
    access: AgentAccess,
    work_dir: Path,
    masters: Callable[[], tuple[str, ...]],
    leader_host: Callable[[], str],
    containerizer: LauncherContainerizer,
    sandboxes: Sandboxes,
    logs: LogRotation,
    metrics: AgentMetrics,
    registry: CollectorRegistry,
    executors: ExecutorStreams,
    submit: Callable[[AgentEvent], None],
) -> ExecutorApi:
    """Add the agent's routes, and return the executor API, which is not mounted yet.

    Args:
        masters: Returns the addresses of the currently known masters.
        submit: Receives the events of executors.
    """
    if not is_loopback(config.http_host) and access.identity is None:
        log.warning(
            "not_authenticated",
            server="HTTP",
            host=config.http_host,
            why="every client that reaches this port can read the files of all tasks",
            remedy="use a trusted network, or http_host 127.0.0.1",
        )
    names = HostNames(config.http_host, (config.hostname, *config.host_names))
    CrossSiteGuard(names, config.jsonp_origins).mount(app)
    add_health_routes(app, state)
    paths = PathLookup(sandboxes, work_dir)
    access.guard(app, registry, RequestOwners(sandboxes, paths))
    add_sandbox_routes(app, sandboxes, logs.lock)
    add_job_files_route(app, sandboxes, logs.lock)
    renderer = Renderer(registry, "agent")
    add_usage_routes(app, state, renderer, containerizer.usage)
    add_task_usage_route(app, state, sandboxes, containerizer.usage)
    add_isolation_route(app, containerizer.isolation)
    FilesApi(paths, logs.lock).mount(app)
    flags = flags_of(config, SECRET_SETTINGS)
    flags |= {"work_dir": str(work_dir), "port": str(config.http_port)}
    snapshot = MetricsSnapshot(
        state,
        work_dir,
        registry,
        sandbox_age_max_s=config.sandbox_age_max_ms / 1000,
        now_s=lambda: monotonic_ms() / 1000,
    )
    add_legacy_routes(
        app,
        state,
        flags=flags,
        metrics=snapshot.take,
        renderer=renderer,
        directory=lambda entry: _directory(state, sandboxes, entry),
        start_s=wall_ms() / 1000,
        master_host=lambda: leader_host() if state.is_registered else "",
        own_state=lambda: own_state(state, masters(), containerizer.isolation()),
    )
    nested = NestedContainers(containerizer.exec_processes, metrics.count_command)
    operator_api = OperatorApi(
        state,
        flags=flags,
        metrics=snapshot.take,
        renderer=renderer,
        usage=containerizer.usage,
        files=FileCalls(paths, logs.lock),
        nested=nested,
        nested_calls=NestedCalls(
            nested,
            Parents(state, sandboxes, containerizer.in_container),
            containerizer.terminals,
            is_allowed=may_exec(config),
        ),
    )
    operator_api.mount(app)
    checks = ExecChecks(
        state, sandboxes, is_allowed=may_exec(config), in_container=containerizer.in_container
    )
    execs, count = containerizer.exec_processes, metrics.count_command
    ExecHandler(checks, execs, count).mount(app)
    TerminalHandler(checks, containerizer.terminals, execs, count).mount(app)
    return ExecutorApi(
        state,
        executors,
        submit,
        needs_token=config.executor_token,
        user_of=lambda executor: _executor_uid(state, sandboxes, executor),
    )


def _directory(state: AgentState, sandboxes: Sandboxes, entry: ExecutorEntry) -> str:
    if state.agent_id is None:
        return ""
    return str(sandboxes.path(state.agent_id, entry.key, entry.fence))


def _executor_uid(state: AgentState, sandboxes: Sandboxes, executor: Executor) -> int | None:
    """Return the uid that an executor was started as, which is the owner of its sandbox."""
    if state.agent_id is None:
        return None
    try:
        return (
            sandboxes.path(state.agent_id, executor.key.process_key, executor.fence).stat().st_uid
        )
    except OSError:
        return None


def may_exec(config: AgentConfig) -> bool:
    if config.allow_exec == ONLY_ON_LOOPBACK:
        return is_loopback(config.http_host) or config.identity is not None
    return config.allow_exec == ALWAYS
