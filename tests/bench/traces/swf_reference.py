"""Textbook schedulers as yardsticks. Processors are interchangeable, and scheduling takes no time.

Source: Lifka, "The ANL/IBM SP Scheduling System", JSSPP 1995.
"""

from collections import deque
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from math import inf
from typing import Final, NamedTuple

from tests.bench.traces.swf_file import Job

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
    """EASY backfill: only the head of the queue has a reservation."""

    def __init__(self, processors: int, policy: Policy) -> None:
        self._policy = policy
        self._free = processors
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
                self._free += job.processors
            self._queue.sort(key=lambda job: self._policy.queue_order(job, self._now_s))
            while self._queue and self._queue[0].processors <= self._free:
                self._start(self._queue[0])
            if self._queue:
                self._backfill()
        return self._starts

    def _backfill(self) -> None:
        head, *others = self._queue
        # The extra processors are those that the head will not need even at its reserved start.
        extra = self._free - head.processors
        reserved_s = self._now_s
        ends = [(self._starts[job] + _limit_s(job), job.processors) for _, job in self._exits]
        for end_s, processors in sorted(ends):
            if extra >= 0 and end_s > reserved_s:
                break
            extra += processors
            reserved_s = end_s
        if reserved_s == inf:
            return  # The head waits for a job without a limit, so any other could delay it.
        for job in sorted(others, key=lambda job: self._policy.backfill_order(job, self._now_s)):
            if job.processors > self._free:
                continue
            if self._now_s + _limit_s(job) <= reserved_s:
                self._start(job)
            elif job.processors <= extra:
                extra -= job.processors
                self._start(job)

    def _start(self, job: Job) -> None:
        self._queue.remove(job)
        self._starts[job] = self._now_s
        self._free -= job.processors
        heappush(self._exits, (self._now_s + job.run_s, job))
