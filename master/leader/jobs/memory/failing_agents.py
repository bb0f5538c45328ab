"""Backs off from agents on which every instance of a job fails."""

from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from trimast.model.ids import AgentId, JobName

FAILURES_MAX: Final = 5
"""The number of consecutive failures after which an agent counts as failing."""
BACKOFF_INITIAL_MS: Final = 1_000
BACKOFF_MAX_MS: Final = 60_000


@dataclass(slots=True)
class Streak:
    """The consecutive failures of one job on one agent.

    Attributes:
        next_try_ms: The time at which the agent may run another instance.
    """

    failures: int = 0
    next_try_ms: int = 0

    @property
    def is_long(self) -> bool:
        return self.failures >= FAILURES_MAX


@dataclass(slots=True)
class FailingAgents:
    """The failure streaks of all jobs, used to back off from agents that fail every instance.

    An agent with a full disk or a missing library may fail instances within milliseconds. It then
    always has room, and would consume the whole job while healthy agents are busy. After several
    consecutive failures it gets only single instances, with exponential backoff, until one
    succeeds. If every eligible agent fails in this way, the job itself is broken and nothing is
    delayed.

    Attributes:
        streaks: The failures since the last success, by job and agent.
        long_streaks: The streaks that are long. A job may have a short streak on every agent.
        faulty_jobs: The jobs that fail on every agent.
    """

    streaks: dict[JobName, dict[AgentId, Streak]] = field(default_factory=dict)
    long_streaks: dict[JobName, dict[AgentId, Streak]] = field(default_factory=dict)
    faulty_jobs: set[JobName] = field(default_factory=set)

    def record_success(self, job: JobName, agent_id: AgentId) -> None:
        streaks = self.streaks.get(job)
        if streaks is not None:
            streaks.pop(agent_id, None)
            self.long_streaks.get(job, {}).pop(agent_id, None)
            self.faulty_jobs.discard(job)

    def record_failure(self, job: JobName, agent_id: AgentId, now_ms: int) -> bool:
        """Record a failure, and return True if it makes the agent count as failing."""
        streak = self.streaks.setdefault(job, {}).setdefault(agent_id, Streak())
        streak.failures += 1
        if streak.is_long:
            self.long_streaks.setdefault(job, {})[agent_id] = streak
        self.delay_next_try(streak, now_ms)
        return streak.failures == FAILURES_MAX

    def delay_next_try(self, streak: Streak, now_ms: int) -> None:
        doublings = min(max(streak.failures - FAILURES_MAX, 0), 16)
        streak.next_try_ms = now_ms + min(BACKOFF_MAX_MS, BACKOFF_INITIAL_MS << doublings)

    def of(self, job: JobName) -> Mapping[AgentId, Streak]:
        """Return the agents that fail the job, or {} if the job itself is broken."""
        if job in self.faulty_jobs or job not in self.long_streaks:
            return {}
        return dict(self.long_streaks[job])

    def forget(self, job: JobName) -> None:
        self.streaks.pop(job, None)
        self.long_streaks.pop(job, None)
        self.faulty_jobs.discard(job)

    def prune(self, agents: Container[AgentId]) -> Iterator[None]:
        """Drop the streaks on all other agents, which a service outlives. Yield after each step."""
        for job, streaks in list(self.streaks.items()):
            yield
            for agent_id in list(streaks):
                if agent_id not in agents:
                    streaks.pop(agent_id, None)
                    self.long_streaks.get(job, {}).pop(agent_id, None)
                yield
