"""Gauges of a master that are computed when Prometheus scrapes."""

import math
from collections import Counter as Tally
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Final

from prometheus_client.core import GaugeMetricFamily, Metric

from trimast.master.leader.agents.foreign_agents import list_foreign
from trimast.master.leader.liveness.availability import (
    REJECTED,
    UNAVAILABILITY_NAMES,
    find_unavailability,
)
from trimast.master.leader.state import LeaderState
from trimast.master.metrics.leader_gauge import restrict_to_leader
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.job_commands.cron import find_last_success
from trimast.master.registry.pool_records import Stage
from trimast.master.registry.records import FrameworkState
from trimast.master.registry.state import RegistryState
from trimast.master.views.access.orphans import count_orphans
from trimast.master.views.cluster.agent_health import METRIC_STATES, metric_state
from trimast.master.views.cluster.counts import offered_resources, total_resources, used_resources
from trimast.master.views.cluster.pools import find_kept_results
from trimast.master.views.cluster.results import count_filled_disks
from trimast.master.views.cluster.roles import role_rows
from trimast.master.views.jobs.health import FAILING_JOBS_MAX, summarize_jobs
from trimast.model.ids import JobName
from trimast.model.jobs.info import JOBS
from trimast.model.jobs.names import name_of
from trimast.model.jobs.under_replication import Cause
from trimast.model.resources import NOTHING
from trimast.model.strings import is_countable_lag
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import MIB
from trimast.process.clock import monotonic_ms
from trimast.replication.replicated_log import LogStatus, PeerStatus

CRON_JOBS_MAX: Final = 500
"""The maximum number of cron jobs with a separate time series."""
OTHER_ROLES_MAX: Final = 500
"""How many roles without settings have series. Users can create any number of them."""
_RESOURCES: Final = (
    ("cpus", "trimast_master_cpus", "CPU cores", 1),
    ("mem", "trimast_master_memory_bytes", "Memory", MIB),
    ("disk", "trimast_master_disk_bytes", "Disk space", MIB),
    ("gpus", "trimast_master_gpus", "GPUs", 1),
)
"""The resource name, metric name, description and unit of each resource."""


