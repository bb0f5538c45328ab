"""Measures the instances of a job, to decide whether it gets ranges, how large, and how many."""

from typing import Final

from msgspec import Struct, field

from trimast.model.ids import AgentId
from trimast.model.jobs.ranges import MEMBERS_MAX, RANGE_MS, RangeResult

SHORT_MS: Final = 500
"""Ranges are tried after a success within this time, most of which may be a wait for a CPU."""
SUCCESSES_MIN: Final = 4
MEMBERS_MIN: Final = 4
"""A range costs about as much as so many tasks."""
FIRST_MEMBERS: Final = 16
SMALLEST_MS: Final = 300
"""The last instances of a job are divided among its ranges, but not into less work than this."""
PAUSE_SUCCESSES: Final = 64
"""After ranges have failed to pay, so many instances run alone. That doubles each time."""
_FIRST_BUSY_MIN: Final = 0.5
"""An instance that has waited for a CPU seems idle, too."""
_SURPLUS: Final = 1.5
"""A range gets more members than it will probably run, since those cost less than another range."""
_GOOD_YIELD: Final = 32
_WEIGHT: Final = 0.25
"""The weight of the newest range in the moving averages."""


class Pace(Struct):
    """What a leader has measured about one job.

    Attributes:
        proven: The agents on which an instance has succeeded.
        awaited: The successes outside of ranges that are missing before ranges are tried.
        fastest_ms: The shortest of those successes, or None.
        each_ms: The average time for a member and its upload, or None before the first range.
        busy: The average share of its time in which a range wants a CPU. Before the first range,
            it is that of the shortest success.
        yielded: The average number of members that succeed before a range ends early.
    """

    proven: set[AgentId] = field(default_factory=set)
    awaited: int = SUCCESSES_MIN
    pauses: int = 0
    fastest_ms: int | None = None
    each_ms: float | None = None
    busy: float = 1.0
    yielded: float = _GOOD_YIELD

    @property
    def is_short(self) -> bool:
        return self.awaited <= 0 and self.fastest_ms is not None and self.fastest_ms <= SHORT_MS

    def record_success(self, agent_id: AgentId, run_ms: int, cpu_ms: int) -> None:
        """Record an instance that has been a task of its own."""
        self.proven.add(agent_id)
        self.awaited -= 1
        if run_ms and run_ms <= (self.fastest_ms or run_ms):
            self.fastest_ms = run_ms
            if self.each_ms is None:
                share = cpu_ms / run_ms if cpu_ms else 1.0  # 0 stands for unknown.
                self.busy = min(max(share, _FIRST_BUSY_MIN), 1.0)

    def record_range(self, members: int, result: RangeResult) -> None:
        if not self.is_short:
            return  # It was started before the pause.
        runs = result.runs
        if runs:
            span_ms = runs[-1].ended_at_ms - runs[0].ended_at_ms + runs[0].run_ms
            busy = min(max(result.busy_milli, 1), 1000) / 1000
            self.busy = busy if self.each_ms is None else _average(self.busy, busy)
            self.each_ms = _average(self.each_ms, max(1, span_ms + result.upload_ms) / len(runs))
        successes = sum(run.has_succeeded for run in runs)
        yielded = _GOOD_YIELD if successes == members else min(successes, _GOOD_YIELD)
        self.yielded = _average(self.yielded, yielded)
        if self.yielded < MEMBERS_MIN:
            self.awaited = PAUSE_SUCCESSES << self.pauses
            self.pauses += 1
            self.fastest_ms = self.each_ms = None
            self.yielded = _GOOD_YIELD

    def count_ranges(self, cpus_milli: int) -> int:
        """Return how many ranges keep these CPUs busy. Further ones would only start runners.

        Ranges that mostly sleep also wait while CPUs are idle on average, since they wake in
        bursts. So their share counts twice.
        """
        return 1 + max(1, int(cpus_milli / 1000 / self.busy**2))

    def count_members(self, left: int, parallel: int) -> int:
        """Return the size of the next range.

        Args:
            left: The instances that no task has yet.
            parallel: The tasks among which they are divided.
        """
        share = -(-left // parallel)
        each_ms = self.each_ms or self.fastest_ms or 1
        share = max(share, int(SMALLEST_MS / each_ms))
        members_max = FIRST_MEMBERS if self.each_ms is None else MEMBERS_MAX
        return min(share, max(MEMBERS_MIN, int(_SURPLUS * RANGE_MS / each_ms)), members_max)


def _average(before: float | None, sample: float) -> float:
    if before is None:
        return sample
    return before + _WEIGHT * (sample - before)
