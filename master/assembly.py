"""Assembles a master: replicated log, registry, leader and servers."""

import asyncio
import signal
import sys
from collections.abc import Collection
from functools import partial
from typing import Final

import grpc
import structlog
from aiohttp import web
from msgspec import Struct

from trimast.auth.principal import current_user
from trimast.master.api.access.access_routes import AccessRoutes
from trimast.master.api.access.audit_routes import AuditRoutes
from trimast.master.api.access.handover_routes import HandoverRoutes
from trimast.master.api.access.lockout_routes import LockoutRoutes
from trimast.master.api.access.login_routes import LoginRoutes
from trimast.master.api.access.secret_routes import SecretRoutes
from trimast.master.api.access.session_routes import SessionRoutes
from trimast.master.api.cluster.agent_routes import AgentRoutes
from trimast.master.api.cluster.backup_routes import BackupRoutes
from trimast.master.api.cluster.drill_routes import DrillRoutes
from trimast.master.api.cluster.master_routes import AutopilotRoutes, MasterRoutes
from trimast.master.api.cluster.policy_routes import PolicyRoutes
from trimast.master.api.cluster.pool_routes import PoolRoutes
from trimast.master.api.cluster.role_routes import RoleRoutes
from trimast.master.api.cluster.status_routes import Findings, StatusRoutes
from trimast.master.api.frameworks.framework_routes import FrameworkRoutes
from trimast.master.api.frameworks.task_routes import TaskRoutes
from trimast.master.api.jobs.assembly import build_job_routes
from trimast.master.api.jobs.file_routes import FileRoutes
from trimast.master.api.jobs.report_routes import ReportRoutes
from trimast.master.api.jobs.volume_routes import VolumeRoutes
from trimast.master.api.openapi.document import OpenApiRoutes
from trimast.master.api.results.log_routes import LogRoutes
from trimast.master.api.results.result_routes import ResultRoutes
from trimast.master.api.results.sandbox_routes import SandboxRoutes
from trimast.master.api.router import Router
from trimast.master.api.services.discovery_routes import ServiceRoutes
from trimast.master.api.web.action_routes import ActionRoutes
from trimast.master.api.web.routes import WebUi, is_from_web_ui
from trimast.master.api.web.watch import WatchApi
from trimast.master.api.web.watch_hub import WatchHub
from trimast.master.auth.audit_copier import AuditCopier
from trimast.master.auth.guard import MasterAccess
from trimast.master.auth.interceptor import Caller, CallLimits
from trimast.master.config import MasterConfig
from trimast.master.content.quorum import ContentQuorum
from trimast.master.content.replicator import ContentReplicator
from trimast.master.content.service import ContentService
from trimast.master.content.store import ContentStore
from trimast.master.discovery.catalog import AddressReader
from trimast.master.drills.faults import LeaderFaults
from trimast.master.drills.metrics import DrillCollector
from trimast.master.drills.runner import DrillRunner
from trimast.master.duties.shared_services import SharedServices
from trimast.master.leader_parts import LeaderParts, find_leader_state, start_leader_parts
from trimast.master.mesos.forwarder import CallForwarder
from trimast.master.mesos.operator_events import WATCHERS_MAX
from trimast.master.mesos.routes import MesosEndpoints
from trimast.master.mesos.scheduler_service import SchedulerService
from trimast.master.mesos.zookeeper import LeaderPublisher
from trimast.master.metrics.gauges import StateCollector
from trimast.master.metrics.problems import ProblemCollector
from trimast.master.recovery.agent_backups import AgentBackups
from trimast.master.recovery.archive import CONTENT_DIRECTORY
from trimast.master.recovery.online_backups import BackupScheduler, BackupSender
from trimast.master.replica import Replica, configure_gc, start_replica
from trimast.master.server.agent_service import AgentService
from trimast.master.server.file_watch import FileWatch
from trimast.master.server.health import MasterHealth, add_health_routes
from trimast.master.server.health_metrics import QuorumCollector
from trimast.master.server.leader_check import transfer_before_shutdown
from trimast.master.server.partitioned_agents import transfer_when_partitioned
from trimast.master.server.quorum_signal import QuorumSignal
from trimast.master.server.replication_settings import persist_members
from trimast.master.server.running_jobs import RunningJobsService
from trimast.master.server.service_watch import ServiceWatch
from trimast.master.server.supervision import Supervision
from trimast.mesos.zookeeper.server import ZooKeeperServer
from trimast.model.addresses import host_in, join_host_port
from trimast.model.policy import ClusterPolicy, split_list
from trimast.net.grpc.server import new_grpc_server
from trimast.net.server.http_server import (
    CONNECTIONS_MAX,
    HttpServer,
    add_recent_log_route,
    new_application,
)
from trimast.net.server.metrics import add_metrics_route
from trimast.net.server.open_files import ConnectionShares, raise_open_files_limit, share_open_files
from trimast.net.server.origin_checks import CrossSiteGuard, HostNames
from trimast.process.clock import wall_ms
from trimast.process.event_loop import LoopWatch
from trimast.process.fair_threads import FairThreads, share_default_threads
from trimast.process.fatal import make_failed_asserts_fatal, start_critical_task
from trimast.process.readiness import SystemdNotify, write_ready_file
from trimast.protos.trimast.v1 import (
    agent_link_pb2_grpc,
    cluster_pb2_grpc,
    content_pb2_grpc,
    scheduler_link_pb2_grpc,
)
from trimast.replication.node.raft_log import RaftLog
from trimast.replication.storage.data_directory import check_data_format