class StateCollector:
    """A Prometheus collector for the state of a master.

    Args:
        peers: Returns the status of the other masters.
    """

    def __init__(
        self,
        *,
        log_status: Callable[[], LogStatus],
        peers: Callable[[], Sequence[PeerStatus]],
        registry: RegistryState,
        leader: Callable[[], LeaderState | None],
        clock_ms: Callable[[], ClusterMs],
    ) -> None:
        self._clock_ms = clock_ms
        self._log_status = log_status
        self._peers = peers
        self._registry = registry
        self._leader = leader

    def collect(self) -> Iterator[Metric]:
        status = self._log_status()
        leader = self._leader()
        yield make_gauge(
            "trimast_master_leading", "1 on the leader, 0 on followers.", leader is not None
        )
        yield make_gauge(
            "trimast_master_epoch",
            "Current epoch, which increases with each leader.",
            self._registry.epoch,
        )
        yield from _log_metrics(status)
        yield from self._link_metrics()
        yield from self._registry_metrics()
        yield from _job_metrics(self._registry, self._clock_ms())
        yield _cron_successes(self._registry)
        yield from self._resources(leader)
        yield from _role_metrics(self._registry, leader)
        yield from _pool_metrics(self._registry, leader)
        yield from _agent_metrics(self._registry, leader)
        for metric in (*_leader_metrics(leader), *_result_metrics(leader)):
            yield restrict_to_leader(metric, is_leading=leader is not None)

    def _link_metrics(self) -> Iterator[Metric]:
        links = GaugeMetricFamily(
            "trimast_raft_link_up", "1 while the other master is connected.", labels=["peer"]
        )
        contacts = GaugeMetricFamily(
            "trimast_raft_link_last_contact_seconds",
            "Age of the latest message from this leader that the peer has acknowledged.",
            labels=["peer"],
        )
        lags = GaugeMetricFamily(
            "trimast_log_peer_lag_entries",
            "Entries of this leader's log that the other master has not acknowledged.",
            labels=["peer"],
        )
        trips = GaugeMetricFamily(
            "trimast_raft_link_round_trip_seconds",
            "Smoothed round-trip time from this leader to the peer. With new entries, it "
            "includes their sync to disk.",
            labels=["peer"],
        )
        for peer in self._peers():
            links.add_metric([peer.replica_id], float(peer.connected))
            if peer.contact_ago_ms is not None:
                contacts.add_metric([peer.replica_id], peer.contact_ago_ms / 1000)
            if peer.lag_entries is not None:
                lags.add_metric([peer.replica_id], _export_lag(peer.lag_entries))
            if peer.round_trip_ms is not None:
                trips.add_metric([peer.replica_id], peer.round_trip_ms / 1000)
        yield from (links, contacts, lags, trips)

    def _resources(self, leader: LeaderState | None) -> Iterator[Metric]:
        sums = {
            "total": total_resources(self._registry),
            "used": used_resources(self._registry),
        }
        if leader is not None:
            sums["offered"] = offered_resources(leader)
        for resource, name, description, unit in _RESOURCES:
            description += (
                " of reachable agents: total, used by tasks, and (on the leader) offered."
            )
            family = GaugeMetricFamily(name, description, labels=["of"])
            for of, tally in sums.items():
                family.add_metric([of], tally.get(resource, 0) * unit / 1000)
            yield family

    def _registry_metrics(self) -> Iterator[Metric]:
        registry = self._registry
        yield make_gauge(
            "trimast_master_jobs_with_lost_results",
            "Finished jobs with results of which every copy is damaged or missing.",
            len(registry.jobs.list_lost()),
        )
        yield make_gauge(
            "trimast_master_job_manifests_pending",
            "Jobs whose manifest is not in their store yet. It stays above 0 if no agent can write "
            "there.",
            len(registry.jobs.manifests.pending),
        )
        yield make_gauge(
            "trimast_master_agents_distrusted",
            "Agents that claim more resources or other attributes than they are trusted with: see "
            "trimast agents.",
            sum(bool(agent.distrusted) for agent in registry.agents.values()),
        )
        frameworks: Tally[FrameworkState] = Tally(f.state for f in registry.frameworks.values())
        frameworks[FrameworkState.REMOVED] = len(registry.completed_frameworks)
        yield _by_state(
            "trimast_master_frameworks", "Frameworks in the registry.", FrameworkState, frameworks
        )
        yield _by_state(
            "trimast_master_tasks",
            "Tasks that are running, or whose terminal status is not acknowledged.",
            TaskState,
            registry.tasks_by_state(),
        )
        yield make_gauge(
            "trimast_master_tasks_completed",
            "Finished tasks in the registry's history.",
            len(registry.completed_tasks),
        )


def _result_metrics(leader: LeaderState | None) -> Iterator[Metric]:
    scarce = GaugeMetricFamily(
        "trimast_master_jobs_with_scarce_results",
        "Jobs whose unfetched results are on fewer than two agents, by cause. With unreachable, "
        "some cannot be read.",
        labels=["cause"],
    )
    filled = GaugeMetricFamily(
        "trimast_master_disks_filled_by_results",
        "Agents that refuse work for lack of space, by the user who has the most unfetched results "
        "there.",
        labels=["user"],
    )
    if leader is not None:
        for cause in Cause:
            scarce.add_metric([cause], len(leader.transfers.scarce.get(cause, ())))
        for user, count in count_filled_disks(leader).items():
            filled.add_metric([user], count)
    yield from (scarce, filled)
    yield make_gauge(
        "trimast_master_jobs_with_scarce_checkpoints",
        "Jobs with a checkpoint that needs a second holder, for which no agent is eligible.",
        0 if leader is None else len(leader.transfers.without_target),
    )


