"""Summarizes all attempts of a job: failures, durations, resource usage, and the time left.

A job may have a million attempts, so the work is a generator that the caller can pause.
"""

import math
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Generator, Sequence
from heapq import heappush, heappushpop, nlargest
from itertools import pairwise
from typing import Final

from msgspec import Struct, field

from trimast.master.leader.liveness.tracker import AgentTracker
from trimast.master.registry.jobs.attempts import EndReason, Span, span_of
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.master.views.cluster.agent_names import agent_name_of, hostname_of
from trimast.master.views.jobs.attempts import InstanceStates
from trimast.master.views.jobs.failure_groups import FailureCounter, FailureGroup, item_of
from trimast.model.ids import AgentId, TaskKey
from trimast.model.jobs.info import JOBS, task_id_of
from trimast.model.status_update import CallCounts
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import MIB

SAMPLES_MAX: Final = 10_000
CELLS_MAX: Final = 2_500
STRAGGLERS_MAX: Final = 5
BINS: Final = 20
RATE_WINDOW_S: Final = 30
SLOT_MODEL_MS: Final = 1_000
"""The mean run time from which the time left is estimated from run times and parallelism.

For shorter attempts, the time between them matters, so the estimate follows from the rate.
"""


class Straggler(Struct, frozen=True):
    """An attempt that has taken at least twice the median, and a second more than it.

    Attributes:
        number: The number of its instance.
        attempt: The number of the attempt.
        agent_id: The id of its agent.
        hostname: The address of its agent, or "".
        agent_name: The host name of the agent's machine if that is known, and otherwise `hostname`.
        run_ms: How long it took, or has run so far.
        is_running: Whether it still runs.
        item: The item or the parameters of its instance, as in the list of instances.
    """

    number: int
    attempt: int
    agent_id: AgentId
    hostname: str
    agent_name: str
    run_ms: int
    is_running: bool
    item: str = ""


class Durations(Struct, frozen=True):
    """The run times of the instances that are done.

    Beyond 10,000 instances, the quantiles and the histogram are estimated from a sample.

    Attributes:
        count: The number of these instances.
        min_ms: The shortest run time.
        median_ms: The median.
        p95_ms: The 95th percentile.
        max_ms: The longest run time.
        bounds_ms: The bounds of the bins of a histogram, which has one bin fewer.
        bins: The number of instances in each bin.
        stragglers: The five slowest attempts, including running ones, slowest first.
        has_more_stragglers: Whether `stragglers` leaves some out.
    """

    count: int
    min_ms: int
    median_ms: int
    p95_ms: int
    max_ms: int
    bounds_ms: list[int]
    bins: list[int]
    stragglers: list[Straggler]
    has_more_stragglers: bool


class Timing(Struct, frozen=True):
    """The pace of a job.

    Attributes:
        queued_ms: The time from the submission to the first recorded start, or until now.
        elapsed_ms: The time from the submission until the job finished, or until now.
        per_second: The recent rate of finished instances, or of calls; null before the first.
        left_ms: The estimated time until the job finishes, or null if that cannot be estimated.
    """

    queued_ms: int
    elapsed_ms: int
    per_second: float | None
    left_ms: int | None


class Sizing(Struct, frozen=True):
    """What each instance requests, beside what finished attempts have used.

    Attributes:
        cpus: The requested CPUs.
        cpus_used: The CPU time of the attempts divided by their run time; null if not measured.
        memory_bytes: The requested memory.
        peak_memory_bytes: The highest peak of any attempt, including cached files; or null.
        hints: Suggestions for better requests.
    """

    cpus: float
    cpus_used: float | None
    memory_bytes: int
    peak_memory_bytes: int | None
    hints: list[str]


class Grid(Struct, frozen=True):
    """The states of all instances, in at most 2,500 cells.

    Attributes:
        per_cell: The number of consecutive instances in each cell.
        cells: One letter per cell: the initial of the first of failed, running, waiting, cancelled
            and done that occurs in it.
    """

    per_cell: int
    cells: str


