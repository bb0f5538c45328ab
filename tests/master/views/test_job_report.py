"""Reports and timelines of jobs."""

from collections.abc import Generator
from typing import TypeVar

import pytest

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.measured_exits import end, now
from trimast.master.registry.jobs.submission import ControlJob, JobAction
from trimast.master.views import job_report, timeline
from trimast.master.views.events import LogEvent, Subject
from trimast.master.views.history import ClusterHistory
from trimast.master.views.job_definition import define_job
from trimast.master.views.job_report import JobReport, report_job
from trimast.master.views.timeline import Timeline, build_timeline
from trimast.model.status_update import StatusReason

T = TypeVar("T")


def finish_steps(steps: Generator[None, None, T]) -> T:
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result


def report(cluster: JobCluster) -> JobReport:
    return finish_steps(report_job(cluster.registry, cluster.job(), None, now(cluster)))


def start(cpus: int = 2, **fields: object) -> JobCluster:
    cluster = JobCluster()
    cluster.connect("a1", an_agent(cpus=cpus))
    cluster.submit(**fields)
    return cluster


def test_failures_are_grouped_by_status_and_line_whatever_its_numbers() -> None:
    cluster = start(cpus=6, count=6)
    end(cluster, "job.0.0")
    end(cluster, "job.1.0", error="no file in-1.csv", exit_code=2)
    for number in (2, 4):
        end(cluster, f"job.{number}.0", error=f"no file in-{number}.csv")
    end(cluster, "job.3.0", error="disk full")
    found = report(cluster)
    assert [(g.count, g.exit_code, g.last_error_line, g.numbers) for g in found.failure_groups] == [
        (2, 1, "no file in-2.csv", [2, 4]),
        (1, 2, "no file in-1.csv", [1]),
        (1, 1, "disk full", [3]),
    ]
    assert found.grid.cells == "dffffr"
    cluster.decide(ControlJob(cluster.job().info.name, JobAction.RETRY, only=bytes([0b10101])))
    assert [each.number for each in cluster.job().failures] == [1, 3]
    cluster.wait(50)
    found = report(cluster)
    assert found.grid.cells == "dfrfrr"
    assert [(g.count, g.retried) for g in found.failure_groups] == [(1, 0), (1, 0), (0, 2)]


