"""One run of `tests.bench.scale.backfill`, as a script in the checkout that it measures."""

import importlib
import json
import math
import sys
from collections.abc import Iterator
from heapq import heappop, heappush
from pathlib import Path
from random import Random
from statistics import mean
from typing import Any, Final, NamedTuple

MINUTE_MS: Final = 60_000
HOUR_MS: Final = 60 * MINUTE_MS
DAY_MS: Final = 24 * HOUR_MS
AGENTS: Final = 16
CPUS_PER_AGENT: Final = 8
CAPACITY_CPU_MS: Final = AGENTS * CPUS_PER_AGENT * DAY_MS
SLOW_STARTS: Final = 0.02
"""The fraction of instances that wait for their inputs, for up to five minutes."""
TIMERS: Final = (
    *("MAKE_OFFERS", "REQUEUE_JOBS", "RETRY_INSTANCES"),
    *("MAINTAIN_RESERVATIONS", "PREEMPT_INSTANCES"),
)
"""The periodic tasks that schedule batch jobs. The others would only make the run slower."""


class Kind(NamedTuple):
    """A class of jobs, with its share of the CPU time. Durations are log-uniform."""

    name: str
    share: float
    cpus: tuple[int, ...]
    counts: tuple[int, ...]
    shortest_ms: int
    longest_ms: int


KINDS: Final = (
    Kind("short", 0.35, (1,), (1, 10, 20, 40), MINUTE_MS, 10 * MINUTE_MS),
    Kind("long", 0.40, (1, 2), (1,), HOUR_MS, 8 * HOUR_MS),
    Kind("wide", 0.25, (CPUS_PER_AGENT,), (1, 2, 4), 10 * MINUTE_MS, HOUR_MS),
)


class Job(NamedTuple):
    kind: str
    submitted_ms: int
    run_ms: int
    fields: dict[str, Any]


def draw_jobs(random: Random, load: float, limited: float) -> Iterator[Job]:
    """Yield the jobs of one day. A time limit is 1.2 to 3 times the real duration."""
    for kind in KINDS:
        left_cpu_ms = CAPACITY_CPU_MS * load * kind.share
        while left_cpu_ms > 0:
            exponent = random.uniform(math.log(kind.shortest_ms), math.log(kind.longest_ms))
            run_ms = round(math.exp(exponent))
            fields: dict[str, Any] = {
                "cpus": random.choice(kind.cpus),
                "count": random.choice(kind.counts),
                "gang": kind.name == "wide",
            }
            limit_s = math.ceil(run_ms * random.uniform(1.2, 3) / 1000)
            if random.random() < limited:
                fields["time_limit"] = f"{limit_s}s"
            left_cpu_ms -= run_ms * fields["cpus"] * fields["count"]
            yield Job(kind.name, random.randrange(DAY_MS), run_ms, fields)


