"""Assembles a master: replicated log, registry, leader and servers."""

import asyncio
import signal
import sys
from dataclasses import replace
from functools import partial
from typing import Final

import structlog
from prometheus_client import CollectorRegistry

from trimast.master.api.access_routes import AccessRoutes
from trimast.master.api.agent_routes import AgentRoutes
from trimast.master.api.backup_routes import BackupRoutes
from trimast.master.api.cluster_service import ClusterService
from trimast.master.api.discovery_routes import ServiceRoutes
from trimast.master.api.drill_routes import DrillRoutes
from trimast.master.api.framework_routes import FrameworkRoutes
from trimast.master.api.job_routes import JobRoutes
from trimast.master.api.job_waiters import JobWaiters
from trimast.master.api.log_routes import LogRoutes
from trimast.master.api.master_routes import MasterRoutes
from trimast.master.api.openapi.document import OpenApiRoutes
from trimast.master.api.pool_routes import PoolRoutes
from trimast.master.api.report_routes import ReportRoutes
from trimast.master.api.role_routes import RoleRoutes
from trimast.master.api.router import Router
from trimast.master.api.sandbox_routes import SandboxRoutes
from trimast.master.api.secret_routes import SecretRoutes
from trimast.master.api.session_routes import SessionRoutes
from trimast.master.api.status_routes import StatusRoutes
from trimast.master.api.task_routes import TaskRoutes
from trimast.master.api.web.routes import WebUi, is_from_web_ui
from trimast.master.api.web.watch import WatchApi
from trimast.master.api.web.watch_hub import WatchHub
from trimast.master.auth.guard import MasterAccess
from trimast.master.auth.interceptor import Caller, CallLimits
from trimast.master.auth.secret_cipher import SecretCipher
from trimast.master.config import MasterConfig
from trimast.master.content.replicator import ContentReplicator
from trimast.master.content.service import ContentService
from trimast.master.content.store import ContentStore
from trimast.master.discovery.catalog import AddressReader
from trimast.master.effects import EffectPerformer
from trimast.master.leader.state import LeaderState
from trimast.master.mesos.forwarder import CallForwarder
from trimast.master.mesos.master_info import MasterDescription
from trimast.master.mesos.operator_events import WATCHERS_MAX, ClusterWatch
from trimast.master.mesos.routes import MesosEndpoints
from trimast.master.mesos.scheduler_codec import StreamEffect
from trimast.master.mesos.scheduler_service import SchedulerService
from trimast.master.mesos.zookeeper import LeaderPublisher
from trimast.master.metrics.counters import MasterMetrics
from trimast.master.metrics.gauges import QuorumCollector, StateCollector
from trimast.master.recovery.archive import CONTENT_DIRECTORY
from trimast.master.recovery.online_backups import (
    BackupScheduler,
    BackupSender,
    BackupSource,
    LogPosition,
    add_backup_metrics,
)
from trimast.master.server.admission import Admission
from trimast.master.server.agent_service import AgentService
from trimast.master.server.deaf_time import DeafTime
from trimast.master.server.failover_recorder import FailoverRecorder
from trimast.master.server.file_watch import FileWatch
from trimast.master.server.health import CONTACT_AGO_MAX_MS, MasterHealth, add_health_routes
from trimast.master.server.hooks import HookRunner
from trimast.master.server.leader_changes import LeaderChanges
from trimast.master.server.leader_check import LeaderCheck, transfer_before_shutdown
from trimast.master.server.leadership import Leadership
from trimast.master.server.operator_requests import OperatorRequests
from trimast.master.server.partitioned_agents import transfer_when_partitioned
from trimast.master.server.peers import PeerDirectory
from trimast.master.server.registry_log import RegistryLog
from trimast.master.server.replication_settings import (
    named_masters,
    persist_members,
    replication_config,
)
from trimast.master.server.running_jobs import RunningJobsService
from trimast.master.server.streams import Streams
from trimast.master.server.supervision import Supervision
from trimast.mesos.zookeeper.server import ZooKeeperServer
from trimast.model.addresses import join_host_port
from trimast.model.agent_link import Order
from trimast.model.ids import MasterId
from trimast.net.grpc_server import new_grpc_server
from trimast.net.http_server import (
    CONNECTIONS_MAX,
    HttpServer,
    add_recent_log_route,
    new_application,
)
from trimast.net.metrics import add_metrics_route, new_registry
from trimast.net.open_files import raise_open_files_limit, share_open_files
from trimast.net.origin_checks import CrossSiteGuard, HostNames
from trimast.process.clock import monotonic_ms, wall_ms
from trimast.process.disk_threads import DiskThreads
from trimast.process.event_loop import LoopWatch, Throttle
from trimast.process.fatal import abort_process, make_failed_asserts_fatal, start_critical_task
from trimast.process.garbage_collector import enable_incremental_gc
from trimast.process.readiness import SystemdNotify, write_ready_file
from trimast.protos.trimast.v1 import (
    agent_link_pb2_grpc,
    cluster_pb2_grpc,
    content_pb2_grpc,
    scheduler_link_pb2_grpc,
)
from trimast.replication.node.fail_stop import Fatal
from trimast.replication.node.raft_log import RaftLog
from trimast.replication.storage.data_directory import check_data_format

