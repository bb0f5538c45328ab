"""Serves the reports that `trimast status` combines, and the scrape targets of Prometheus.

Every master responds from its own state, so these routes work without a leader.
"""

from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import suppress
from itertools import islice
from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from trimast.auth.principal import current_principal
from trimast.master.api.access.redaction import describe_drop, describe_failed_start, redact_summary
from trimast.master.api.cluster.drill_routes import is_owner
from trimast.master.api.cluster.peer_reports import collect_reports
from trimast.master.api.errors import ApiError, NotLeader
from trimast.master.api.jobs.names import show_name
from trimast.master.api.router import Call, route
from trimast.master.autopilot.driver import AutopilotDriver
from trimast.master.config import MasterConfig
from trimast.master.content.quorum import ContentQuorum
from trimast.master.discovery.catalog import AddressReader, StaleRegistry
from trimast.master.duties.notifier import Notifier
from trimast.master.duties.shared_services import SharedServices
from trimast.master.leader.agents.foreign_agents import list_foreign
from trimast.master.leader.liveness.states import Condition
from trimast.master.leader.scheduler.failed_starts import find_blamed_start
from trimast.master.recovery.backup_credentials import BackupCredentials
from trimast.master.recovery.online_backups import BackupSource, backup_error, list_backup_holders
from trimast.master.registry.cluster.agent_lifecycle import AgentPhase
from trimast.master.registry.cluster.autopilot import list_roster
from trimast.master.registry.records import AgentRecord
from trimast.master.server.admission import Admission
from trimast.master.server.health import MasterHealth
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.policy import CurrentPolicy
from trimast.master.server.service_watch import ServiceWatch
from trimast.master.server.unsent_orders import UnsentOrders
from trimast.master.views.access.orphans import count_orphans
from trimast.master.views.cluster.agent_addresses import AgentAddresses
from trimast.master.views.cluster.agent_health import describe_health, is_rejected
from trimast.master.views.cluster.drills import summarize_drills
from trimast.master.views.cluster.results import count_given_up, summarize_under_replication
from trimast.master.views.cluster.templates import find_stale_templates
from trimast.master.views.jobs.health import FAILING_JOBS_MAX, summarize_jobs
from trimast.master.views.rows import disk_use_of, machine_report_of
from trimast.model.access import Verb
from trimast.model.disk_use import UserDiskUse
from trimast.model.drills import parse_drill_schedule
from trimast.model.identity import IdentityKind
from trimast.model.ids import JobName
from trimast.model.policy import BACKUP_CREDENTIALS
from trimast.model.status import (
    CLUSTER_STATUS_PATH,
    TARGETS_PATH,
    AgentSummary,
    AutopilotDecision,
    BackupSummary,
    ClusterSummary,
    MasterStatus,
    MasterToken,
    MissingAgent,
    count_omitted,
)
from trimast.model.token_limits import TOKEN_ID_CHARS
from trimast.model.units import DAY_MS
from trimast.monitoring.diagnosis import Diagnosis, diagnose
from trimast.monitoring.problem import NAMED_MAX, Problem
from trimast.net.client.master_locator import MASTER_STATUS_PATH
from trimast.net.server.http_guard import identity_headers
from trimast.process.build import build_version
from trimast.process.clock import monotonic_ms, wall_ms
from trimast.process.event_loop import Slice, rest

AGENTS_NAMED_MAX: Final = 20
DROPS_SHOWN_MS: Final = 7 * DAY_MS


class TargetGroup(Struct, frozen=True):
    """Targets in the format of Prometheus's `http_sd_configs`.

    Attributes:
        targets: HTTP addresses, as `host:port`.
        labels: The labels of these targets.
    """

    targets: list[str]
    labels: dict[str, str]


class CallerPermissions(Struct, frozen=True):
    """What the caller may do.

    Attributes:
        user: The caller's name, or "" if the cluster does not authenticate.
        all: The permissions that the caller has for everything, such as `operate`.
        own: The permissions that the caller has only for their own jobs and frameworks.
        may_kill_leader: Whether the caller may use `/v1/leader/kill`.
    """

    user: str
    all: list[Verb]
    own: list[Verb]
    may_kill_leader: bool


class Verdict(Struct, frozen=True):
    """What `trimast status` concludes.

    Attributes:
        quorum: Whether a master leads, and a majority can write.
        failure_tolerance: How many more masters may fail without losing quorum.
        voters: The number of members of the quorum.
        problems: Each problem with its remedy. The cluster is healthy if there is none.
    """

    quorum: bool
    failure_tolerance: int
    voters: int
    problems: list[Problem]


class Findings(Struct, frozen=True):
    """The parts of a master that notice problems of which the registry knows nothing."""

    services: ServiceWatch
    unsent_orders: UnsentOrders
    shared: SharedServices
    notifier: Notifier