class Replay:
    """Submits the jobs and plays their agents, in steps of one virtual second."""

    def __init__(self, harness: Any, seed: int, jobs: list[Job]) -> None:
        self._harness = harness
        self._seed = seed
        self._cluster = harness.JobCluster()
        self._cluster.assert_sums_balance = lambda: None
        self._state = self._cluster.leader.state
        for number in range(AGENTS):
            self._cluster.connect(f"a{number}", harness.an_agent(cpus=CPUS_PER_AGENT))
        self._cluster.wait(2_000)
        self._jobs = {f"job{number}": job for number, job in enumerate(jobs)}
        self._events = sorted(
            (job.submitted_ms, "submit", name) for name, job in self._jobs.items()
        )
        self._launched_ms: dict[str, int] = {}
        self._promised_ms: dict[tuple[str, str], int] = {}
        """The expected start of a reserved job at the launch of a task on one of its agents."""
        self._waits_ms: dict[str, list[int]] = {kind.name: [] for kind in KINDS}
        self._useful_cpu_ms = 0
        self._delayed: set[str] = set()
        self._behind_backfill_ms = 0
        self._stopped = 0
        self._unfinished = sum(job.fields["count"] for job in jobs)

    def run(self) -> dict[str, float]:
        cluster = self._cluster
        while self._unfinished:
            assert cluster.now_ms < 7 * DAY_MS, "some jobs never start"
            while self._events and self._events[0][0] <= cluster.now_ms:
                _, event, name = heappop(self._events)
                self._handle(event, name)
            for timer in list(self._state.due_ms):  # An event may have set one again.
                if timer.name not in TIMERS:
                    del self._state.due_ms[timer]
            cluster.wait(1_000)
            while cluster.started:
                self._launch(cluster.started.pop().task)
            for task_id in sorted(cluster.killed):
                self._stopped += 1
                cluster.end(task_id, state=self._harness.TaskState.KILLED, wait_ms=0)
            self._find_delays()
        figures = {
            f"mean wait, {kind} (min)": mean(waits_ms) / MINUTE_MS
            for kind, waits_ms in self._waits_ms.items()
        }
        wide_waits_ms = self._waits_ms["wide"]
        return figures | {
            "longest wait, wide (min)": max(wide_waits_ms) / MINUTE_MS,
            "behind backfill (min)": self._behind_backfill_ms / len(wide_waits_ms) / MINUTE_MS,
            "utilization (%)": 100 * self._useful_cpu_ms / CAPACITY_CPU_MS,
            "backfilled instances": len({task_id for _, task_id in self._promised_ms}),
            "stopped instances": self._stopped,
            "delayed reserved jobs": len(self._delayed),
        }

    def _launch(self, task: Any) -> None:
        now_ms = self._cluster.now_ms
        name, number, _ = task.task_id.split(".")
        random = Random(f"{self._seed} {name} {number}")  # It is the same in every build.
        delay_ms = 0
        if random.random() < SLOW_STARTS:
            delay_ms = random.randrange(5 * MINUTE_MS)
        self._launched_ms[task.task_id] = now_ms
        heappush(self._events, (now_ms + delay_ms, "run", task.task_id))
        heappush(self._events, (now_ms + delay_ms + self._jobs[name].run_ms, "exit", task.task_id))
        for reserved, reservation in self._state.jobs.reservations.by_job.items():
            starts_ms = getattr(reservation, "starts_ms", {})  # Release 1.0 has none.
            if reserved != name and task.agent_id in starts_ms:
                self._promised_ms[reserved, task.task_id] = starts_ms[task.agent_id]

    def _handle(self, event: str, name: str) -> None:
        cluster = self._cluster
        if event == "submit":
            cluster.submit(name=name, **self._jobs[name].fields)
            return
        task = cluster.registry.tasks.get(self._harness.TaskKey(self._harness.JOBS, name))
        if task is None:
            return  # It was stopped.
        if event == "run":
            cluster.report_from(task.agent_id, cluster.running_report(task))
            return
        cluster.end(name, wait_ms=0)
        job = self._jobs[name.partition(".")[0]]
        self._unfinished -= 1
        if not job.fields["gang"] or name.split(".")[1] == "0":  # A gang waits once.
            self._waits_ms[job.kind].append(self._launched_ms[name] - job.submitted_ms)
        within_day_ms = min(cluster.now_ms, DAY_MS) - min(cluster.now_ms - job.run_ms, DAY_MS)
        self._useful_cpu_ms += within_day_ms * job.fields["cpus"]

    def _find_delays(self) -> None:
        """Note the jobs that wait for nothing but backfilled tasks, and whether one is late."""
        for name, reservation in self._state.jobs.reservations.by_job.items():
            promises_ms = [
                self._promised_ms.get((name, task_id), 0)
                for agent_id in reservation.agents
                for task_id in self._cluster.running[agent_id]
            ]
            if not min(promises_ms, default=0):
                continue
            self._behind_backfill_ms += 1_000
            if min(promises_ms) < self._cluster.now_ms:
                self._delayed.add(name)


def main(seed: int, load: float, limited: float) -> None:
    sys.path.insert(0, str(Path.cwd()))
    harness = "tests.harness.leader.job_cluster"
    if not Path("tests/harness").exists():  # A checkout of 1.0.0.
        harness = "tests.master.job_cluster"
    jobs = list(draw_jobs(Random(seed), load, limited))
    print(json.dumps(Replay(importlib.import_module(harness), seed, jobs).run()))


if __name__ == "__main__":
    main(int(sys.argv[1]), *map(float, sys.argv[2:]))
