"""Shows what ran where and when, for one job or for the whole cluster."""

from collections import defaultdict
from collections.abc import Generator, Hashable, Iterable, Sequence
from heapq import heappop, heappush
from itertools import accumulate, chain
from typing import Final, Literal

from msgspec import Struct

from trimast.master.registry.jobs.attempts import Attempt, JobAttempts, Span, span_of
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.master.views.cluster.agent_names import agent_name_of, hostname_of
from trimast.master.views.history import ClusterHistory
from trimast.master.views.jobs.report import started_at_ms
from trimast.model.ids import AgentId, FrameworkId, TaskId
from trimast.model.jobs.info import JOBS, task_id_of

BARS_MAX: Final = 2_000
LANES_MAX: Final = 40
BUCKETS: Final = 120
OVERLAP_MS: Final = 20
"""Attempts that overlap by less than this share a slot, since their times are not more exact."""
Result = Literal["done", "failed", "stopped", "running"]


class Bar(Struct, frozen=True):
    """An attempt, or a running task of a framework.

    Attributes:
        task_id: The id of its task. That of a job is `NAME.NUMBER.ATTEMPT`.
        framework_id: The id of its framework, or `jobs`.
        slot: Its row within the lane, from 0.
        from_ms: Its start, in milliseconds since the Unix epoch.
        to_ms: Its end, or the present.
        result: How it ended. An attempt is stopped by a drain or a preemption, for example.
    """

    task_id: TaskId
    framework_id: FrameworkId
    slot: int
    from_ms: int
    to_ms: int
    result: Result


class Lane(Struct, frozen=True):
    """The work of one agent. It has `bars`, or else `load` and `failures`.

    Attributes:
        agent_id: The id of the agent.
        hostname: Its address, or "" if it was removed.
        agent_name: The host name of the agent's machine if that is known, and otherwise `hostname`.
        slots: The number of rows that the bars need.
        bars: The attempts, by their start.
        load: The mean number of running attempts in each of 120 equal parts of the range.
        failures: The number of attempts that failed in each of these parts.
    """

    agent_id: AgentId
    hostname: str
    agent_name: str
    slots: int
    bars: list[Bar]
    load: list[float]
    failures: list[int]


class Marker(Struct, frozen=True):
    """A change of the leader, or of an agent's availability, that this master remembers.

    Attributes:
        at_ms: Its time, in milliseconds since the Unix epoch.
        kind: failover or handover; or draining, activated, stopped, unreachable or removed.
        id: The id of the new leader, or of the agent.
    """

    at_ms: int
    kind: str
    id: str


class Timeline(Struct, frozen=True):
    """The attempts in a range of time. With more than 2,000, the lanes show the load instead.

    Attributes:
        from_ms: The start of the range, in milliseconds since the Unix epoch.
        to_ms: The end of the range.
        count: The number of attempts in the range.
        agent_count: The number of agents with such attempts.
        lanes: The 40 busiest of these agents.
        markers: The events in the range, oldest first.
    """

    from_ms: int
    to_ms: int
    count: int
    agent_count: int
    lanes: list[Lane]
    markers: list[Marker]


class _Load:
    """The mean number of attempts that run on an agent in each bucket of time.

    Adding an attempt takes constant time, however many buckets it spans. The running sum of `steps`
    counts whole buckets, and `parts` corrects the buckets in which attempts start and finish.
    """

    __slots__ = ("count", "failures", "parts", "steps")

    def __init__(self) -> None:
        self.count = 0
        self.parts = [0.0] * (BUCKETS + 1)
        self.steps = [0] * (BUCKETS + 1)
        self.failures = [0] * (BUCKETS + 1)

    def add(self, begin: float, end: float) -> None:
        first = int(begin)
        last = int(end)
        self.count += 1
        self.parts[first] -= begin - first
        self.parts[last] += end - last
        self.steps[first] += 1
        self.steps[last] -= 1

    def means(self) -> list[float]:
        pairs = zip(accumulate(self.steps[:BUCKETS]), self.parts, strict=False)
        return [float(f"{max(0, whole + part):.3g}") for whole, part in pairs]


