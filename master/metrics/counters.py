"""The Prometheus counters and histograms of a master, updated from events and effects."""

from collections.abc import Iterable
from typing import Final

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

from trimast.master.leader import effects as fx
from trimast.master.metrics.frameworks import FrameworkCounts
from trimast.master.metrics.latencies import FailoverMetrics, TaskStartMetrics
from trimast.master.registry.command import Command
from trimast.master.registry.frameworks.tasks import MarkTaskGone, UpdateTaskStatus
from trimast.master.registry.job_commands.reports import UpdateInstanceStatuses
from trimast.master.registry.outcome import Applied, Outcome
from trimast.master.registry.state import RegistryState
from trimast.model.agent_link import ExecutorMessage, RunTask, Welcome
from trimast.model.ids import AgentId
from trimast.model.refusal import Refused
from trimast.model.status_update import StatusReason, StatusUpdate
from trimast.model.task_lifecycle import TERMINAL_STATES, TaskState
from trimast.replication.observer import REJECTIONS
from trimast.replication.replicated_log import (
    OutcomeUnknown,
    ProposalOutcome,
    ProposalRefused,
    RefusalCause,
)

_LATENCY_BUCKETS_S: Final = (
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
)  # fmt: skip
_ALLOCATION_BUCKETS_S: Final = (0.0001, 0.0005, 0.001, 0.005, 0.02, 0.1, 0.5)
_SNAPSHOT_BUCKETS_S: Final = (0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0, 300.0)
_RETURNED: Final = "returned"
_UNKNOWN: Final = "unknown"


