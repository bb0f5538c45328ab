"""Sets up the agent's HTTP routes, and serves its health and state."""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

import structlog
from aiohttp import web
from prometheus_client import CollectorRegistry

from trimast.agent.auth.guard import AgentAccess
from trimast.agent.auth.owners import RequestOwners
from trimast.agent.config import ALWAYS, ONLY_ON_LOOPBACK, AgentConfig
from trimast.agent.core.events import AgentEvent
from trimast.agent.core.executors.executor import Executor
from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import Task
from trimast.agent.mesos.executor_api import ExecutorApi
from trimast.agent.mesos.executor_streams import ExecutorStreams
from trimast.agent.mesos.file_calls import FileCalls
from trimast.agent.mesos.inventory import ExecutorEntry
from trimast.agent.mesos.legacy_routes import add_legacy_routes
from trimast.agent.mesos.metrics import MetricsSnapshot
from trimast.agent.mesos.nested_calls import NestedCalls
from trimast.agent.mesos.nested_containers import NestedContainers, Parents
from trimast.agent.mesos.operator_api import OperatorApi
from trimast.agent.packs.file_routes import FilesApi
from trimast.agent.packs.files import PathLookup
from trimast.agent.packs.output_routes import OnDamaged, OutputRoutes
from trimast.agent.packs.reader import Reader
from trimast.agent.packs.sealer import Sealer
from trimast.agent.packs.transfer import TransferRoutes
from trimast.agent.runtime.launcher_containerizer import LauncherContainerizer
from trimast.agent.runtime.task_ports import TaskPorts
from trimast.agent.sandbox.log_rotation import LogRotation
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.server.exec_routes import ExecChecks, ExecHandler, TerminalHandler
from trimast.agent.server.forward_routes import ForwardHandler
from trimast.agent.server.input_routes import InputHandler
from trimast.agent.server.metrics import AgentMetrics
from trimast.agent.server.peer_routes import AuthorizeInput, PeerRoute
from trimast.agent.server.usage_routes import add_task_usage_route, add_usage_routes
from trimast.auth.principal import current_principal
from trimast.mesos.facts import AGENT
from trimast.mesos.legacy_routes import add_endpoint, flags_of
from trimast.mesos.renderer import Renderer
from trimast.model.access import Verb
from trimast.model.addresses import is_loopback
from trimast.model.agent import GpuUsage
from trimast.model.ids import JobName
from trimast.net.server.http_server import json_error
from trimast.net.server.origin_checks import CrossSiteGuard, HostNames
from trimast.process.clock import monotonic_ms, wall_ms

log = structlog.get_logger()

SECRET_SETTINGS: Final = frozenset({"join", "package_index", "podman_args", "podman_run_args"})
"""Settings that may contain secrets, and are therefore not listed among the flags."""


def add_routes(
    app: web.Application,
    state: AgentState,
    config: AgentConfig,
    *,
    access: AgentAccess,
    authorize_input: AuthorizeInput,
    work_dir: Path,
    masters: Callable[[], tuple[str, ...]],
    leader_host: Callable[[], str],
    containerizer: LauncherContainerizer,
    reader: Reader,
    sealer: Sealer,
    logs: LogRotation,
    explain_deletion: Callable[[JobName, int], str],
    on_damaged: OnDamaged,
    metrics: AgentMetrics,
    read_gpus: Callable[[], Mapping[str, GpuUsage]],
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
            reason="every client that reaches this port can read the files of all tasks",
            remedy="use a trusted network, or http_host 127.0.0.1",
        )
    names = HostNames(config.http_host, (config.hostname, *config.host_names))
    CrossSiteGuard(names, config.jsonp_origins).mount(app)
    add_health_routes(app, state)
    sandboxes = reader.sandboxes
    paths = PathLookup(reader, work_dir)
    access.guard(app, registry, RequestOwners(paths))
    outputs = OutputRoutes(
        reader,
        hold=logs.hold,
        explain_deletion=explain_deletion,
        on_damaged=on_damaged,
    )
    outputs.mount(app)
    transfers = TransferRoutes(reader, sealer)
    PeerRoute(access.identifier, authorize_input, outputs, transfers).mount(app)
    renderer = Renderer(registry, "agent")
    add_usage_routes(app, state, renderer, containerizer.usage)
    add_task_usage_route(app, state, sandboxes, containerizer.usage, read_gpus)
    add_isolation_route(app, containerizer.isolation)
    FilesApi(paths).mount(app)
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
        files=FileCalls(paths),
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
    execs = containerizer.exec_processes
    count = metrics.count_command
    ExecHandler(checks, execs, count).mount(app)
    TerminalHandler(checks, containerizer.terminals, execs, count).mount(app)
    InputHandler(checks, containerizer.terminals).mount(app)
    ForwardHandler(checks, TaskPorts(state, containerizer.find_main_pids)).mount(app)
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


def add_health_routes(app: web.Application, state: AgentState) -> None:
    async def health(_request: web.Request) -> web.Response:
        if state.stopping is not None:
            return json_error(503, "stopping")
        return web.json_response({"agent_id": state.agent_id, "linked": state.is_registered})

    async def ready(_request: web.Request) -> web.Response:
        if state.stopping is not None:
            return json_error(503, "stopping")
        if state.stall:
            return json_error(503, f"this agent is stalled: {state.stall}")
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
    leader = None if state.link is None else state.link.master_id
    return {
        "boot_id": state.info.boot_id,
        "leader": leader,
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
    may_read = current_principal().validate_permission(Verb.LOGS, task.owner) is None
    message = ""
    if may_read and task.stream.unacknowledged:
        message = task.stream.unacknowledged[-1].message
    pid: int | None = None
    if task.is_live and task.pid:
        pid = task.pid
    return {
        "id": task.key.task_id,
        "framework_id": task.key.framework_id,
        "fence": task.fence,
        "name": task.metadata.name,
        "resources": task.metadata.resources,
        "phase": task.phase,
        "state": task.state,
        "pid": pid,
        "reports_unacknowledged": len(task.stream.unacknowledged),
        "healthy": task.healthy,
        "executor_id": task.metadata.executor_id,
        "message": message,
    }
