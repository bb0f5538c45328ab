"""The settings of a leader. Timeouts and intervals are milliseconds of a monotonic clock."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from trimast.master.leader.scheduler.memory.queue import QueuePolicy
from trimast.model.backoff import exponential_delay_ms
from trimast.model.policy import ClusterPolicy

PONG_TIMEOUT_MS: Final = 4_000
_DEFAULTS: Final = ClusterPolicy()

FIXED_PER_EPOCH: Final = (
    *("job_order", "place_jobs", "share_half_life_ms"),
    *("agent_ping_ms", "agent_timeout_ms", "heartbeat_ms"),
)
"""The settings from which a leader builds its queues and deadlines, or which it has told its
clients. A change of them begins a new epoch. All others are read at each use, and may be replaced.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderSettings:
    """The configuration of a leader, filled from the same names in `ClusterPolicy`.

    Attributes:
        offer_interval_ms: The interval between two rounds of offers.
        offer_timeout_ms: How long a framework may hold an offer without responding.
        agent_ping_ms: The interval between pings to an agent, in a small cluster.
        agent_timeout_ms: The time without messages after which an agent is unreachable.
        agent_reregister_timeout_ms: How long a new leader waits for agents to reconnect.
        agent_retention_ms: How long an unreachable or stopped agent is remembered.
        history_retention_ms: How long finished jobs, tasks and frameworks are remembered at most.
        framework_reregister_timeout_ms: The minimum time that a new leader waits for frameworks,
            even if their failover timeout is shorter.
        heartbeat_ms: The interval between heartbeats to a framework.
        job_order: The order of jobs with the same priority.
        place_jobs: Whether instances of jobs are started.
        jobs_max, job_bytes_max: The limits on the number and memory of all open jobs.
        user_jobs_max, user_job_bytes_max: The same limits per user, except operators.
        user_frameworks_max: The limit on frameworks per user, except operators.
        user_task_bytes_max: The limit on the master memory that their tasks occupy.
        user_reserved_percent_max: The percentage of each resource that they may reserve.
        preempt: Whether instances are preempted for higher-priority jobs of their role, and for
            roles that are below their guarantee.
        share_half_life_ms: The half-life of past usage in shares, or 0 to ignore past usage.
        report_retry_first_ms, report_retry_max_ms: The initial and maximum delay before an
            unacknowledged status update is resent.
        token_key: Returns the key from which the join tokens of pools are derived, or b"" for no
            tokens. The result changes only with the registry.
    """

    offer_interval_ms: int = 20
    offer_timeout_ms: int = _DEFAULTS.offer_timeout_ms
    agent_ping_ms: int = _DEFAULTS.agent_ping_ms
    agent_timeout_ms: int = _DEFAULTS.agent_timeout_ms
    agent_reregister_timeout_ms: int = _DEFAULTS.agent_reregister_timeout_ms
    agent_retention_ms: int = _DEFAULTS.agent_retention_ms
    history_retention_ms: int = _DEFAULTS.history_retention_ms
    framework_reregister_timeout_ms: int = _DEFAULTS.framework_reregister_timeout_ms
    heartbeat_ms: int = _DEFAULTS.heartbeat_ms
    job_order: QueuePolicy = QueuePolicy.SHARE
    place_jobs: bool = _DEFAULTS.place_jobs
    preempt: bool = _DEFAULTS.preempt
    share_half_life_ms: int = 0
    jobs_max: int = _DEFAULTS.jobs_max
    job_bytes_max: int = _DEFAULTS.job_bytes_max
    user_jobs_max: int = _DEFAULTS.user_jobs_max
    user_job_bytes_max: int = _DEFAULTS.user_job_bytes_max
    user_frameworks_max: int = _DEFAULTS.user_frameworks_max
    user_task_bytes_max: int = _DEFAULTS.user_task_bytes_max
    user_reserved_percent_max: int = _DEFAULTS.user_reserved_percent_max
    report_retry_first_ms: int = 10_000
    report_retry_max_ms: int = 600_000
    token_key: Callable[[], bytes] = field(default=bytes, repr=False)

    def pong_timeout_ms(self, agents: int) -> int:
        """Return how long a ping may stay unanswered before the leader closes the link."""
        return min(self.agent_timeout_ms, max(PONG_TIMEOUT_MS, self.agent_ping_ms) + 2 * agents)

    def report_retry_ms(self, attempt: int) -> int:
        """Return the delay before an unacknowledged update is resent. The first attempt is 0."""
        return exponential_delay_ms(
            attempt, first_ms=self.report_retry_first_ms, max_ms=self.report_retry_max_ms
        )

    @property
    def tick_ms(self) -> int:
        """The interval of the periodic checks, and thus the precision of these timeouts."""
        return max(20, min(1_000, self.agent_timeout_ms // 4, self.agent_ping_ms // 2))