def _leader_metrics(leader: LeaderState | None) -> Iterator[Metric]:
    """Yield the gauges of the leader's memory. A follower exports only their descriptions."""
    outstanding = len(leader.ledger.open_offers) if leader else 0
    yield make_gauge(
        "trimast_master_offers_outstanding",
        "Offers that are neither accepted nor declined.",
        outstanding,
    )
    runs = leader.allocator.runs if leader else 0
    yield make_gauge("trimast_master_allocation_runs", "Allocation runs of this leader.", runs)
    yield make_gauge(
        "trimast_master_agents_foreign",
        "Agents of another cluster that try to register. The masters may have lost their data.",
        len(list_foreign(leader, monotonic_ms())),
    )
    unresponsive = leader.brake.unresponsive_count if leader else 0
    yield make_gauge(
        "trimast_master_agents_unresponsive",
        "Agents that are stalled or not connected, and count for the brake.",
        unresponsive,
    )
    yield make_gauge(
        "trimast_master_brake_engaged",
        "1 while so many agents are unresponsive that this leader suspects a partition, "
        "and does not give up on their tasks.",
        leader is not None and leader.brake.is_reported,
    )
    streams = len(leader.frameworks.stream_of) if leader else 0
    yield make_gauge("trimast_master_frameworks_connected", "Subscribed frameworks.", streams)
    waiting = _count_waiting_frameworks(leader) if leader else 0
    yield make_gauge(
        "trimast_master_frameworks_waiting",
        "Frameworks that want offers, and hold neither offers nor tasks.",
        waiting,
    )
    yield make_gauge(
        "trimast_master_agents_stalled",
        "Connected agents that cannot start tasks: see trimast agents.",
        len(leader.agents.stalled) if leader else 0,
    )


def _export_lag(entries: int) -> float:
    """Return infinity for a lag across a restore: thresholds notice it, and charts leave it out."""
    if not is_countable_lag(entries):
        return math.inf
    return max(0, entries)


def _log_metrics(status: LogStatus) -> Iterator[Metric]:
    behind = _export_lag(status.leader_commit_index - status.applied_index)
    for name, description, value in (
        ("term", "Current Raft term.", status.term),
        ("has_leader", "1 while this master knows a leader.", status.leader_id is not None),
        ("commit_index", "Index of the last committed log entry.", status.commit_index),
        ("applied_index", "Index of the last applied log entry.", status.applied_index),
        ("last_index", "Index of the last log entry.", status.last_index),
        ("entries_behind", "Committed entries that this master has not applied yet.", behind),
        ("can_commit", "1 while a majority that can write follows a leader.", status.can_commit),
        ("sync_age_seconds", "Age of the oldest unfinished sync, or 0.", status.sync_age_s),
        (
            "cpu_wait_seconds",
            "Usual time for which this master waits for a CPU.",
            status.health.cpu_wait_s,
        ),
        (
            "election_timeout_seconds",
            "Current minimum election timeout, which grows with observed delays.",
            status.election_timeout_s,
        ),
    ):
        yield make_gauge(f"trimast_log_{name}", description, value)


