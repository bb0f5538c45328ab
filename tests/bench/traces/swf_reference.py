"""Textbook schedulers as yardsticks. They choose agents by best fit, and take no time.

Source: Lifka, "The ANL/IBM SP Scheduling System", JSSPP 1995.
"""

from collections import deque
from collections.abc import Callable, Collection, Sequence
from heapq import heappop, heappush
from math import inf
from typing import Final, NamedTuple

from tests.bench.traces.swf_file import Job
from tests.bench.traces.swf_machine import Machine

OVERDUE_S: Final = 24 * 3600

Starts = dict[Job, float]
"""The time at which each job has started, in seconds."""
_Order = Callable[[Job, float], tuple[float, float]]


class Policy(NamedTuple):
    queue_order: _Order
    backfill_order: _Order


def _limit_s(job: Job) -> float:
    return job.limit_s or inf


def _by_age(job: Job, _now_s: float) -> tuple[float, float]:
    return job.submit_s, job.line


def _by_limit(job: Job, _now_s: float) -> tuple[float, float]:
    return _limit_s(job), job.line


def _by_area_until_overdue(job: Job, now_s: float) -> tuple[float, float]:
    if now_s - job.submit_s > OVERDUE_S:
        return 0, job.submit_s
    return 1, job.processors * _limit_s(job)


POLICIES: Final = {
    "EASY": Policy(_by_age, _by_age),
    "EASY, shortest backfilled first": Policy(_by_age, _by_limit),
    "EASY, smallest area first": Policy(_by_area_until_overdue, _by_limit),
}


class EasyScheduler:
    """EASY backfill: only the head of the queue has a reservation, which is for any agents."""

    def __init__(self, machine: Machine, policy: Policy) -> None:
        self._machine = machine
        self._policy = policy
        self._free = [machine.cores] * machine.agents
        self._agents_of: dict[Job, list[int]] = {}
        self._now_s = 0.0
        self._queue: list[Job] = []
        self._exits: list[tuple[float, Job]] = []
        self._starts = Starts()

    def run(self, jobs: Sequence[Job]) -> Starts:
        """Schedule jobs that are sorted by their submission."""
        arrivals = deque(jobs)
        while arrivals or self._exits:
            arrival_s = arrivals[0].submit_s if arrivals else inf
            exit_s = self._exits[0][0] if self._exits else inf
            self._now_s = min(arrival_s, exit_s)
            while arrivals and arrivals[0].submit_s == self._now_s:
                self._queue.append(arrivals.popleft())
            while self._exits and self._exits[0][0] == self._now_s:
                _, job = heappop(self._exits)
                self._add_cores(self._free, job, 1)
            self._queue.sort(key=lambda job: self._policy.queue_order(job, self._now_s))
            while self._queue and self._try_to_start(self._queue[0]):
                pass
            if self._queue:
                self._backfill()
        return self._starts

    def _backfill(self) -> None:
        head, *others = self._queue
        instances, cores = self._machine.shape(head.processors)
        later = list(self._free)  # The free cores at the reserved start.
        reserved_s = self._now_s
        for end_s, job in sorted((self._starts[j] + _limit_s(j), j) for _, j in self._exits):
            if end_s > reserved_s and sum(free >= cores for free in later) >= instances:
                break
            self._add_cores(later, job, 1)
            reserved_s = end_s
        if reserved_s == inf:
            return  # The head waits for a job without a limit, so any other could delay it.
        for job in sorted(others, key=lambda job: self._policy.backfill_order(job, self._now_s)):
            _, taken = self._machine.shape(job.processors)
            if taken > max(self._free):
                continue
            if self._now_s + _limit_s(job) <= reserved_s:
                self._try_to_start(job)
                continue
            # The job may spoil only the extra agents, which the head will not need even then.
            extra = sum(free >= cores for free in later) - instances
            spoiled = {agent for agent, free in enumerate(later) if 0 <= free - cores < taken}
            if self._try_to_start(job, spoiled, extra):
                self._add_cores(later, job, -1)

    def _try_to_start(self, job: Job, avoided: Collection[int] = (), extra: int = 0) -> bool:
        """Start a job if it fits, with at most `extra` of the avoided agents."""
        instances, cores = self._machine.shape(job.processors)
        fitting = [agent for agent, free in enumerate(self._free) if free >= cores]
        fitting.sort(key=lambda agent: (agent in avoided, self._free[agent]))
        chosen = fitting[:instances]
        if len(chosen) < instances or sum(agent in avoided for agent in chosen) > extra:
            return False
        self._queue.remove(job)
        self._starts[job] = self._now_s
        self._agents_of[job] = chosen
        self._add_cores(self._free, job, -1)
        heappush(self._exits, (self._now_s + job.run_s, job))
        return True

    def _add_cores(self, free: list[int], job: Job, sign: int) -> None:
        _, cores = self._machine.shape(job.processors)
        for agent in self._agents_of[job]:
            free[agent] += sign * cores