class StatusRoutes:
    """The routes for the status of a master and of its cluster.

    Args:
        certificates: Returns the expiry time of each certificate, in seconds since the Unix epoch.
    """

    def __init__(
        self,
        config: MasterConfig,
        leader_check: LeaderCheck,
        health: MasterHealth,
        reader: AddressReader,
        content_quorum: ContentQuorum,
        certificates: Callable[[], Mapping[str, float]],
        admission: Admission,
        autopilot: AutopilotDriver,
        policy: CurrentPolicy,
        backup_source: BackupSource,
        backup_credentials: BackupCredentials,
        findings: Findings,
    ) -> None:
        self._findings = findings
        self._policy = policy
        self._backup_source = backup_source
        self._backup_credentials = backup_credentials
        self._autopilot = autopilot
        self._config = config
        self._leader_check = leader_check
        self._clock_ms = leader_check.leadership.registry_log.clock.read
        self._health = health
        self._reader = reader
        self._content_quorum = content_quorum
        self._certificates = certificates
        self._admission = admission

    @route("GET", "/v1/permissions", Verb.VIEW, is_local=True)
    async def show_permissions(self, call: Call) -> CallerPermissions:
        """Show what the caller may do."""
        principal = current_principal()
        granted = [verb for verb in Verb if principal.validate_any_permission(verb) is None]
        limited = [verb for verb in granted if principal.validate_permission(verb) is not None]
        is_local_operator = self._config.local_dir is not None and Verb.OPERATE in granted
        return CallerPermissions(
            call.user,
            [verb for verb in granted if verb not in limited],
            limited,
            is_local_operator and is_owner(call.request.transport),
        )

    @route("GET", MASTER_STATUS_PATH, Verb.VIEW, is_local=True)
    async def show_master_status(self, _call: Call) -> MasterStatus:
        """Show the state of this master, and of the quorum as it sees it."""
        return self._report_own_status()

    def _report_own_status(self) -> MasterStatus:
        replicated_log = self._leader_check.replicated_log
        status = replicated_log.status()
        membership = replicated_log.membership()
        return MasterStatus(
            id=status.replica_id,
            cluster=self._config.cluster,
            version=build_version(),
            is_leader=self._leader_check.leadership.leader is not None,
            leader=status.leader_id,
            term=status.term,
            configuration=membership.configuration.number,
            epoch=self._reader.registry.epoch,
            commit_index=status.commit_index,
            applied_index=status.applied_index,
            is_voter=membership.is_voter,
            error=self._health.validate_ready() or "",
            own_error=self._health.find_own_error() or "",
            is_short_of_space=status.is_short_of_space,
            clock_ms=wall_ms(),
            certificates={n: round(1000 * at_s) for n, at_s in self._certificates().items()},
            members=self._health.members(),
            spares=self._health.spares(),
            impairment=status.health.impairment,
            can_commit=status.can_commit,
            files_error=self._health.validate_files() or "",
            ignored_settings=self._list_ignored_settings(),
            port_error=self._findings.shared.error,
        )

    def _list_ignored_settings(self) -> dict[str, str]:
        ignored = self._policy.list_ignored()
        if self._backup_credentials.overrides_environment(self._policy.read().backup_url):
            ignored[BACKUP_CREDENTIALS] = "(secret)"
        return ignored

    @route("GET", CLUSTER_STATUS_PATH, Verb.VIEW, is_local=True)
    async def show_cluster_summary(self, _call: Call) -> ClusterSummary:
        """Summarize the agents, jobs and backups.

        Only the leader knows the health of agents, so a follower forwards the request. A master
        that knows no leader summarizes its own registry.
        """
        self._require_no_other_leader()
        return await self._summarize()

    def _require_no_other_leader(self) -> None:
        status = self._leader_check.replicated_log.status()
        if status.leader_id not in (None, status.replica_id):
            raise NotLeader

    async def _summarize(self) -> ClusterSummary:
        self._require_current()
        agents = await self._summarize_agents()
        registry = self._reader.registry
        interval_ms = self._policy.read().backup_interval_ms
        recipient = registry.backups.recipient
        backups = BackupSummary(
            made_at_ms=registry.backups.made_at_ms or None,
            made_by=registry.backups.made_by,
            path=registry.backups.path,
            error=backup_error(self._backup_source),
            interval_ms=interval_ms if self._config.backup_dir else None,
            is_restore_held=registry.restore.is_held,
            holders=list_backup_holders(registry),
            on_agents_at_ms=registry.agent_backups.made_at_ms or None,
            lacks_authentication=bool(recipient) and not registry.agent_backups.find_key(recipient),
        )
        paused = {name: pool.error for name, pool in registry.pools.items() if pool.is_paused}
        leader = self._leader_check.leadership.leader
        given_up = Counter[JobName]() if leader is None else count_given_up(leader.state)
        scarce = [] if leader is None else summarize_under_replication(leader.state, given_up)
        lost = Counter(registry.jobs.list_lost()) + given_up
        schedule = parse_drill_schedule(self._policy.read().drill_schedule)
        return ClusterSummary(
            agents=agents,
            jobs=redact_summary(registry, summarize_jobs(registry, self._clock_ms())),
            backup=backups,
            paused_pools=paused,
            master_tokens=self._list_master_tokens(),
            master_identities=registry.access.master_ids,
            lost_results={show_name(registry, key): count for key, count in lost.items()},
            underreplicated_jobs=dict(self._content_quorum.scarce_jobs),
            orphans=count_orphans(registry),
            is_locking_out=registry.access.is_locking_out,
            roster=[master.name for master in list_roster(registry)],
            autopilot=self._autopilot.status(),
            autopilot_decision=self._find_last_decision(),
            spares_max=registry.access.count_allowed_spares(),
            unstarted_masters=list(registry.access.unstarted_masters),
            policy_conflicts={} if registry.policy is None else dict(registry.policy.conflicts),
            scarce_results=[
                replace(row, jobs=tuple(show_name(registry, JobName(key)) for key in row.jobs))
                for row in scarce
            ],
            scarce_checkpoints=0 if leader is None else len(leader.state.transfers.without_target),
            keeps_unknown_results=bool(registry.restore.gaps),
            drills=summarize_drills(registry, schedule, wall_ms()),
            short_services=[
                replace(service, name=show_name(registry, JobName(service.name)))
                for service in self._findings.services.short[:FAILING_JOBS_MAX]
            ],
            stale_templates=find_stale_templates(registry.access, self._health.list_hosts()),
            unsent_order=self._findings.unsent_orders.describe_last(registry.epoch),
            notification_errors=self._findings.notifier.list_errors(),
            dropped_notifications=[
                describe_drop(registry, drop)
                for drop in reversed(registry.jobs.dropped_notifications)
                if self._clock_ms() - drop.clock_ms < DROPS_SHOWN_MS
            ],
        )

    @route("GET", "/v1/status/verdict", Verb.VIEW, is_local=True)
    async def show_verdict(self, call: Call) -> Verdict:
        """Judge the cluster as `trimast status` does, from fresh reports of all masters.

        A follower forwards the request. A master that knows no leader responds itself.
        """
        self._require_no_other_leader()
        diagnosis = await self.diagnose(identity_headers(call.request), NAMED_MAX)
        return Verdict(
            quorum=diagnosis.can_commit,
            failure_tolerance=diagnosis.failure_tolerance,
            voters=len(diagnosis.masters),
            problems=diagnosis.problems,
        )

    async def diagnose(self, headers: Mapping[str, str], named_max: int) -> Diagnosis:
        """Judge the cluster from fresh reports of all masters.

        Args:
            headers: The credentials with which to ask the other masters.
            named_max: How many agents or jobs with the same problem are named.
        """
        summary = None
        with suppress(ApiError):  # The registry is outdated, which the diagnosis explains.
            summary = await self._summarize()
        own = self._report_own_status()
        reports = await collect_reports(own, self._leader_check.directory, headers)
        # A leader whose followers hang has stepped down while it waited for them.
        reports[own.id] = self._report_own_status()
        is_local = self._config.local_dir is not None
        return diagnose(
            reports, summary, wall_ms(), is_local=is_local, observer=own.id, named_max=named_max
        )

    def _find_last_decision(self) -> AutopilotDecision | None:
        record = self._reader.registry.autopilot
        if not record.last_decision:
            return None
        return AutopilotDecision(record.last_decision, record.decided_at_ms)

    def _list_master_tokens(self) -> list[MasterToken]:
        now_ms = self._clock_ms()
        to_wall = self._reader.registry.clock.to_wall
        return [
            MasterToken(token.digest.hex()[:TOKEN_ID_CHARS], token.uses, to_wall(token.ends_at_ms))
            for token in self._reader.registry.access.tokens.values()
            if token.kind is IdentityKind.MASTER and token.uses and token.ends_at_ms > now_ms
            if token.template is None  # A template admits a master only into a vacancy.
        ]

    async def _summarize_agents(self) -> AgentSummary:
        states = Counter[str]()
        versions = Counter[str]()
        missing: list[MissingAgent] = []
        distrusted: dict[str, str] = {}
        over_disk_share: dict[str, list[UserDiskUse]] = {}
        failed_starts: dict[str, str] = {}
        setup_problems: dict[str, list[str]] = {}
        without_limits = 0
        no_loopback_reasons: list[str] = []
        without_disk_quotas = 0
        addresses = AgentAddresses()
        leader = self._leader_check.leadership.leader
        leader_state = None if leader is None else leader.state
        async for agent in self._agents():
            health = describe_health(agent, leader_state)
            state = health.state
            # A drained agent may be switched off, but one that is rejected was meant to run.
            is_missed = agent.rules.is_missed or is_rejected(agent, leader_state)
            if not is_missed:  # Nobody relies on it, whatever else is wrong with it.
                state = agent.phase.value
            is_serving = state in (AgentPhase.ACTIVE, AgentPhase.DRAINING)
            addresses.add(agent, is_connected=is_serving)
            states[state] += 1
            machine = machine_report_of(leader_state, agent.agent_id)
            if machine.no_limits_reason:
                without_limits += 1
            no_loopback_reasons += filter(None, (machine.no_loopback_reason,))
            if machine.setup_problems:
                setup_problems[agent.agent_id] = list(machine.setup_problems)
            disk = disk_use_of(leader_state, agent.agent_id)
            if disk.needs_quotas:
                without_disk_quotas += 1
            excessive = [use for use in disk.users if use.is_over_share]
            is_full = state == Condition.SHORT_OF_SPACE  # Its problem names the users.
            if excessive and not is_full:
                over_disk_share[agent.agent_id] = excessive
            if is_serving:
                versions[agent.info.version] += 1
                if claims := agent.distrusted:
                    distrusted[agent.agent_id] = claims
                if leader_state is not None and state == AgentPhase.ACTIVE:
                    start = find_blamed_start(leader_state.jobs, agent.agent_id, monotonic_ms())
                    if start is not None:
                        failed_starts[agent.agent_id] = describe_failed_start(start)
            elif is_missed:
                missing.append(
                    MissingAgent(
                        id=agent.agent_id,
                        hostname=agent.info.hostname,
                        state=state,
                        stall=health.stall,
                        name=agent.name,
                        problem=health.problem,
                        remedy=health.remedy,
                    )
                )
        copies = addresses.list_copies(self._clock_ms())
        omitted = count_omitted(
            AGENTS_NAMED_MAX,
            missing=missing,
            distrusted=distrusted,
            copies=copies,
            over_disk_share=over_disk_share,
            failed_starts=failed_starts,
            setup_problems=setup_problems,
        )
        missing = missing[:AGENTS_NAMED_MAX]
        return AgentSummary(
            dict(states),
            dict(versions),
            missing,
            backlog=self._admission.backlog,
            unresponsive=0 if leader is None else leader.state.brake.unresponsive_count,
            is_brake_engaged=leader is not None and leader.state.brake.is_reported,
            distrusted=dict(islice(distrusted.items(), AGENTS_NAMED_MAX)),
            copies=copies[:AGENTS_NAMED_MAX],
            successors=addresses.find_successors(agent.id for agent in missing),
            without_limits=without_limits,
            without_loopbacks=len(no_loopback_reasons),
            no_loopback_reason=min(no_loopback_reasons, default=""),
            foreign=list_foreign(leader_state, monotonic_ms()),
            over_disk_share=dict(islice(over_disk_share.items(), AGENTS_NAMED_MAX)),
            without_disk_quotas=without_disk_quotas,
            failed_starts=dict(islice(failed_starts.items(), AGENTS_NAMED_MAX)),
            setup_problems=dict(islice(setup_problems.items(), AGENTS_NAMED_MAX)),
            omitted=omitted,
        )

    @route("GET", TARGETS_PATH, Verb.VIEW, is_local=True)
    async def list_targets(
        self, _call: Call, *, role: Literal["master", "agent"]
    ) -> list[TargetGroup]:
        """List the masters or the agents for the HTTP service discovery of Prometheus.

        Args:
            role: The kind of process to list.
        """
        if role == "master":
            targets = [master.http for master in self._leader_check.directory.masters.values()]
            targets += [spare.http for spare in self._health.spares()]
        else:
            self._require_current()
            switched_off = (AgentPhase.RETIRED, AgentPhase.REPLACED)
            targets = [
                agent.info.http_address
                async for agent in self._agents()
                if agent.info.http_port and agent.phase not in switched_off
            ]
        # Prometheus keeps the last response of a master that has died, and merges equal targets of
        # all masters. So the labels contain nothing that can change for an address, such as an id:
        # the same process would be scraped twice.
        return [TargetGroup(targets, {"cluster": self._config.cluster, "role": role})]

    def _require_current(self) -> None:
        try:
            self._reader.check_current()
        except StaleRegistry as error:
            raise ApiError(503, str(error)) from None

    async def _agents(self) -> AsyncIterator[AgentRecord]:
        """Yield all agents, without blocking the event loop."""
        part = Slice()
        for agent in list(self._reader.registry.agents.values()):
            yield agent
            if part.is_over:
                await rest()
                part = Slice()