class MasterMetrics:
    """The metrics of the leader and, as a `LogObserver`, of the log.

    Known label values are created at the start, so that their series exist with the value 0.
    """

    def __init__(self, registry: CollectorRegistry, state: RegistryState) -> None:
        self._failover = FailoverMetrics(registry)
        self.frameworks = FrameworkCounts()
        self._task_starts = TaskStartMetrics(registry, state)
        self._add_log_metrics(registry)
        self._add_snapshot_metrics(registry)
        self._add_replica_metrics(registry)
        self._add_leader_metrics(registry)
        self._add_proposal_metrics(registry)
        self._add_workload_metrics(registry)

    def _add_log_metrics(self, registry: CollectorRegistry) -> None:
        self.entries = Counter(
            "trimast_log_entries_committed",
            "Log entries applied by this master.",
            registry=registry,
        )
        self.commands = Counter(
            "trimast_log_commands_committed", "Commands in these log entries.", registry=registry
        )
        self.commit_latency = Histogram(
            "trimast_log_commit_latency_seconds",
            "Time from proposing a command to applying it.",
            buckets=_LATENCY_BUCKETS_S,
            registry=registry,
        )
        self.sync_duration = Histogram(
            "trimast_log_sync_duration_seconds",
            "Duration of a log write, including fsync.",
            buckets=_LATENCY_BUCKETS_S,
            registry=registry,
        )
        self.synced_bytes = Counter(
            "trimast_log_synced_bytes", "Bytes written to the log.", registry=registry
        )

    def _add_snapshot_metrics(self, registry: CollectorRegistry) -> None:
        self.snapshot_duration = Histogram(
            "trimast_log_snapshot_duration_seconds",
            "Time to write a snapshot, including fsync.",
            buckets=_SNAPSHOT_BUCKETS_S,
            registry=registry,
        )
        self.snapshot_index = Gauge(
            "trimast_log_snapshot_index",
            "Index of the last log entry in the newest snapshot.",
            registry=registry,
        )
        self.snapshot_bytes = Gauge(
            "trimast_log_snapshot_bytes", "Size of the newest snapshot.", registry=registry
        )
        self.snapshots_failed = Counter(
            "trimast_log_snapshots_failed",
            "Snapshots that could not be written or installed.",
            registry=registry,
        )
        self.snapshots_installed = Counter(
            "trimast_log_snapshots_installed",
            "Snapshots received from a leader.",
            registry=registry,
        )

    def _add_replica_metrics(self, registry: CollectorRegistry) -> None:
        self.digests_compared = Counter(
            "trimast_log_state_digests_compared",
            "State hashes compared with another master's.",
            registry=registry,
        )
        self.digests_mismatched = Counter(
            "trimast_log_state_digests_mismatched",
            "State hashes that differ. Above 0, the registry of this or another master is corrupt.",
            registry=registry,
        )
        self.state_is_wrong = Gauge(
            "trimast_log_state_is_wrong",
            "1 if this master sees that the registry of `master` differs from that of a majority.",
            ["master"],
            registry=registry,
        )
        self.leader_changes = Counter(
            "trimast_log_leader_changes",
            "Leader changes seen by this master.",
            registry=registry,
        )
        self.disk_free = Gauge(
            "trimast_log_disk_free_bytes",
            "Free disk space for the log. Below disk_reserve_bytes, new entries are refused.",
            registry=registry,
        )
        self.disk_free_inodes = Gauge(
            "trimast_log_disk_free_inodes",
            "Free inodes for the log, or +Inf without a limit. Below 100, new entries are refused.",
            registry=registry,
        )
        self.configuration = Gauge(
            "trimast_log_configuration",
            "Number of the current cluster configuration; 0 before the first.",
            registry=registry,
        )
        self.members = Gauge(
            "trimast_log_members", "Masters in the current configuration.", registry=registry
        )
        self.frames_rejected = Counter(
            "trimast_raft_link_frames_rejected",
            "Invalid frames and handshakes on the Raft link.",
            ["cause"],
            registry=registry,
        )
        for rejection in REJECTIONS:
            self.frames_rejected.labels(rejection)

    def _add_leader_metrics(self, registry: CollectorRegistry) -> None:
        self.commands_decided = Counter(
            "trimast_master_commands_decided",
            "Commands proposed by this master as leader, by outcome.",
            ["command", "outcome"],
            registry=registry,
        )
        self._decided: dict[tuple[type[Command], str], Counter] = {}
        self.allocation = Histogram(
            "trimast_master_allocation_seconds",
            "Duration of each allocation of free resources. Above 0.1 s, heartbeats may be late.",
            buckets=_ALLOCATION_BUCKETS_S,
            registry=registry,
        )
        self.offers = Counter(
            "trimast_master_offers",
            "Offers by outcome; `sent` counts all.",
            ["fate"],
            registry=registry,
        )
        self._offers_by_fate = {
            fate: self.offers.labels(fate) for fate in ("sent", "accepted", "declined", "rescinded")
        }
        self.tasks_ordered = Counter(
            "trimast_master_run_orders",
            "Orders to run a task, including repeated ones.",
            registry=registry,
        )
        self.updates = Counter(
            "trimast_master_status_updates",
            "Status updates sent to frameworks.",
            ["kind"],
            registry=registry,
        )
        self._updates = (self.updates.labels("first"), self.updates.labels("repeat"))
        self.lost_updates = Counter(
            "trimast_master_lost_updates",
            "Status updates with state LOST sent to frameworks, by reason.",
            ["reason"],
            registry=registry,
        )
        self.messages = Counter(
            "trimast_master_messages",
            "Agents welcomed, and messages of and about executors forwarded, by kind.",
            ["kind"],
            registry=registry,
        )
        self.operation_updates = Counter(
            "trimast_master_operation_updates",
            "Operation status updates sent to frameworks.",
            ["kind"],
            registry=registry,
        )
        for kind in ("first", "repeat"):
            self.operation_updates.labels(kind)
        self.internal_errors = Counter(
            "trimast_master_internal_errors",
            "Internal errors that this master has survived, by component. Its log has "
            "the tracebacks.",
            ["where"],
            registry=registry,
        )
        for where in ("leading", "applying", "announcing"):
            self.internal_errors.labels(where)
        self.takeovers = Counter(
            "trimast_master_takeovers",
            "Number of times this master became leader.",
            registry=registry,
        )

    def _add_proposal_metrics(self, registry: CollectorRegistry) -> None:
        self.proposals_pending = Gauge(
            "trimast_log_proposals_pending",
            "Commands proposed by this master that are neither committed nor refused yet.",
            registry=registry,
        )
        self.proposals_failed = Counter(
            "trimast_log_proposals_failed",
            "Commands that the log has refused, or whose outcome is unknown, by cause.",
            ["cause"],
            registry=registry,
        )
        for cause in (*RefusalCause, _UNKNOWN):
            self.proposals_failed.labels(cause)

    def _add_workload_metrics(self, registry: CollectorRegistry) -> None:
        self.tasks_ended = Counter(
            "trimast_master_tasks_ended",
            "Tasks that finished while this master was leader, by state. returned: "
            "instances that an agent has given back unstarted, and that start elsewhere.",
            ["state"],
            registry=registry,
        )
        for end in (*sorted(TERMINAL_STATES), _RETURNED):
            self.tasks_ended.labels(str(end))
        self.calls = Counter(
            "trimast_master_calls",
            "Valid calls of frameworks, and of operators through the Mesos API.",
            ["api", "call"],
            registry=registry,
        )
        # The counters are cached, because a lookup by labels is slower than an increment.
        self._calls: dict[tuple[str, str], Counter] = {}
        self.calls.labels("scheduler", "SUBSCRIBE")  # The metric must exist before the first call.

    # Leader

    def leadership_began(
        self, *, leaderless_since_ms: int | None, elected_ms: int, agents: set[AgentId]
    ) -> None:
        """Count a takeover, and start measuring the failover. See `FailoverMetrics`."""
        self.takeovers.inc()
        self._failover.leadership_began(
            leaderless_since_ms=leaderless_since_ms, elected_ms=elected_ms, agents=agents
        )

    def leadership_ended(self) -> None:
        self._failover.leadership_ended()

    def proposed(self) -> None:
        self.proposals_pending.inc()

    def answered(self, outcome: ProposalOutcome) -> None:
        self.proposals_pending.dec()
        if isinstance(outcome, ProposalRefused):
            self.proposals_failed.labels(outcome.cause).inc()
        elif isinstance(outcome, OutcomeUnknown):
            self.proposals_failed.labels(_UNKNOWN).inc()

    def performed(self, effect: fx.LeaderEffect) -> None:
        self._failover.performed(effect)
        self.frameworks.performed(effect)
        match effect:
            case fx.SendOrder(order=RunTask()):
                self.tasks_ordered.inc()
            case fx.SendUpdate():
                self._updates[effect.is_repeat].inc()
                if effect.update.state is TaskState.LOST and not effect.is_repeat:
                    reason = effect.update.reason
                    label = reason.name.lower() if reason else ""
                    self.lost_updates.labels(label).inc()
            case fx.SendOperationUpdate():
                kind = "repeat" if effect.is_repeat else "first"
                self.operation_updates.labels(kind).inc()
            case fx.SendOffers():
                self._offers_by_fate["sent"].inc(len(effect.offers))
            case fx.CountOffers():
                self._offers_by_fate[effect.fate].inc(effect.offers)
            case fx.SendOrder(order=Welcome()):
                self.messages.labels("welcome_agent").inc()
            case fx.SendOrder(order=ExecutorMessage()):
                self.messages.labels("to_executor").inc()
            case fx.SendExecutorMessage():
                self.messages.labels("from_executor").inc()
            case fx.AnnounceExecutorExit():
                self.messages.labels("executor_ended").inc()
            case _:
                pass

    def command_decided(self, command: Command, outcome: Outcome) -> None:
        verdict = outcome.reason.value if isinstance(outcome, Refused) else "applied"
        kind = type(command)
        counter = self._decided.get((kind, verdict))
        if counter is None:
            counter = self.commands_decided.labels(kind.__name__, verdict)
            self._decided[kind, verdict] = counter
        counter.inc()
        if isinstance(outcome, Applied):
            self._task_starts.decided(command, outcome)
            if isinstance(command, UpdateTaskStatus | UpdateInstanceStatuses | MarkTaskGone):
                self._count_terminal(outcome.reports)
            for _task, result in outcome.ranges:
                successes = sum(run.has_succeeded for run in result.runs[1:])
                self.tasks_ended.labels(TaskState.FINISHED.value).inc(successes)

    def _count_terminal(self, reports: Iterable[StatusUpdate]) -> None:
        for report in reports:
            if report.state.is_terminal:
                self.tasks_ended.labels(_terminal_label(report)).inc()
                self.frameworks.ended(report)

    def called(self, api: str, call: str) -> None:
        counter = self._calls.get((api, call))
        if counter is None:
            counter = self._calls[api, call] = self.calls.labels(api, call)
        counter.inc()

    # Log

    def commands_committed(self, count: int) -> None:
        self.entries.inc()
        self.commands.inc(count)

    def proposal_committed(self, latency_s: float) -> None:
        self.commit_latency.observe(latency_s)

    def log_synced(self, duration_s: float, size_bytes: int) -> None:
        self.sync_duration.observe(duration_s)
        self.synced_bytes.inc(size_bytes)

    def leader_changed(self, leader_id: str | None) -> None:
        if leader_id is not None:
            self.leader_changes.inc()

    def frame_rejected(self, cause: str) -> None:
        self.frames_rejected.labels(cause).inc()

    def snapshot_written(self, index: int, size_bytes: int, duration_s: float) -> None:
        self.snapshot_duration.observe(duration_s)
        self.snapshot_index.set(index)
        self.snapshot_bytes.set(size_bytes)

    def disk_space_seen(self, free_bytes: int, free_inodes: float) -> None:
        self.disk_free.set(free_bytes)
        self.disk_free_inodes.set(free_inodes)

    def configuration_started(self, number: int, members: int) -> None:
        self.configuration.set(number)
        self.members.set(members)

    def snapshot_failed(self) -> None:
        self.snapshots_failed.inc()

    def snapshot_installed(self, index: int, size_bytes: int) -> None:
        self.snapshots_installed.inc()
        self.snapshot_index.set(index)
        self.snapshot_bytes.set(size_bytes)

    def digests_reset(self) -> None:
        self.state_is_wrong.clear()

    def digest_compared(self) -> None:
        self.digests_compared.inc()

    def digest_mismatched(self) -> None:
        self.digests_mismatched.inc()

    def digest_judged(self, replica_id: str, is_wrong: bool) -> None:
        self.state_is_wrong.labels(replica_id).set(is_wrong)


def _terminal_label(report: StatusUpdate) -> str:
    """Return the `state` label of a terminal task.

    Agents use TASK_KILLED_DURING_LAUNCH with DROPPED only for revoked instances.
    """
    is_dropped = report.state is TaskState.DROPPED
    if is_dropped and report.reason is StatusReason.TASK_KILLED_DURING_LAUNCH:
        return _RETURNED
    return report.state.value