def _job_metrics(registry: RegistryState, clock_ms: ClusterMs) -> Iterator[Metric]:
    """Yield the metrics of unfinished jobs and their instances."""
    jobs = registry.jobs
    summary = summarize_jobs(registry, clock_ms)
    yield make_gauge(
        "trimast_master_jobs_waiting", "Jobs without a running instance.", summary.waiting
    )
    yield make_gauge("trimast_master_jobs_running", "Jobs with running instances.", summary.running)
    yield make_gauge(
        "trimast_master_job_descriptions_bytes",
        "Memory used by job descriptions. At job_bytes_max, new jobs are refused.",
        sum(jobs.bytes_of.values()),
    )
    yield make_gauge(
        "trimast_master_client_jobs_most",
        "Unfinished jobs of the user who has the most. At user_jobs_max, that user's "
        "new jobs are refused.",
        max(jobs.open_of.values(), default=0),
    )
    yield make_gauge(
        "trimast_master_orphans",
        "Unfinished jobs and frameworks whose owners may no longer run them. Such cron jobs start "
        "no runs: see trimast status.",
        sum(count_orphans(registry).values()) + len(summary.forbidden),
    )
    longest_wait_s = 0.0
    if summary.longest_waiting is not None:
        longest_wait_s = summary.longest_waiting.waited_ms / 1000
    yield make_gauge(
        "trimast_master_job_wait_seconds",
        "Longest time that a job has been waiting for its first instance to start. Held "
        "jobs and jobs with dependencies are excluded.",
        longest_wait_s,
    )
    for state, number, description in (
        ("running", summary.instances_running, "Running instances of jobs."),
        ("unreachable", summary.instances_unreachable, "Instances of jobs on unreachable agents."),
        ("waiting", summary.instances_waiting, "Waiting instances of jobs."),
    ):
        yield make_gauge(f"trimast_master_job_instances_{state}", description, number)
    counts = GaugeMetricFamily(
        "trimast_master_jobs_failing",
        "Services in a crash loop, cron jobs whose runs fail or are skipped, and services whose "
        "last rolling update failed.",
        labels=["kind"],
    )
    for kind, number in summary.failing_counts.items():
        counts.add_metric([kind], number)
    named = GaugeMetricFamily(
        "trimast_master_job_failing",
        f"1 for each failing job. At most {FAILING_JOBS_MAX} of each kind are named.",
        labels=["name", "owner", "kind"],
    )
    # Two jobs of a team can have one name, and Prometheus refuses a repeated series.
    failing = {
        (name_of(job.name), job.owner, "cron_skipped" if job.skipped_runs else job.kind)
        for job in summary.failing
    }
    for key in summary.set_aside:
        failing.add((name_of(key), jobs.owner_of(JobName(key)), "set_aside"))
    for labels in sorted(failing):
        named.add_metric(labels, 1)
    yield from (counts, named)


def _cron_successes(registry: RegistryState) -> Metric:
    family = GaugeMetricFamily(
        "trimast_master_cron_job_last_success_timestamp_seconds",
        "When a run of each cron job last succeeded, or when the job was submitted if none has. "
        f"Alert if its age exceeds the job's period. The {CRON_JOBS_MAX} oldest jobs are named.",
        labels=["name", "owner"],
    )
    jobs = registry.jobs
    successes: dict[tuple[str, str], int] = {}
    for job in jobs.select(jobs.census.cron_jobs.keys() - jobs.finished.keys())[:CRON_JOBS_MAX]:
        assert job.schedule is not None
        at_ms = find_last_success(jobs, job.schedule) or job.submitted_at_ms
        labels = (name_of(job.info.name), job.owner)
        successes[labels] = min(at_ms, successes.get(labels, at_ms))
    for labels, at_ms in successes.items():
        family.add_metric(labels, at_ms / 1000)
    return family


def _role_metrics(registry: RegistryState, leader: LeaderState | None) -> Iterator[Metric]:
    """Yield the metrics of the roles that are configured or in use."""
    rows = role_rows(registry, leader)
    if not rows:
        return
    others = [row for row in rows if row.settings.name not in registry.roles]
    others.sort(key=lambda row: row.settings.name.count("/"))  # Parents include their children.
    rows = [row for row in rows if row.settings.name in registry.roles] + others[:OTHER_ROLES_MAX]
    weights = GaugeMetricFamily(
        "trimast_master_role_weight",
        "Weight of each role. A weight of 2 doubles the role's share.",
        labels=["name"],
    )
    for row in rows:
        weights.add_metric([row.settings.name], row.settings.weight_milli / 1000)
    yield weights
    for resource, name, description, unit in _RESOURCES:
        family = GaugeMetricFamily(
            name.replace("master", "master_role"),
            f"{description} of each role: quota limit, quota "
            "guarantee, and amount used or reserved. At the limit, the role's work waits.",
            labels=["name", "of"],
        )
        for row in rows:
            # Only the leader knows which unreachable tasks no longer count.
            used_milli = row.consumed.scalar_milli(resource) if leader else None
            for of, milli in (
                ("limit", row.settings.limit.milli(resource)),
                ("guarantee", row.settings.guarantee.milli(resource)),
                ("used", used_milli),
            ):
                if milli is not None:
                    family.add_metric([row.settings.name, of], milli * unit / 1000)
        yield family