log = structlog.get_logger()

STOP_GRACE_S: Final = 0.5
TRANSFER_TIMEOUT_S: Final = 1.0
"""How long a leader that is shutting down waits for its leadership transfer."""

OTHER_CONNECTIONS_MAX: Final = 2_500
"""The connections of the ZooKeeper port and the DNS port. A fifth of them is for DNS."""
LOOP_WATCH_S: Final = 0.1
OBJECTS_PER_TASK: Final = 16
"""The estimated number of objects per task that Python's garbage collector tracks."""


async def run_master(config: MasterConfig) -> None:
    """Serve until SIGTERM or SIGINT.

    Raises:
        CannotListen, CredentialsRefused, OSError, DataDirectoryRefused, TlsFilesRefused,
            UnknownUser, WalDamaged, TermFileDamaged: The master cannot start.
    """
    make_failed_asserts_fatal(asyncio.get_running_loop())
    check_data_format(config.data_dir)  # The audit log is opened before the replicated log.
    connections = share_open_files(
        raise_open_files_limit(),
        # Frameworks and watchers hold connections open; the usual limit remains for other clients.
        http_max=config.frameworks_max + WATCHERS_MAX + CONNECTIONS_MAX,
        agents_max=config.agents_max,
        other_max=OTHER_CONNECTIONS_MAX
        * (config.zookeeper_port is not None or config.dns_port is not None),
    )
    stopped = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stopped.set)
    own_id = MasterId(config.id)
    prometheus = new_registry()
    registry_log = RegistryLog()
    access = MasterAccess(config, lambda: registry_log.state.access, prometheus)
    registry_log.applied = access.on_applied
    registry_log.launched = access.launch_log.record_launch
    registry_log.before_snapshot = access.before_snapshot
    metrics = MasterMetrics(prometheus, registry_log.state)
    leader_changes = LeaderChanges(prometheus, wall_ms())
    registry_log.observers.append(leader_changes.on_applied)
    throttle = Throttle()
    links: Streams[Order] = Streams(throttle)
    streams: Streams[StreamEffect] = Streams(throttle)
    registry_log.failed = lambda where: metrics.internal_errors.labels(where).inc()
    token_key = b"" if access.signer is None else access.signer.registry_key
    settings = replace(config.leader_settings, token_key=token_key)
    leadership = Leadership(own_id, config.cluster, registry_log, settings, metrics)
    registry_log.request_failed = leadership.refused_requests.add
    raft = replication_config(config)
    if raft.tls is not None:
        raft = replace(raft, tls=replace(raft.tls, is_revoked=access.is_revoked_master))
    replicated_log = await RaftLog.start(
        raft,
        registry_log,
        leadership,
        on_fatal=_abort_on_log_failure,
        observer=metrics,
    )
    access.revoked = replicated_log.close_revoked_sessions
    directory = PeerDirectory(
        own_id,
        named_masters(config),
        lambda: replicated_log.membership().configuration,
        access.identity,
    )
    leader_check = LeaderCheck(leadership, directory, replicated_log)
    registry_key = None if access.signer is None else access.signer.registry_key
    cipher = SecretCipher(registry_key, config.secrets_key, config.local_dir)
    cipher.find_key()  # Read the file now, so that no launch waits for the disk.
    backup_source = BackupSource(
        config,
        registry_log.state,
        lambda: _position(replicated_log),
        registry_key,
        leadership,
        cipher.find_key,
    )
    backup_sender = BackupSender(backup_source)
    add_backup_metrics(prometheus, config, registry_log.state)
    operator_requests = OperatorRequests()
    admission = Admission(lambda: leadership.leader is not None, prometheus)
    deaf_time = DeafTime(monotonic_ms, lambda: bool(admission.backlog), prometheus)
    leadership.began, leadership.deaf_ms = admission.advance, deaf_time.total_ms
    cluster = ClusterService(
        leader_check, registry_log, backup_sender, operator_requests, admission
    )
    failovers = FailoverRecorder(leadership, registry_log.state, replicated_log.status)

    on_epoch = [cluster.leader_watch.epoch_begun, failovers.epoch_begun]

    def epoch_begun() -> None:
        for notify in on_epoch:
            notify()

    registry_log.epoch_begun = epoch_begun
    watch = ClusterWatch(lambda: _leader_of(leadership), prometheus)
    description = MasterDescription(config, directory, wall_ms() / 1000)
    hooks = HookRunner(
        registry_log.state, directory, leadership.submit, prometheus, config.local_dir
    )
    performer = EffectPerformer(
        links, streams, operator_requests, watch, metrics, failovers, leadership.submit, hooks
    )
    leadership.begin(replicated_log, performer)
    # Long garbage collections run only on followers, since a paused leader delays the cluster.
    enable_incremental_gc(
        soon=asyncio.get_running_loop().call_soon_threadsafe,
        in_use=lambda: OBJECTS_PER_TASK * len(registry_log.state.tasks),
        may_take_long=lambda: leadership.leader is None,
    )
    _add_collector(prometheus, registry_log, leadership, replicated_log)
    loop_watch = LoopWatch(prometheus, period_s=LOOP_WATCH_S)
    systemd = SystemdNotify()

    limits = CallLimits(
        own_id,
        agents_max=config.agents_max,
        frameworks_max=config.frameworks_max,
        operator_calls_max=config.operator_calls_max,
        registry=prometheus,
        identify=access.principal_of,
        begin_access_log=access.access_log.begin_call,
        clients=access.client_calls,
        room_for_agents=connections.agents,
    )
    server = new_grpc_server(limits, connections_max=connections.grpc)
    cluster_pb2_grpc.add_ClusterServicer_to_server(cluster, server)
    waits = JobWaiters(registry_log.state)
    registry_log.jobs_changed = waits.changed
    content = ContentStore(
        config.data_dir / CONTENT_DIRECTORY,
        2 * config.disk_reserve_bytes,
        lambda: registry_log.state.jobs.records,
    )
    replicator = ContentReplicator(
        content,
        lambda: registry_log.state.jobs.records,
        directory,
        replicated_log.status,
        prometheus,
    )
    registry_log.observers.append(replicator.on_applied)

    def on_snapshot_installed(index: int) -> None:
        access.on_snapshot_installed(index, wall_ms())
        replicator.on_snapshot_installed()

    # Set this after the start, so that restoring the master's own snapshot does not trigger it.
    registry_log.replaced = on_snapshot_installed
    content_pb2_grpc.add_ContentServicer_to_server(
        ContentService(content, prometheus, replicator.may_get), server
    )
    agent_link_pb2_grpc.add_AgentLinkServicer_to_server(
        AgentService(
            leader_check,
            links,
            limits.idle_agents,
            admission,
            cluster.describe_master,
            lambda: len(registry_log.state.agents),
            cipher.decrypt_order,
        ),
        server,
    )
    agent_link_pb2_grpc.add_RunningJobsServicer_to_server(RunningJobsService(leader_check), server)
    scheduler_link_pb2_grpc.add_SchedulerLinkServicer_to_server(
        SchedulerService(leader_check, streams, metrics.called, limits.idle_frameworks), server
    )
    health = MasterHealth(leader_check, replicated_log.peers, replicator.validate_complete)
    prometheus.register(QuorumCollector(own_id, health.members))
    app = new_application()
    access.guard(app)
    names = HostNames(config.host, config.host_names, known=directory.host_names)
    CrossSiteGuard(
        names, config.jsonp_origins, lambda request: is_from_web_ui(request, directory)
    ).mount(app)
    certificates = partial(_certificate_expiry_times, access, replicated_log)
    add_metrics_route(app, prometheus, certificates)
    add_recent_log_route(app)
    add_health_routes(app, health, registry_log)
    addresses = AddressReader(registry_log.state, replicated_log)
    services = ServiceRoutes(addresses)
    sandboxes = SandboxRoutes(access.identity)
    services.mount(app)
    app.on_cleanup.append(sandboxes.close)
    supervision = Supervision(config.supervisor, own_id, config.local_dir)
    route_owners = [
        AccessRoutes(access),
        BackupRoutes(access.unknown_identities),
        MasterRoutes(leader_check),
        StatusRoutes(config, leader_check, health, addresses, certificates, admission),
        DrillRoutes(
            config.cluster,
            leader_check,
            leader_changes,
            supervision,
            replicated_log,
            health,
            config.local_dir,
        ),
        AgentRoutes(),
        FrameworkRoutes(),
        JobRoutes(waits, config.default_store),
        ReportRoutes(registry_log.history),
        LogRoutes(sandboxes),
        RoleRoutes(),
        SecretRoutes(cipher),
        SessionRoutes(leader_check),
        PoolRoutes(config.default_store, access.identity is None or bool(token_key)),
        TaskRoutes(registry_log.history),
        sandboxes,
        services,
    ]
    if access.identity is not None:
        from trimast.master.api.join_routes import JoinRoutes  # See `master/auth/guard.py`.

        route_owners.append(
            JoinRoutes(
                leader_check, operator_requests, access.signer, lambda: registry_log.state.access
            )
        )
    route_owners.append(OpenApiRoutes(route_owners))
    Router(leader_check, registry_log.state, operator_requests).mount(app, route_owners)

    def connected_peers() -> list[str]:
        return [
            peer.replica_id
            for peer in replicated_log.peers()
            if peer.connected and (peer.contact_ago_ms or 0) < CONTACT_AGO_MAX_MS
        ]

    hub = WatchHub(config.cluster, leader_check, registry_log, connected_peers, config.local_dir)
    WatchApi(hub, registry_log).mount(app)
    WebUi(directory).mount(app)
    forwarding = CallForwarder(leader_check, limits, throttle, prometheus)
    on_epoch.append(forwarding.leader_changed)
    MesosEndpoints(
        leader_check,
        description,
        streams,
        operator_requests,
        watch,
        metrics,
        prometheus,
        limits,
        throttle,
        forwarding,
    ).mount(app)
    zookeeper = ZooKeeperServer(access.users, throttle, prometheus, connections.other * 4 // 5)
    publisher = LeaderPublisher(leader_check, registry_log.state, zookeeper)
    on_epoch.append(publisher.epoch_begun)
    http = HttpServer(
        app,
        host=config.host,
        port=config.http_port,
        connections_max=connections.http,
        tls=None if access.identity is None else access.identity.server_context(),
    )
    files = FileWatch(
        connections,
        prometheus,
        agents=partial(limits.count_open, Caller.AGENT),
        http=http.count_connections,
    )
    dns = None
    try:
        grpc_port = await access.start_grpc(server)
        await http.start()
        if config.dns_port is not None:
            from trimast.master.discovery.dns_server import dns_server  # The import is slow.

            dns = dns_server(addresses, config.dns_server, prometheus, connections.other // 5)
            await dns.start(config.host, config.dns_port)
        if config.zookeeper_port is not None:
            await zookeeper.start(config.host, config.zookeeper_port)
        grpc_address = join_host_port(config.host, grpc_port)
        if not config.peers:
            directory.set_own_ports(grpc=grpc_port, http=http.port)
        room = min(config.agents_max, connections.agents)
        log.info("master_started", id=own_id, grpc=grpc_address, http=http.address, agents_max=room)
        if config.ready_file is not None:
            await DiskThreads("ready").run(
                write_ready_file, config.ready_file, id=own_id, http=http.address, grpc=grpc_address
            )
        sys.dont_write_bytecode = True  # A lazy import would write on the event loop.
        systemd.ready()
        background_tasks = [
            start_critical_task(transfer_when_partitioned(leader_check, admission)),
            start_critical_task(files.run()),
            start_critical_task(access.run(leadership.submit)),
            start_critical_task(replicator.run()),
            start_critical_task(deaf_time.run(throttle)),
        ]
        if config.identity is not None:
            background_tasks.append(
                start_critical_task(persist_members(config.identity, directory))
            )
        if config.backup_dir is not None:
            scheduler = BackupScheduler(backup_source, config.backup_dir.absolute())
            background_tasks.append(start_critical_task(scheduler.run()))
        if config.zookeeper_port is not None:
            background_tasks.append(start_critical_task(publisher.run()))
        await stopped.wait()
        for task in background_tasks:
            task.cancel()
        systemd.stopping()
        outcome = await transfer_before_shutdown(replicated_log, within_s=TRANSFER_TIMEOUT_S)
        log.info("master_stopping", id=own_id, transfer=outcome)
    finally:
        loop_watch.stop()
        systemd.stop()
        # Stop the log first. Losing leadership closes all streams, so clients look for the next
        # leader.
        await replicated_log.stop()
        await server.stop(STOP_GRACE_S)
        await http.stop()
        zookeeper.stop()
        if dns is not None:
            dns.stop()
    log.info("master_stopped", id=own_id)


def _position(replicated_log: RaftLog) -> LogPosition:
    index, term = replicated_log.applied_position()
    return LogPosition(index, term, replicated_log.membership().configuration)


def _add_collector(
    prometheus: CollectorRegistry,
    registry_log: RegistryLog,
    leadership: Leadership,
    replicated_log: RaftLog,
) -> None:
    prometheus.register(
        StateCollector(
            log_status=replicated_log.status,
            peers=replicated_log.peers,
            registry=registry_log.state,
            leader=lambda: _leader_of(leadership),
        )
    )


def _certificate_expiry_times(access: MasterAccess, replicated_log: RaftLog) -> dict[str, float]:
    if access.identity is not None:
        return access.identity.expiry_times()
    expires_in_s = replicated_log.certificate_expires_in_s()  # Only the Raft port may have TLS.
    return {} if expires_in_s is None else {"own": wall_ms() / 1000 + expires_in_s}


def _leader_of(leadership: Leadership) -> LeaderState | None:
    return leadership.leader.state if leadership.leader is not None else None


def _abort_on_log_failure(fatal: Fatal) -> None:
    abort_process("log_failed", cause=fatal.cause, error=str(fatal))