log = structlog.get_logger()

STOP_GRACE_S: Final = 0.5
TRANSFER_TIMEOUT_S: Final = 1.0
"""How long a leader that is shutting down waits for its leadership transfer."""

OTHER_CONNECTIONS_MAX: Final = 2_500
"""The connections of the ZooKeeper port and the DNS port. A fifth of them is for DNS."""
LOOP_WATCH_S: Final = 0.1


class _Servers(Struct, frozen=True):
    """The servers of a master, and the parts that run alongside them."""

    grpc_server: grpc.aio.Server
    http: HttpServer
    shared: SharedServices
    services: ServiceWatch
    publisher: LeaderPublisher
    replicator: ContentReplicator
    content_quorum: ContentQuorum
    audit_copier: AuditCopier
    files: FileWatch
    drills: DrillRunner


async def run_master(config: MasterConfig, given: Collection[str] = ()) -> None:
    """Serve until SIGTERM or SIGINT.

    Args:
        given: See `CurrentPolicy`.

    Raises:
        CannotListen, CredentialsRefused, OSError, DataDirectoryRefused, TlsFilesRefused,
            UnknownUser, WalDamaged, TermFileDamaged: The master cannot start.
    """
    make_failed_asserts_fatal(asyncio.get_running_loop())
    share_default_threads(current_user)
    check_data_format(config.data_dir)  # The audit log is opened before the replicated log.
    connections = _share_connections(config)
    stopped = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stopped.set)

    replica = await start_replica(config, given)
    # The log is running now. Nothing may await until all of its callbacks are set below.
    leader = start_leader_parts(config, replica)
    configure_gc(replica)
    _add_collector(replica)
    loop_watch = LoopWatch(replica.prometheus, period_s=LOOP_WATCH_S)
    systemd = SystemdNotify()
    servers = _build_servers(config, replica, leader, connections)

    try:
        grpc_port = await replica.access.start_grpc(servers.grpc_server)
        await servers.http.start()
        await servers.shared.start()
        await _announce_start(config, replica, connections, grpc_port, servers.http)
        sys.dont_write_bytecode = True  # A lazy import would write on the event loop.
        systemd.ready()
        background_tasks = _start_background_tasks(config, replica, leader, servers)

        await stopped.wait()
        systemd.stopping()
        await leader.autopilot.hand_over()
        for task in background_tasks:
            task.cancel()
        outcome = await transfer_before_shutdown(
            replica.replicated_log, within_s=TRANSFER_TIMEOUT_S
        )
        log.info("master_stopping", id=replica.own_id, transfer=outcome)
    finally:
        loop_watch.stop()
        systemd.stop()
        # Stop the log first. Losing leadership closes all streams, so clients look for the next
        # leader.
        await replica.replicated_log.stop()
        await servers.grpc_server.stop(STOP_GRACE_S)
        await servers.http.stop()
        servers.shared.stop()
    log.info("master_stopped", id=replica.own_id)