class _Builder:
    def __init__(self, from_ms: int, to_ms: int, agent_id: str) -> None:
        self.from_ms = from_ms
        self.to_ms = to_ms
        self.agent_id = agent_id
        self.count = 0
        self.loads: defaultdict[AgentId, _Load] = defaultdict(_Load)
        self.bars: defaultdict[AgentId, list[tuple[int, int, TaskId, FrameworkId, Result]]] = (
            defaultdict(list)
        )
        self._scale = BUCKETS / (to_ms - from_ms)

    def add_attempts(
        self, records: JobAttempts, spans: Iterable[Span], results: dict[Hashable, Result]
    ) -> None:
        for span in spans:
            ending = span.ending
            if ending not in results:
                found: Attempt | None
                if isinstance(ending, Attempt):
                    found = ending
                else:
                    found = records.latest(span.number)
                if found and found.is_failure:
                    results[ending] = "failed"
                else:
                    results[ending] = "stopped"
            begin_ms = span.ended_at_ms - span.run_ms
            if self._add(span.agent_id, begin_ms, span.ended_at_ms, results[ending]):
                task_id = task_id_of(records.job, span.number, span.attempt)
                bar = (round(begin_ms), span.ended_at_ms, task_id, JOBS, results[ending])
                self.bars[span.agent_id].append(bar)

    def add_task(self, task: TaskRecord, now_ms: int) -> None:
        begin_ms = min(now_ms, started_at_ms(task))
        if self._add(task.agent_id, begin_ms, now_ms, "running"):
            key = task.info.task_id, task.framework_id
            self.bars[task.agent_id].append((begin_ms, now_ms, *key, "running"))

    def _add(self, agent_id: AgentId, begin_ms: float, end_ms: int, result: Result) -> bool:
        """Count an attempt if it is in the range, and return whether it needs a bar."""
        begin = (begin_ms - self.from_ms) * self._scale
        end = (end_ms - self.from_ms) * self._scale
        if end < 0 or begin > BUCKETS or (self.agent_id and agent_id != self.agent_id):
            return False
        load = self.loads[agent_id]
        if begin <= 0:
            begin = 0
        if end >= BUCKETS:
            end = BUCKETS
        load.add(begin, end)
        if result == "failed" and end_ms <= self.to_ms:
            load.failures[min(int(end), BUCKETS - 1)] += 1
        self.count += 1
        return self.count <= BARS_MAX

    def build_lane(self, registry: RegistryState, agent_id: AgentId) -> Lane:
        hostname = hostname_of(registry, agent_id)
        agent_name = agent_name_of(registry, agent_id)
        load = self.loads[agent_id]
        if self.count > BARS_MAX:
            return Lane(
                agent_id=agent_id,
                hostname=hostname,
                agent_name=agent_name,
                slots=0,
                bars=[],
                load=load.means(),
                failures=load.failures[:BUCKETS],
            )
        # Each bar takes the lowest free slot. `busy` is a heap of end times with their slots.
        busy = list[tuple[int, int]]()
        free = list[int]()
        bars = list[Bar]()
        for begin_ms, end_ms, task_id, framework_id, result in sorted(self.bars[agent_id]):
            while busy and busy[0][0] <= begin_ms + min(OVERLAP_MS, (end_ms - begin_ms) // 4):
                heappush(free, heappop(busy)[1])
            if free:
                slot = heappop(free)
            else:
                slot = len(busy)
            heappush(busy, (end_ms, slot))
            bars.append(
                Bar(
                    task_id=task_id,
                    framework_id=framework_id,
                    slot=slot,
                    from_ms=begin_ms,
                    to_ms=end_ms,
                    result=result,
                )
            )
        return Lane(
            agent_id=agent_id,
            hostname=hostname,
            agent_name=agent_name,
            slots=len(busy) + len(free),
            bars=bars,
            load=[],
            failures=[],
        )


def build_timeline(
    registry: RegistryState,
    history: ClusterHistory,
    jobs: Sequence[JobRecord],
    tasks: Sequence[TaskRecord],
    *,
    from_ms: int,
    to_ms: int,
    agent_id: str,
    now_ms: int,
) -> Generator[None, None, Timeline]:
    """Return the timeline of some jobs and running tasks, and yield after each small step.

    Args:
        agent_id: The only agent to show, or "" for all.
    """
    builder = _Builder(from_ms, to_ms, agent_id)
    # Copy the records of running jobs before the first step, so that none is also among `tasks`.
    copies = {
        name: registry.jobs.attempts.of(name)
        for name in (job.info.name for job in jobs if job.info.name in registry.jobs.running)
    }
    for task in tasks:
        if task.holds_resources:
            builder.add_task(task, now_ms)
        yield
    for job in jobs:
        if job.submitted_at_ms <= to_ms and (job.ended_at_ms or now_ms) >= from_ms:
            records = copies.get(job.info.name) or registry.jobs.attempts.of(job.info.name)
            results: dict[Hashable, Result] = {None: "done"}
            for spans in chain([list(map(span_of, records.earlier))], records.spans()):
                builder.add_attempts(records, spans, results)
                yield
    busiest = sorted(builder.loads, key=lambda agent: -builder.loads[agent].count)[:LANES_MAX]
    lanes: list[Lane] = []
    by_name = sorted(busiest, key=lambda agent: (agent_name_of(registry, agent), len(agent), agent))
    for agent in by_name:
        lanes.append(builder.build_lane(registry, agent))
        yield
    markers: list[Marker] = []
    for failover in history.failovers.values():
        if failover.is_handover:
            markers.append(Marker(failover.began_at_ms, "handover", failover.new_leader))
        else:
            markers.append(Marker(failover.began_at_ms, "failover", failover.new_leader))
    changes = (change for change in history.agent_changes if change.id in busiest)
    markers += (Marker(change.at_ms, change.state, change.id) for change in changes)
    markers = [marker for marker in markers if from_ms <= marker.at_ms <= to_ms]
    markers.sort(key=lambda marker: marker.at_ms)
    return Timeline(
        from_ms=from_ms,
        to_ms=to_ms,
        count=builder.count,
        agent_count=len(builder.loads),
        lanes=lanes,
        markers=markers,
    )
