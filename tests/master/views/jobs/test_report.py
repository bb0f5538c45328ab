"""Reports and timelines of jobs."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.measured_exits import end, now
from tests.harness.leader.recorded_attempts import ENDED_MS, a_job_with, an_attempt
from tests.harness.steps import finish_steps
from trimast.master.registry.job_commands.submission import ControlJob, JobAction
from trimast.master.registry.jobs.attempts import ROWS_PER_PAGE, Attempt
from trimast.master.views.events import LogEvent, Subject
from trimast.master.views.history import ClusterHistory
from trimast.master.views.jobs import report as job_report
from trimast.master.views.jobs import timeline
from trimast.master.views.jobs.report import JobReport, report_job, started_at_ms
from trimast.master.views.jobs.timeline import Timeline, build_timeline
from trimast.model.agent_link import MachineReport, Pong, StarvedJob
from trimast.model.status_update import CallCounts, StatusReason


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
    cluster = start(cpus, count=count, at_most_once=True)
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


@pytest.mark.parametrize("count", [6, 60])
def test_the_quickest_instances_alone_give_no_estimate(count: int) -> None:
    cluster = start(cpus=6, count=count, at_most_once=True)
    cluster.wait(2_000)
    end(cluster, "job.0.0", 2_000)
    cluster.wait(1_500)
    assert report(cluster).timing.left_ms is None


def test_slots_that_stragglers_occupy_lengthen_the_estimate() -> None:
    cluster = start(cpus=4, count=60, at_most_once=True)
    for number in range(3, 10):
        cluster.wait(2_000)
        end(cluster, f"job.{number}.0", 2_000)
    cluster.wait(50)
    assert report(cluster).timing.left_ms == pytest.approx(50 * 2_000, rel=0.2)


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


def report_of(*attempts: Attempt, now_ms: int = ENDED_MS, **fields: Any) -> JobReport:
    registry, job = a_job_with(*attempts, **fields)
    return finish_steps(report_job(registry, job, None, now_ms))


def test_an_attempt_that_was_retried_still_counts() -> None:
    found = report_of(an_attempt(exit_code=1, peak_memory_bytes=4_096), an_attempt(attempt=1))
    assert found.sizing.peak_memory_bytes == 4_096
    assert [(group.count, group.retried) for group in found.failure_groups] == [(0, 1)]


def test_a_straggler_takes_twice_the_median_wherever_it_is_in_the_job() -> None:
    times_ms = [2_000] * ROWS_PER_PAGE + [3_999, 4_000]
    found = report_of(*(an_attempt(number, run_ms=ms) for number, ms in enumerate(times_ms)))
    assert found.durations is not None
    assert [straggler.run_ms for straggler in found.durations.stragglers] == [4_000]


@pytest.mark.parametrize(("done", "left_ms"), [(0, None), (20, 8_000)])
def test_the_time_left_follows_from_the_rate_of_calls(done: int, left_ms: int | None) -> None:
    registry, job = a_job_with(an_attempt(), count=2, calls=100)
    found = finish_steps(report_job(registry, job, CallCounts(done, 0), ENDED_MS))
    assert found.timing.left_ms == left_ms


def test_services_and_stalled_jobs_have_no_estimate() -> None:
    assert report_of(an_attempt(), count=3, now_ms=ENDED_MS + 5_000).timing.left_ms == 2_000
    assert report_of(an_attempt(), count=3, now_ms=ENDED_MS + 5_001).timing.left_ms is None
    assert report_of(an_attempt(), count=3, service=True).timing.left_ms is None


@pytest.mark.parametrize(("run_ms", "per_second"), [(2_999, 0.333), (3_000, 0.02)])
def test_only_short_attempts_have_a_recent_rate(run_ms: int, per_second: float) -> None:
    early = an_attempt(0, run_ms=run_ms, ended_at_ms=run_ms)
    assert report_of(early, an_attempt(1, run_ms=run_ms)).timing.per_second == per_second


@pytest.mark.parametrize(("age_ms", "left_ms"), [(400, 600), (2_000, 1_000), (2_001, None)])
def test_the_last_attempt_takes_the_mean_time_or_doubles_its_delay(
    age_ms: int, left_ms: int | None
) -> None:
    cluster = start(count=2)
    cluster.wait(100)
    end(cluster, "job.0.0", run_ms=1_000)
    job = cluster.job()
    now_ms = cluster.registry.task_of_instance(job.info.name, 1).launched_at_ms + age_ms
    assert finish_steps(report_job(cluster.registry, job, None, now_ms)).timing.left_ms == left_ms


def test_a_task_starts_when_it_is_reported_as_running() -> None:
    cluster = start()
    cluster.wait(100)
    [task] = cluster.registry.tasks.values()
    update = replace(cluster.running_report(task), timestamp_ms=now(cluster))
    cluster.report_from(task.agent_id, update)
    [task] = cluster.registry.tasks.values()
    assert started_at_ms(task) == update.timestamp_ms


@pytest.mark.parametrize(
    ("memory", "peak_mib", "requests"),
    [
        (228, 80, ["228 MiB"]),
        (227, 80, []),
        (400, 200, ["400 MiB"]),
        (399, 200, []),
        (79, 100, ["79 MiB"]),
        (80, 100, []),
        (1_024, 100, ["1 GiB"]),
    ],
)
def test_a_hint_about_memory_needs_a_clear_difference(
    memory: int, peak_mib: int, requests: list[str]
) -> None:
    found = report_of(an_attempt(peak_memory_bytes=peak_mib << 20, cpu_ms=2_000), memory=memory)
    openings = [hint.partition(",")[0] for hint in found.sizing.hints]
    assert openings == [f"requested {size} of memory" for size in requests]


@pytest.mark.parametrize(
    ("cpus", "run_ms", "cpu_ms", "advice"),
    [
        (0.5, 1_000, 50, ["--cpus 0.1 would be enough"]),
        (0.5, 999, 50, []),
        (0.4, 1_000, 50, []),
        (2, 1_000, 1_000, ["--cpus 1 would be enough"]),
        (2, 1_000, 600, ["--cpus 0.8 would be enough"]),
        (1, 1_000, 1_500, []),
        (1, 1_000, 1_510, ["reserve that with --cpus 2"]),
    ],
)
def test_a_hint_about_cpus_needs_a_clear_difference(
    cpus: float, run_ms: int, cpu_ms: int, advice: list[str]
) -> None:
    attempt = an_attempt(run_ms=run_ms, cpu_ms=cpu_ms, peak_memory_bytes=100 << 20)
    hints = report_of(attempt, cpus=cpus).sizing.hints
    assert [hint.partition("; ")[2] for hint in hints] == advice


@pytest.mark.parametrize(("offset", "advice"), [(1, "waited for a CPU"), (-1, "would be enough")])
def test_a_starved_job_is_not_told_to_request_less(offset: int, advice: str) -> None:
    cluster = start(memory=100)
    end(cluster, "job.0.0", peak_mib=90, cpu_ms=100)
    job = cluster.job()
    agents = cluster.leader.state.agents
    [link_id] = agents.links
    # A fence before the submission belongs to an earlier job of the same name.
    machine = MachineReport(starved_jobs=(StarvedJob(job.info.name, job.index + offset),))
    cluster.leader.handle(Pong(link_id, machine=machine), cluster.now_ms)
    cluster.leader.handle(Pong(link_id), cluster.now_ms)
    found = finish_steps(report_job(cluster.registry, job, None, now(cluster), agents))
    [hint] = found.sizing.hints
    assert advice in hint
