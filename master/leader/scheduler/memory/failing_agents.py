"""Backs off from agents on which every instance of a job fails."""

from collections.abc import Container, Iterator, Mapping
from typing import Final, NamedTuple

from msgspec import Struct, field

from trimast.model.ids import AgentId, JobName

FAILURES_MAX: Final = 5
"""The number of consecutive failures after which an agent counts as failing."""
BACKOFF_INITIAL_MS: Final = 1_000
BACKOFF_MAX_MS: Final = 60_000


class Streak(Struct):
    """The consecutive failures of one job on one agent.

    Attributes:
        next_try_ms: The time at which the agent may run another instance.
        limit: The number of failures that make the streak long.
        probes: The instances that the agent has been given since then.
        quick_probes: How many failures were not followed by a backoff.
        has_failed_start: Whether the agent has lacked something, and has started nothing since.
    """

    failures: int = 0
    next_try_ms: int = 0
    limit: int = FAILURES_MAX
    probes: set[int] = field(default_factory=set)
    quick_probes: int = 0
    has_failed_start: bool = False

    @property
    def is_long(self) -> bool:
        return self.failures >= self.limit

    def back_off(self, now_ms: int) -> None:
        doublings = min(max(self.failures - self.limit - self.quick_probes, 0), 16)
        self.next_try_ms = now_ms + min(BACKOFF_MAX_MS, BACKOFF_INITIAL_MS << doublings)

    def skip_backoff(self, now_ms: int) -> None:
        self.quick_probes += 1
        self.next_try_ms = now_ms


class FailedStart(NamedTuple):
    """A start for which an agent has lacked something, such as the `cwd` or the owner's account."""

    job: JobName
    owner: str
    cwd: str
    message: str
    at_ms: int


class FailingAgents(Struct):
    """The failure streaks of all jobs, used to back off from agents that fail every instance.

    An agent with a full disk or a missing library may fail instances within milliseconds. It then
    always has room, and would consume the whole job while healthy agents are busy. After several
    consecutive failures it gets only single instances, with exponential backoff, until one
    succeeds. `probes.py` chooses these instances, and decides when the job is to blame instead.

    Attributes:
        streaks: The failures since the last success, by job and agent.
        long_streaks: The streaks that are long. A job may have a short streak on every agent.
        faulty_jobs: The jobs that are to blame for their failures.
        proven: The agents on which each job has succeeded, the latest last, each with the limit of
            its next streak.
        failed_starts: The agents that could not start each waiting instance, by job and number.
        blamed: For each agent, its latest failed start that has then succeeded on another agent.
    """

    streaks: dict[JobName, dict[AgentId, Streak]] = field(default_factory=dict)
    long_streaks: dict[JobName, dict[AgentId, Streak]] = field(default_factory=dict)
    faulty_jobs: set[JobName] = field(default_factory=set)
    proven: dict[JobName, dict[AgentId, int]] = field(default_factory=dict)
    failed_starts: dict[JobName, dict[int, dict[AgentId, FailedStart]]] = field(
        default_factory=dict
    )
    blamed: dict[AgentId, FailedStart] = field(default_factory=dict)

    def record_success(self, job: JobName, agent_id: AgentId, number: int) -> None:
        proven = self.proven.setdefault(job, {})
        limit = proven.pop(agent_id, FAILURES_MAX)
        streak = self.end_streak(job, agent_id)
        if streak is not None and number in streak.probes:
            # The suspicion was wrong. With doubling, N bad instances cause only log N such delays.
            limit *= 2
        proven[agent_id] = limit
        self.faulty_jobs.discard(job)

    def record_failure(self, job: JobName, agent_id: AgentId, now_ms: int) -> bool:
        """Record a failure, and return True if it makes the agent count as failing."""
        limit = self.proven.get(job, {}).get(agent_id, FAILURES_MAX)
        streak = self.streaks.setdefault(job, {}).setdefault(agent_id, Streak(limit=limit))
        streak.failures += 1
        if streak.is_long:
            self.long_streaks.setdefault(job, {})[agent_id] = streak
        streak.back_off(now_ms)
        return streak.failures == streak.limit

    def end_streak(self, job: JobName, agent_id: AgentId) -> Streak | None:
        self.long_streaks.get(job, {}).pop(agent_id, None)
        return self.streaks.get(job, {}).pop(agent_id, None)

    def of(self, job: JobName) -> Mapping[AgentId, Streak]:
        """Return the agents that fail the job, or {} if the job itself is broken."""
        if job in self.faulty_jobs or job not in self.long_streaks:
            return {}
        return dict(self.long_streaks[job])

    def is_start_deferred(self, job: JobName, agent_id: AgentId, now_ms: int) -> bool:
        """Return whether the agent could not start the job, and its backoff has not elapsed."""
        streak = self.streaks.get(job, {}).get(agent_id)
        return streak is not None and streak.has_failed_start and now_ms < streak.next_try_ms

    def forget(self, job: JobName) -> None:
        self.failed_starts.pop(job, None)
        self.proven.pop(job, None)
        self.streaks.pop(job, None)
        self.long_streaks.pop(job, None)
        self.faulty_jobs.discard(job)

    def prune(self, agents: Container[AgentId]) -> Iterator[None]:
        """Forget all other agents, which a service outlives. Yield after each step."""
        for agent_id in list(self.blamed):
            if agent_id not in agents:
                self.blamed.pop(agent_id, None)
            yield
        for by_job in (self.streaks, self.proven):
            for job in list(by_job):
                yield
                for agent_id in list(by_job.get(job, ())):
                    if agent_id not in agents:
                        self.end_streak(job, agent_id)
                        self.proven.get(job, {}).pop(agent_id, None)
                    yield