class JobReport(Struct, frozen=True):
    """A summary of a job's attempts. That of a large running job may be some seconds old.

    Attributes:
        at_ms: The time of the summary, in milliseconds since the Unix epoch.
        failure_groups: The 20 largest groups of failures, largest first.
        failure_group_count: The number of all groups.
        durations: The run times, or null if no instance is done.
        timing: The pace, and the time left.
        sizing: The requested and used resources.
        grid: The states of the instances.
    """

    at_ms: int
    failure_groups: list[FailureGroup]
    durations: Durations | None
    timing: Timing
    sizing: Sizing
    grid: Grid
    failure_group_count: int


class _Totals(Struct):
    """Running totals over finished attempts. `done` ones are the successes."""

    sample: list[float] = field(default_factory=list)
    slowest: list[tuple[float, int, int, AgentId]] = field(default_factory=list)
    ends: Counter[int] = field(default_factory=Counter)
    """The number of decided instances by the second in which they finished."""
    done: int = 0
    shortest_ms: float = math.inf
    decided: int = 0
    decided_ms: float = 0
    first_start_ms: float = math.inf
    last_end_ms: int = 0
    peak_bytes: float = 0
    cpu_ms: float = 0
    measured_ms: float = 0

    def add(self, spans: Sequence[Span], decided: Sequence[Span], stride: int) -> None:
        """Add a batch of attempts, and sample the run time of one success in every `stride`."""
        self.first_start_ms = min(
            self.first_start_ms, *(span.ended_at_ms - span.run_ms for span in spans)
        )
        self.peak_bytes = max(self.peak_bytes, *(span.peak_memory_bytes for span in spans))
        self.cpu_ms += sum([span.cpu_ms for span in spans])
        self.measured_ms += sum([span.run_ms for span in spans if span.peak_memory_bytes])
        if not decided:
            return
        self.decided += len(decided)
        self.decided_ms += sum([span.run_ms for span in decided])
        self.last_end_ms = max(self.last_end_ms, *(span.ended_at_ms for span in decided))
        self.ends.update([span.ended_at_ms // 1000 for span in decided])
        successes = [span for span in decided if span.ending is None]
        times = [span.run_ms for span in successes]
        if not times:
            return
        # The offset continues the stride from the previous batch.
        self.sample += times[-self.done % stride :: stride]
        self.done += len(times)
        self.shortest_ms = min(self.shortest_ms, *times)
        if len(self.slowest) <= STRAGGLERS_MAX or max(times) > self.slowest[0][0]:
            for span in successes:
                candidate = (span.run_ms, span.number, span.attempt, span.agent_id)
                if len(self.slowest) <= STRAGGLERS_MAX:
                    heappush(self.slowest, candidate)
                else:
                    heappushpop(self.slowest, candidate)


def report_job(
    registry: RegistryState,
    job: JobRecord,
    calls: CallCounts | None,
    now_ms: int,
    agents: AgentTracker | None = None,
) -> Generator[None, None, JobReport]:
    """Return the report of a job as it is at the call, and yield after each small step.

    Args:
        calls: The current counts of a job with `calls`.
        now_ms: The wall clock time.
        agents: The leader's links to the agents, which know whether the job was starved.
    """
    name = job.info.name
    size = max(job.info.count, job.next)
    records = registry.jobs.attempts.of(name)
    letters = InstanceStates(registry, job, 0, size).letters
    instances = list(registry.jobs.instances.get(name, {}).items())
    running: list[TaskRecord] = []
    for number, instance in instances:
        task = registry.tasks.get(TaskKey(JOBS, task_id_of(name, number, instance.attempt)))
        if task is not None and letters[number] == "r":
            running.append(task)
        yield
    totals = _Totals()
    failures = FailureCounter(records)
    stride = math.ceil(max(1, job.done) / SAMPLES_MAX)
    if earlier := list(map(span_of, records.earlier)):
        totals.add(earlier, (), stride)
    for span in earlier:
        if span.ending is not None:
            failures.add(span.number, span.agent_id, span.ending, is_deciding=False)
    for spans in records.spans():
        if spans:
            totals.add(spans, [span for span in spans if letters[span.number] in "df"], stride)
        for span in spans:
            if span.ending is not None:
                failures.add(
                    span.number, span.agent_id, span.ending, is_deciding=letters[span.number] == "f"
                )
        yield
    was_starved = False
    if agents is not None:
        was_starved = yield from _find_starvation(agents, job, records.ran_on)
    groups = failures.groups(registry, job)
    clock_ms = now_ms - registry.clock.skew_ms
    ages = [max(0, clock_ms - started_at_ms(task) + task.launch_skew_ms) for task in running]
    yield
    if job.info.policy.is_service:
        grid_letters = letters[: job.info.count]
    else:
        grid_letters = letters
    return JobReport(
        at_ms=now_ms,
        failure_groups=groups,
        failure_group_count=failures.group_count,
        durations=_describe_durations(registry, job, totals, list(zip(ages, running, strict=True))),
        timing=_describe_timing(
            job=job,
            totals=totals,
            ages_ms=ages,
            waiting=letters.count("w"),
            calls=calls,
            now_ms=now_ms,
            clock_ms=clock_ms,
        ),
        sizing=_describe_sizing(job, totals, groups, was_starved=was_starved),
        grid=_build_grid(grid_letters),
    )


def started_at_ms(task: TaskRecord) -> int:
    """Return when a task was first reported as running, or else when it was launched."""
    if task.info.health_check is not None:
        # Each result of the check is a newer report, so the reports do not show the start.
        return task.launched_at_ms
    times = (status.timestamp_ms for status in task.statuses if status.state is TaskState.RUNNING)
    return max(task.launched_at_ms, next(times, 0))


def _describe_durations(
    registry: RegistryState,
    job: JobRecord,
    totals: _Totals,
    running: Sequence[tuple[int, TaskRecord]],
) -> Durations | None:
    if not totals.done:
        return None
    sample = sorted(totals.sample)
    median, p95 = (sample[math.ceil(share * len(sample)) - 1] for share in (0.5, 0.95))
    shortest = round(totals.shortest_ms)
    longest = round(max(totals.slowest)[0])
    width = max(1, math.ceil((longest + 1 - shortest) / BINS))
    bounds = list(range(shortest, longest + width + 1, width))
    # Count the sampled times that round to less than each bound, and scale up to all instances.
    ranks = [
        round(bisect_left(sample, bound - 0.5) * totals.done / len(sample)) for bound in bounds
    ]
    slowest = [(*finished, False) for finished in totals.slowest]
    for age_ms, task in nlargest(STRAGGLERS_MAX + 1, running, key=lambda pair: pair[0]):
        instance = task.instance_id
        slowest.append((age_ms, instance.number, instance.attempt, task.agent_id, True))
    stragglers = [
        Straggler(
            number=number,
            attempt=attempt,
            agent_id=agent,
            hostname=hostname_of(registry, agent),
            agent_name=agent_name_of(registry, agent),
            run_ms=round(run_ms),
            is_running=is_running,
            item=item_of(job, number),
        )
        for run_ms, number, attempt, agent, is_running in sorted(slowest, reverse=True)
        if run_ms >= max(2 * median, median + 1_000)
    ]
    bins = [high - low for low, high in pairwise(ranks)]
    return Durations(
        count=totals.done,
        min_ms=shortest,
        median_ms=round(median),
        p95_ms=round(p95),
        max_ms=longest,
        bounds_ms=bounds,
        bins=bins,
        stragglers=stragglers[:STRAGGLERS_MAX],
        has_more_stragglers=len(stragglers) > STRAGGLERS_MAX,
    )


def _describe_timing(
    job: JobRecord,
    totals: _Totals,
    ages_ms: Sequence[int],
    waiting: int,
    calls: CallCounts | None,
    now_ms: int,
    clock_ms: int,
) -> Timing:
    end_clock_ms = job.ended_clock_ms if job.ended_at_ms else clock_ms
    end_ms = job.ended_at_ms or now_ms
    first_ms = min(totals.first_start_ms, end_ms - max(ages_ms, default=0))
    rate = _find_rate(totals)
    left_ms = None
    if calls is not None:
        finished = calls.done + calls.failed
        if finished:
            rate = finished / max(1, end_ms - first_ms)
        else:
            rate = None
        left_ms = rate and max(0, job.info.run.calls - finished) / rate
    elif rate is not None:
        left_ms = _estimate_left_ms(totals, rate, ages_ms, waiting, now_ms)
    is_stalled = not ages_ms and now_ms - totals.last_end_ms > 5_000
    if job.ended_at_ms or job.cancelled or job.held or job.info.policy.is_service or is_stalled:
        left_ms = None
    return Timing(
        queued_ms=max(0, round(first_ms) - job.submitted_at_ms),
        elapsed_ms=max(0, end_clock_ms - job.submitted_clock_ms),
        per_second=rate and float(f"{rate * 1000:.3g}"),
        left_ms=None if left_ms is None else round(left_ms),
    )


def _find_rate(totals: _Totals) -> float | None:
    """Return the instances per millisecond in the half minute before the latest one finished."""
    if not totals.decided:
        return None
    last_s = totals.last_end_ms // 1000
    recent = {
        s: totals.ends[s] for s in range(last_s - RATE_WINDOW_S, last_s + 1) if totals.ends[s]
    }
    count = sum(recent.values())
    mean_ms = totals.decided_ms / totals.decided
    # Use the overall rate if the window holds all attempts, or if the mean attempt takes at least a
    # tenth of the window.
    if count == totals.decided or mean_ms >= RATE_WINDOW_S * 100:
        return totals.decided / max(1, totals.last_end_ms - totals.first_start_ms)
    return count / max(mean_ms, 1, totals.last_end_ms - min(recent) * 1000)


def _estimate_left_ms(
    totals: _Totals, rate: float, ages_ms: Sequence[int], waiting: int, now_ms: int
) -> float | None:
    """Assume that each remaining instance takes the mean time, with the present parallelism."""
    mean_ms = totals.decided_ms / totals.decided
    ages_ms = sorted(ages_ms)
    overdue_count = len(ages_ms) - bisect_right(ages_ms, mean_ms)
    if overdue_count > totals.decided:
        return None  # Only the quickest instances have finished, so their mean is not typical.
    straggler_ms = max(2 * mean_ms, mean_ms + 1_000)
    if not waiting and min(ages_ms, default=0) > straggler_ms:
        return None  # Only stragglers are left.
    # Stragglers have occupied slots without finishing, and later instances will do the same.
    mean_ms += sum(ages_ms[bisect_right(ages_ms, straggler_ms) :]) / totals.decided
    if mean_ms < SLOT_MODEL_MS or not ages_ms:
        since_ms = min(mean_ms, max(0, now_ms - totals.last_end_ms))
        return max(0, (waiting + len(ages_ms)) / rate - since_ms)
    # Each running attempt is a slot. All slots run `rounds` more instances, and the `extra` slots
    # that become free first run one more.
    free_at_ms = [max(0, mean_ms - age_ms) for age_ms in reversed(ages_ms)]
    rounds, extra = divmod(waiting, len(ages_ms))
    if extra:
        last_round_ms = free_at_ms[extra - 1] + mean_ms
    else:
        last_round_ms = free_at_ms[-1]
    # If most attempts are overdue, assume that their delay doubles instead of ending right now.
    median_delay_ms = ages_ms[(len(ages_ms) - 1) // 2] - mean_ms
    return max(rounds * mean_ms + last_round_ms, median_delay_ms)


def _find_starvation(
    agents: AgentTracker, job: JobRecord, agent_ids: Sequence[AgentId]
) -> Generator[None, None, bool]:
    """Return whether one of these agents has seen a task of the job wait for a CPU."""
    for agent_id in agent_ids:
        link = agents.link_of.get(agent_id)
        if link is not None:
            for starved in link.machine.starved_jobs:
                if starved.name == job.info.name and starved.fence >= job.index:
                    return True
        yield
    return False


def _describe_sizing(
    job: JobRecord, totals: _Totals, groups: Sequence[FailureGroup], *, was_starved: bool
) -> Sizing:
    amounts = job.info.run.template.resources.amounts
    cpus = amounts.scalar_milli("cpus") / 1000
    memory_mib = amounts.scalar_milli("mem") / 1000
    used: float | None = None
    if totals.measured_ms:
        used = round(totals.cpu_ms / totals.measured_ms, 2)
    peak_mib = totals.peak_bytes / MIB
    hints = list[str]()
    enough = _round_up_mib(1.25 * peak_mib)
    compared = (
        f"requested {_format_memory(memory_mib)} of memory, used at most {_format_memory(peak_mib)}"
    )
    if any(group.reason is EndReason.OUT_OF_MEMORY for group in groups):
        more = _round_up_mib(2 * max(peak_mib, memory_mib))
        hints.append(f"attempts were killed for lack of memory; try --memory {more}")
    elif totals.done and peak_mib and 1.25 * peak_mib + 128 <= memory_mib >= 2 * peak_mib:
        hints.append(f"{compared}; --memory {enough} would be enough")
    elif peak_mib > 1.25 * memory_mib:
        hints.append(f"{compared}; reserve it with --memory {enough}")
    # Starting a process dominates the CPU time of very short attempts.
    if used is not None and totals.done and totals.decided_ms >= SLOT_MODEL_MS * totals.decided:
        unit = "CPU" if cpus == 1 else "CPUs"
        compared = f"requested {cpus:g} {unit}, used {used:g} on average"
        fitting = _round_up_cpus(used)
        seems_idle = cpus >= 0.5 and fitting <= cpus / 2
        if seems_idle and was_starved:
            hints.append(f"{compared}, but waited for a CPU; find busy machines: trimast agents")
        elif seems_idle:
            hints.append(f"{compared}; --cpus {fitting:g} would be enough")
        elif used > max(1.5 * cpus, cpus + 0.3):
            hints.append(f"{compared}; reserve that with --cpus {fitting:g}")
    return Sizing(cpus, used, round(memory_mib * MIB), round(totals.peak_bytes) or None, hints)


def _round_up_cpus(used: float) -> float:
    """Return a value for `--cpus`: whole CPUs, or for light use tenths with 25% to spare."""
    if used > 0.6:
        return math.ceil(used - 0.1)
    return max(1, math.ceil(used * 12.5)) / 10


def _format_memory(mib: float) -> str:
    if mib >= 1024:
        return f"{mib / 1024:.1f} GiB".replace(".0", "")
    return f"{max(1, round(mib))} MiB"


def _round_up_mib(mib: float) -> str:
    """Return a size for `--memory`, in steps of an eighth of the next power of two."""
    step = max(32, 2 ** math.ceil(math.log2(max(1, mib))) // 8)
    rounded = math.ceil(mib / step) * step
    if rounded % 1024:
        return f"{rounded}M"
    return f"{rounded // 1024}G"


def _build_grid(letters: str) -> Grid:
    per_cell = max(1, math.ceil(len(letters) / CELLS_MAX))
    if per_cell == 1:
        return Grid(1, letters)
    parts = (letters[begin : begin + per_cell] for begin in range(0, len(letters), per_cell))
    # A cell shows the first of failed, running, waiting, cancelled and done that it contains.
    cells = (next(letter for letter in "frwcd" if letter in part) for part in parts)
    return Grid(per_cell, "".join(cells))
