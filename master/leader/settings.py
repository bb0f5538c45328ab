"""Timeouts and intervals of a leader, in milliseconds of a monotonic clock."""

from dataclasses import dataclass

from master.jobs.queue import QueuePolicy


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderSettings:
    """
    Attributes:
        offer_interval_ms: between two rounds of offers.
        offer_timeout_ms: how long a framework may hold an offer without an answer.
        agent_ping_ms: interval between pings to an agent.
        agent_silence_max_ms: silence after which an agent becomes unreachable.
        agent_return_ms: how long a new leader waits for agents to reconnect.
        framework_return_ms: how long a new leader waits for frameworks with a shorter failover
            timeout: they are not to blame for the failover.
        heartbeat_ms: interval between heartbeats to a framework.
        job_order: next job among those of the same priority.
        place_jobs: whether instances of jobs are started.
        jobs_max, job_bytes_max: limits for the open jobs of all clients, and for their memory.
        client_jobs_max, client_job_bytes_max: the same for one client that is no operator.
        client_frameworks_max: limit for the frameworks of one client that is no operator.
        client_task_bytes_max: limit for the memory that their tasks take on each master.
        client_reserved_percent_max: limit for what they reserve, of each resource of all agents.
        preempt: whether instances are stopped for others of their role with a higher priority, and
            for roles that use less than they are guaranteed.
        share_half_life_ms: after this time, past use counts half as much for shares; 0: not at all.
        report_retry_first_ms, report_retry_max_ms: first and longest interval before an
            unacknowledged report is repeated.
    """

    offer_interval_ms: int = 20
    offer_timeout_ms: int = 30_000
    agent_ping_ms: int = 2_000
    agent_silence_max_ms: int = 30_000
    agent_return_ms: int = 60_000
    framework_return_ms: int = 60_000
    heartbeat_ms: int = 2_000
    job_order: QueuePolicy = QueuePolicy.SHARE
    place_jobs: bool = True
    preempt: bool = False
    share_half_life_ms: int = 0
    jobs_max: int = 100_000
    job_bytes_max: int = 1024 * 1024 * 1024
    client_jobs_max: int = 10_000
    client_job_bytes_max: int = 256 * 1024 * 1024
    client_frameworks_max: int = 100
    client_task_bytes_max: int = 1024 * 1024 * 1024
    client_reserved_percent_max: int = 50
    report_retry_first_ms: int = 10_000
    report_retry_max_ms: int = 600_000

    def ping_interval_ms(self, agents: int) -> int:
        """At most 500 pings a second, but at least three within `agent_silence_max_ms`."""
        spread_ms = min(agents * 2, self.agent_silence_max_ms // 3)
        return max(self.agent_ping_ms, spread_ms)

    @property
    def tick_ms(self) -> int:
        """Interval of the periodic checks, and so the precision of these timeouts."""
        return max(20, min(1_000, self.agent_silence_max_ms // 4, self.agent_ping_ms // 2))