def _count_waiting_frameworks(leader: LeaderState) -> int:
    held_by = leader.ledger.held_by_framework
    wanting = {candidate.framework_id for candidate in leader.allocator.order.wanting}
    return sum(1 for framework_id in wanting - {JOBS} if held_by(framework_id) == NOTHING)


def make_gauge(name: str, description: str, value: float) -> Metric:
    return GaugeMetricFamily(name, description, value=float(value))


def _agent_metrics(registry: RegistryState, leader: LeaderState | None) -> Iterator[Metric]:
    states = dict.fromkeys(METRIC_STATES, 0)
    reasons = dict.fromkeys(UNAVAILABILITY_NAMES, 0)
    connected = 0
    for agent in registry.agents.values():
        unavailability = None
        if leader is not None:
            status = leader.agents.status(agent.agent_id)
            connected += status.is_registered
            unavailability = find_unavailability(agent, status)
        states[metric_state(agent, unavailability)] += 1
        if unavailability is not None:
            reasons[unavailability.name] += 1
    if leader is None:
        del states[REJECTED.name]
    yield _by_label(
        "trimast_master_agents",
        "Agents in the registry. Drained ones that are not connected are retired, not unreachable. "
        "Those that have announced a shutdown are stopping, and then stopped. Only the leader "
        "knows which are rejected. Lost ones with a successor are replaced, or stranded while "
        "their data is missed.",
        "state",
        states,
    )
    unavailable = _by_label(
        "trimast_master_agents_unavailable",
        "Agents to which this leader gives no new tasks, by their main reason: see trimast status.",
        "reason",
        reasons,
    )
    connections = make_gauge("trimast_master_agents_connected", "Connected agents.", connected)
    for metric in (unavailable, connections):
        yield restrict_to_leader(metric, is_leading=leader is not None)


def _by_label(name: str, description: str, label: str, counts: Mapping[str, int]) -> Metric:
    family = GaugeMetricFamily(name, description, labels=[label])
    for value, count in counts.items():
        family.add_metric([str(value)], count)
    return family


def _by_state[StateT: StrEnum](
    name: str, description: str, states: Iterable[StateT], tally: Mapping[StateT, int]
) -> Metric:
    counts = {state.value: tally.get(state, 0) for state in states}
    return _by_label(name, description, "state", counts)


def _pool_metrics(registry: RegistryState, leader: LeaderState | None) -> Iterator[Metric]:
    machines = GaugeMetricFamily(
        "trimast_master_pool_machines", "Machines of each pool, by stage.", labels=["pool", "stage"]
    )
    paused = GaugeMetricFamily(
        "trimast_master_pool_paused",
        "1 while a pool is paused because its hook or its machines fail: see trimast pool list.",
        labels=["pool"],
    )
    kept = GaugeMetricFamily(
        "trimast_master_pool_machines_kept",
        "Idle machines that this leader keeps because they have the only copy of results.",
        labels=["pool"],
    )
    records = registry.pool_machines.values()
    stages = Tally((machine.pool, machine.stage) for machine in records)
    keeping = Tally(
        machine.pool for machine in records if leader and find_kept_results(leader, machine)
    )
    for name, pool in registry.pools.items():
        for stage in Stage:
            if stage is not Stage.FORGOTTEN:
                machines.add_metric([name, stage.value], stages[name, stage])
        paused.add_metric([name], pool.is_paused)
        kept.add_metric([name], keeping[name])
    yield from (machines, paused)
    yield restrict_to_leader(kept, is_leading=leader is not None)