@pytest.mark.parametrize(
    ("count", "cpus", "run_ms"), [(10, 2, 60_000), (9, 4, 5_000), (40, 3, 1_500), (60, 2, 400)]
)
def test_the_estimate_is_within_a_fifth_once_a_fifth_is_done(
    count: int, cpus: int, run_ms: int
) -> None:
    cluster = start(cpus, count=count, at_most_once=True)  # Nothing is prefetched.
    estimates: list[tuple[int, int | None]] = []
    while cluster.all_running:
        for _ in range(2):
            if cluster.job().done >= count / 5:
                estimates.append((now(cluster), report(cluster).timing.left_ms))
            cluster.wait(run_ms // 2)
        for task_id in cluster.all_running:
            end(cluster, task_id, run_ms)
        cluster.wait(10)
    ended_ms = cluster.job().ended_at_ms or 0
    assert estimates
    for at_ms, left_ms in estimates:
        assert left_ms == pytest.approx(ended_ms - at_ms, rel=0.2, abs=250)
    assert report(cluster).timing.left_ms is None


def test_stragglers_are_named_and_leave_no_estimate() -> None:
    cluster = start(cpus=5, count=5)
    cluster.wait(9_000)
    for number, run_ms in enumerate((1_000, 1_100, 1_200, 5_000)):
        end(cluster, f"job.{number}.0", run_ms)
    found = report(cluster)
    assert found.durations is not None
    assert (found.durations.median_ms, found.durations.max_ms) == (1_100, 5_000)
    assert (sum(found.durations.bins), found.durations.bins[-1]) == (4, 1)
    assert [(e.number, e.is_running) for e in found.durations.stragglers] == [(4, True), (3, False)]
    assert found.timing.left_ms is None


@pytest.mark.parametrize(
    ("memory", "peak_mib", "cpu_ms", "hints"),
    [
        (500, 400, 1_900, []),
        (
            500,
            140,
            2_000,
            ["requested 500 MiB of memory, used at most 140 MiB; --memory 192M would be enough"],
        ),
        (
            100,
            800,
            2_000,
            ["requested 100 MiB of memory, used at most 800 MiB; reserve it with --memory 1G"],
        ),
        (100, 90, 100, ["requested 1 CPU, used 0.05 on average; --cpus 0.1 would be enough"]),
        (100, 90, 7_800, ["requested 1 CPU, used 3.9 on average; reserve that with --cpus 4"]),
    ],
)
def test_sizing_hints(memory: int, peak_mib: int, cpu_ms: int, hints: list[str]) -> None:
    cluster = start(memory=memory)
    end(cluster, "job.0.0", peak_mib=peak_mib, cpu_ms=cpu_ms)
    assert report(cluster).sizing.hints == hints


def test_after_a_kill_for_memory_the_hint_never_suggests_less() -> None:
    cluster = start(memory=500, count=2)
    end(cluster, "job.0.0", peak_mib=10, cpu_ms=2_000)
    end(cluster, "job.1.0", error="x", reason=StatusReason.CONTAINER_LIMITATION_MEMORY)
    assert report(cluster).sizing.hints == [
        "attempts were killed for lack of memory; try --memory 1G"
    ]


def test_a_large_job_has_a_bounded_grid(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job_report, "CELLS_MAX", 3)
    cluster = start(cpus=5, count=9)
    end(cluster, "job.1.0", error="x")
    assert report(cluster).grid == job_report.Grid(3, "frw")


def draw(cluster: JobCluster, history: ClusterHistory, from_ms: int) -> Timeline:
    tasks, at_ms = list(cluster.registry.tasks.values()), now(cluster)
    steps = build_timeline(
        cluster.registry,
        history,
        [cluster.job()],
        tasks,
        from_ms=from_ms,
        to_ms=at_ms,
        agent_id="",
        now_ms=at_ms,
    )
    return finish_steps(steps)


def test_the_timeline_has_bars_or_else_the_load(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, history = start(count=3), ClusterHistory()
    begin_ms = now(cluster)
    cluster.wait(6_000)
    end(cluster, "job.0.0", 6_000, error="x")
    history.agent_changes.append(LogEvent(1, now(cluster), Subject.AGENT, "a1", "draining"))
    cluster.wait(6_000)
    drawn = draw(cluster, history, begin_ms)
    [lane] = drawn.lanes
    slots = {bar.task_id: (bar.slot, bar.result) for bar in lane.bars}
    assert slots == {"job.1.0": (0, "running"), "job.0.0": (1, "failed"), "job.2.0": (1, "running")}
    assert [each.kind for each in drawn.markers] == ["draining"]
    assert draw(cluster, history, begin_ms + 7_000).count == 2
    monkeypatch.setattr(timeline, "BARS_MAX", 2)
    [lane] = draw(cluster, history, begin_ms).lanes
    assert (lane.bars, lane.load[10], lane.load[-1], sum(lane.failures)) == ([], 2, 2, 1)


def test_the_definition_keeps_secrets() -> None:
    job = start(command="./a --key 1", env={"KEY": "2"}, time_limit="90s", outputs=["3"]).job()
    public = {
        "role": "*",
        "cpus": 1,
        "memory": 100,
        "count": 1,
        "time_limit": "90s",
        "strategy": "pack",
    }
    assert define_job(job, may_read_output=False) == public
    assert define_job(job, may_read_output=True) == {
        "command": "./a --key 1",
        "env": ["KEY"],
        "outputs": ("3",),
        **public,
    }