def _share_connections(config: MasterConfig) -> ConnectionShares:
    """Raise the limit of open files, and divide it between the ports."""
    other_max = 0
    has_own_ports = config.zookeeper_port is not None or config.dns_port is not None
    may_share_ports = config.identity or config.shared_zookeeper_port or config.shared_dns_port
    if has_own_ports or may_share_ports:
        other_max = OTHER_CONNECTIONS_MAX
    return share_open_files(
        raise_open_files_limit(),
        # Frameworks and watchers hold connections open; the usual limit remains for other clients.
        http_max=config.frameworks_max + WATCHERS_MAX + CONNECTIONS_MAX,
        agents_max=config.agents_max,
        other_max=other_max,
    )


def _build_servers(
    config: MasterConfig, replica: Replica, leader: LeaderParts, connections: ConnectionShares
) -> _Servers:
    """Build the gRPC, HTTP and ZooKeeper servers. They do not listen yet."""
    access = replica.access
    prometheus = replica.prometheus
    limits = CallLimits(
        replica.own_id,
        agents_max=config.agents_max,
        frameworks_max=config.frameworks_max,
        operator_calls_max=config.operator_calls_max,
        registry=prometheus,
        identify=access.principal_of,
        begin_access_log=access.access_log.begin_call,
        clients=access.client_calls,
        room_for_agents=connections.agents,
    )
    grpc_server = new_grpc_server(limits, connections_max=connections.grpc)
    cluster_pb2_grpc.add_ClusterServicer_to_server(leader.cluster, grpc_server)
    content, replicator = _add_content_service(grpc_server, config, replica)

    def apply_limits(policy: ClusterPolicy) -> None:
        limits.set_limits(policy.agents_max, policy.frameworks_max, policy.operator_calls_max)
        access.client_calls.set_limit(policy.user_calls_max)
        content.bytes_max = policy.content_bytes_max

    replica.policy.follow(apply_limits)
    content_quorum = _build_content_quorum(replica, replicator)
    _add_link_services(grpc_server, replica, leader, limits)

    audit_copier = AuditCopier(access, replica.directory, replica.replicated_log.peers)
    health = MasterHealth(
        replica.leader_check,
        replica.replicated_log.peers,
        lambda: replicator.validate_complete() or audit_copier.validate_complete(),
        access.has_rules,
        replica.policy.validate_known,
    )
    prometheus.register(QuorumCollector(replica.own_id, health))
    addresses = AddressReader(replica.registry_log.state, replica.replicated_log)
    uploads = FileRoutes(content, limits, replica.leader_check.directory)
    zookeeper = ZooKeeperServer(
        access.users, replica.throttle, prometheus, connections.other * 4 // 5
    )
    shared = SharedServices(config, replica, zookeeper, addresses, connections.other // 5)
    services = ServiceWatch(replica.registry_log.state)
    prometheus.register(services)
    drills = _build_drills(config, replica, leader, health)
    status = StatusRoutes(
        autopilot=leader.autopilot,
        config=config,
        leader_check=replica.leader_check,
        health=health,
        reader=addresses,
        content_quorum=content_quorum,
        certificates=partial(_certificate_expiry_times, access, replica.replicated_log),
        admission=leader.admission,
        policy=replica.policy,
        backup_source=leader.backup_source,
        backup_credentials=leader.backup_credentials,
        findings=Findings(services, leader.unsent_orders, shared, leader.notifier),
    )
    problems = ProblemCollector(status.diagnose, partial(_find_led_epoch, replica))
    prometheus.register(problems)
    app = _new_guarded_application(config, replica, health, problems)
    QuorumSignal(health, leader.autopilot.find_needs, replica.registry_log.state).mount(app)
    _mount_api(
        app,
        config,
        replica,
        leader,
        health=health,
        addresses=addresses,
        uploads=uploads,
        content_quorum=content_quorum,
        audit_copier=audit_copier,
        drills=drills,
        status=status,
    )
    _mount_web_ui(app, config, replica)
    _mount_mesos_api(app, replica, leader, limits)

    publisher = LeaderPublisher(replica.leader_check, replica.registry_log.state, zookeeper)
    leader.on_epoch.append(publisher.epoch_begun)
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
    return _Servers(
        grpc_server=grpc_server,
        http=http,
        shared=shared,
        services=services,
        publisher=publisher,
        replicator=replicator,
        content_quorum=content_quorum,
        audit_copier=audit_copier,
        files=files,
        drills=drills,
    )


def _find_led_epoch(replica: Replica) -> int | None:
    if replica.leadership.leader is None:
        return None
    return replica.registry_log.state.epoch


def _build_drills(
    config: MasterConfig, replica: Replica, leader: LeaderParts, health: MasterHealth
) -> DrillRunner:
    faults = LeaderFaults(
        leader_check=replica.leader_check,
        changes=replica.leader_changes,
        supervision=Supervision(config.supervisor, replica.own_id, config.local_dir),
        raft_log=replica.replicated_log,
        health=health,
    )
    replica.prometheus.register(DrillCollector(replica.registry_log.state, replica.policy.read))
    return DrillRunner(faults, leader.operator_requests, replica.policy.read)


def _add_content_service(
    server: grpc.aio.Server, config: MasterConfig, replica: Replica
) -> tuple[ContentStore, ContentReplicator]:
    """Serve the files of jobs, and return their store and the part that replicates them."""
    registry_log = replica.registry_log
    content = ContentStore(
        config.data_dir / CONTENT_DIRECTORY,
        2 * config.disk_reserve_bytes,
        lambda: registry_log.state.jobs,
        clock_ms=lambda: registry_log.state.clock_ms,
    )
    replicator = ContentReplicator(
        content,
        lambda: registry_log.state.jobs,
        replica.directory,
        replica.replicated_log.status,
        replica.prometheus,
    )
    registry_log.observers.append(replicator.on_applied)

    def on_snapshot_installed(index: int) -> None:
        replica.access.on_snapshot_installed(index, wall_ms())
        replicator.on_snapshot_installed()

    # Set this after the start, so that restoring the master's own snapshot does not trigger it.
    registry_log.replaced = on_snapshot_installed
    service = ContentService(content, replica.prometheus, replicator)
    content_pb2_grpc.add_ContentServicer_to_server(service, server)
    return content, replicator


def _build_content_quorum(replica: Replica, replicator: ContentReplicator) -> ContentQuorum:
    quorum = ContentQuorum(
        replicator.surveyor,
        replica.registry_log.state,
        replica.prometheus,
        status=replica.replicated_log.status,
        configuration=lambda: replica.replicated_log.membership().configuration,
        leader=lambda: replica.leadership.leader,
    )
    replica.registry_log.validate_seal = quorum.validate_seal
    return quorum


def _add_link_services(
    server: grpc.aio.Server, replica: Replica, leader: LeaderParts, limits: CallLimits
) -> None:
    """Add the gRPC services for agents and frameworks."""
    leader_check = replica.leader_check
    agent_link_pb2_grpc.add_AgentLinkServicer_to_server(
        AgentService(
            leader_check=leader_check,
            links=leader.links,
            idle_streams=limits.idle_agents,
            admission=leader.admission,
            describe_master=leader.cluster.describe_master,
            registry=replica.registry_log.state,
            decrypt=leader.cipher.decrypt_order,
            key_digest=replica.access.key_digest,
            unsent=leader.unsent_orders,
        ),
        server,
    )
    agent_link_pb2_grpc.add_RunningJobsServicer_to_server(
        RunningJobsService(leader_check, leader.operator_requests), server
    )
    scheduler_link_pb2_grpc.add_SchedulerLinkServicer_to_server(
        SchedulerService(
            leader_check, leader.streams, replica.metrics.called, limits.idle_frameworks
        ),
        server,
    )


def _new_guarded_application(
    config: MasterConfig, replica: Replica, health: MasterHealth, problems: ProblemCollector
) -> web.Application:
    """Return an HTTP application with the access checks and the monitoring endpoints."""
    directory = replica.directory
    app = new_application()
    replica.access.guard(app)
    names = HostNames(config.host, config.host_names, known=partial(_list_host_names, replica))
    guard = CrossSiteGuard(
        names, config.jsonp_origins, lambda request: is_from_web_ui(request, directory)
    )
    guard.mount(app)

    def allow_jsonp(policy: ClusterPolicy) -> None:
        guard.allow_jsonp((*config.jsonp_origins, *split_list(policy.shared_jsonp_origins)))

    replica.policy.follow(allow_jsonp)
    certificates = partial(_certificate_expiry_times, replica.access, replica.replicated_log)
    add_metrics_route(
        app, replica.prometheus, certificates, replica.access.on_scrape, prepare=problems.on_scrape
    )
    add_recent_log_route(app)
    add_health_routes(app, health, replica.registry_log)
    return app


def _list_host_names(replica: Replica) -> list[str]:
    cluster_names = replica.registry_log.state.access.list_cluster_names()
    shared_names = split_list(replica.policy.read().shared_host_names)
    return [*replica.directory.host_names(), *map(host_in, cluster_names), *shared_names]


def _mount_api(
    app: web.Application,
    config: MasterConfig,
    replica: Replica,
    leader: LeaderParts,
    *,
    health: MasterHealth,
    addresses: AddressReader,
    uploads: FileRoutes,
    content_quorum: ContentQuorum,
    audit_copier: AuditCopier,
    drills: DrillRunner,
    status: StatusRoutes,
) -> None:
    """Mount Trimast's own HTTP API, and the endpoints for service discovery."""
    access = replica.access
    leader_check = replica.leader_check
    registry_log = replica.registry_log
    changes = replica.changes
    services = ServiceRoutes(addresses, changes)
    sandboxes = SandboxRoutes(access.identity)
    services.mount(app)
    app.on_cleanup.append(sandboxes.close)
    route_owners = [
        AccessRoutes(access, leader_check),
        AuditRoutes(access, leader_check, audit_copier.validate_complete),
        BackupRoutes(access.unknown_identities, leader_check, BackupSender(leader.backup_source)),
        uploads,
        LockoutRoutes(access, leader_check),
        MasterRoutes(leader_check, leader.autopilot.change_manually),
        AutopilotRoutes(leader.autopilot),
        status,
        DrillRoutes(config.cluster, drills, replica.policy.read, config.local_dir),
        AgentRoutes(),
        ActionRoutes(),
        FrameworkRoutes(),
        *build_job_routes(
            changes, content_quorum.hold, leader.cipher, replica.policy.read, leader.channels
        ),
        ReportRoutes(registry_log.history),
        LogRoutes(sandboxes),
        ResultRoutes(sandboxes.reads),
        RoleRoutes(),
        SecretRoutes(leader.cipher),
        VolumeRoutes(),
        HandoverRoutes(),
        SessionRoutes(leader_check),
        LoginRoutes(leader_check),
        PolicyRoutes(replica.policy, leader.adoption, leader.cipher, config, leader.notifier),
        PoolRoutes(replica.policy.read, access.identity is None or access.signer is not None),
        TaskRoutes(registry_log.history),
        sandboxes,
        services,
    ]
    if access.identity is not None:
        from trimast.master.api.access.join_routes import JoinRoutes  # See `master/auth/guard.py`.
        from trimast.master.api.access.sign_on_routes import SignOnRoutes
        from trimast.master.api.access.sign_ons import SignOns

        sign_ons = SignOns(access, leader_check)
        join_routes = JoinRoutes(
            leader_check,
            leader.operator_requests,
            access.signer,
            lambda: registry_log.state.access,
            now_ms=registry_log.clock.read,
            list_spares=health.spares,
            prolong=sign_ons.renew,
        )
        route_owners += [join_routes, SignOnRoutes(sign_ons, join_routes)]
    route_owners.append(OpenApiRoutes(map(type, route_owners)))
    router = Router(
        leader_check,
        registry_log.state,
        leader.operator_requests,
        changes,
        leader.pauses.has_just_resumed,
        health.spares,
    )
    router.mount(app, route_owners)


def _mount_web_ui(app: web.Application, config: MasterConfig, replica: Replica) -> None:
    def connected_peers() -> list[str]:
        return [
            peer.replica_id
            for peer in replica.replicated_log.peers()
            if peer.connected and not peer.is_unresponsive
        ]

    leader_check = replica.leader_check
    registry_log = replica.registry_log
    hub = WatchHub(config.cluster, leader_check, registry_log, connected_peers, config.local_dir)
    WatchApi(hub, registry_log).mount(app)
    WebUi(replica.directory).mount(app)


def _mount_mesos_api(
    app: web.Application, replica: Replica, leader: LeaderParts, limits: CallLimits
) -> None:
    forwarding = CallForwarder(replica.leader_check, limits, replica.throttle, replica.prometheus)
    leader.on_epoch.append(forwarding.leader_changed)
    MesosEndpoints(
        leader_check=replica.leader_check,
        description=leader.description,
        streams=leader.streams,
        operator_requests=leader.operator_requests,
        watch=leader.watch,
        metrics=replica.metrics,
        prometheus=replica.prometheus,
        limits=limits,
        throttle=replica.throttle,
        forwarding=forwarding,
    ).mount(app)


async def _announce_start(
    config: MasterConfig,
    replica: Replica,
    connections: ConnectionShares,
    grpc_port: int,
    http: HttpServer,
) -> None:
    """Publish the addresses on which this master listens, whose ports may be ephemeral."""
    own_id = replica.own_id
    grpc_address = join_host_port(config.host, grpc_port)
    if not config.peers:
        replica.directory.set_own_ports(grpc=grpc_port, http=http.port)
    room = min(replica.policy.read().agents_max, connections.agents)
    log.info("master_started", id=own_id, grpc=grpc_address, http=http.address, agents_max=room)
    if config.ready_file is not None:
        await FairThreads("ready").run(
            write_ready_file, config.ready_file, id=own_id, http=http.address, grpc=grpc_address
        )


def _start_background_tasks(
    config: MasterConfig, replica: Replica, leader: LeaderParts, servers: _Servers
) -> list[asyncio.Task[None]]:
    tasks: list[asyncio.Task[None]] = [
        start_critical_task(transfer_when_partitioned(replica.leader_check, leader.admission)),
        start_critical_task(servers.files.run()),
        start_critical_task(
            replica.access.run(
                replica.leadership.submit, replica.replicated_log, replica.registry_log.state
            )
        ),
        start_critical_task(servers.replicator.run()),
        start_critical_task(servers.content_quorum.run()),
        start_critical_task(servers.audit_copier.run()),
        start_critical_task(leader.deaf_time.run(replica.throttle)),
        start_critical_task(leader.autopilot.run()),
        start_critical_task(servers.drills.run()),
        start_critical_task(servers.services.run()),
        start_critical_task(servers.shared.run()),
        start_critical_task(_publish_leader(servers)),
        start_critical_task(leader.adoption.run()),
        start_critical_task(leader.pauses.run()),
        start_critical_task(leader.notifier.run()),
        start_critical_task(replica.leadership.publish_clock()),
        start_critical_task(
            replica.registry_log.clock.keep_saved(config.data_dir, replica.has_leader)
        ),
    ]
    if config.identity is not None:
        from trimast.master.duties.check_in import keep_checked_in  # It imports `cryptography`.

        tasks.append(start_critical_task(keep_checked_in(replica)))
        agent_backups = AgentBackups(
            leader.backup_source, replica.directory, lambda: bool(leader.admission.backlog)
        )
        tasks.append(start_critical_task(agent_backups.run()))
        epoch_begun = asyncio.Event()
        leader.on_epoch.append(epoch_begun.set)
        persistence = persist_members(config.identity, replica.directory, epoch_begun)
        tasks.append(start_critical_task(persistence))
    if config.backup_dir is not None:
        scheduler = BackupScheduler(leader.backup_source, config.backup_dir.absolute())
        tasks.append(start_critical_task(scheduler.run()))
    return tasks


async def _publish_leader(servers: _Servers) -> None:
    await servers.shared.serves_zookeeper.wait()
    await servers.publisher.run()


def _add_collector(replica: Replica) -> None:
    replica.prometheus.register(
        StateCollector(
            clock_ms=replica.registry_log.clock.read,
            log_status=replica.replicated_log.status,
            peers=replica.replicated_log.peers,
            registry=replica.registry_log.state,
            leader=lambda: find_leader_state(replica.leadership),
        )
    )


def _certificate_expiry_times(access: MasterAccess, replicated_log: RaftLog) -> dict[str, float]:
    if access.identity is not None:
        return access.expiry_times()
    expires_in_s = replicated_log.certificate_expires_in_s()  # Only the Raft port may have TLS.
    if expires_in_s is None:
        return {}
    return {"own": wall_ms() / 1000 + expires_in_s}
