"""A reservation goes where its job starts first, and work that ends in time may use its room."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import an_agent
from tests.harness.leader.stepped_cluster import SteppedCluster, with_agents
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.scheduler import backfill
from trimast.master.leader.scheduler.memory.reservations import Purpose, Reservation
from trimast.master.leader.scheduler.reservations import RESERVE_AFTER_MS, maintain_reservations
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.job_commands.submission import ControlJob, JobAction
from trimast.master.registry.jobs.records import StopReason
from trimast.master.views.jobs.explanations import explanation
from trimast.model.ids import AgentId, JobName, TaskId, TaskKey
from trimast.model.jobs.choices import STOPPED_UPLOAD_MS
from trimast.model.jobs.info import JOBS
from trimast.model.task_lifecycle import TaskState

A1 = AgentId("a1")
WIDE = JobName("wide")
MINUTE_MS = 60_000
DAY_MS = 24 * 60 * MINUTE_MS


def skip(cluster: SteppedCluster, skipped_ms: int = 0) -> None:
    """Advance the clock without losing the agents, and let the leader catch up."""
    cluster.now_ms += skipped_ms
    cluster.leader.state.clock.uncounted_ms += skipped_ms
    cluster.wait(1_200)


def report_running(cluster: SteppedCluster) -> None:
    for task in list(cluster.registry.tasks.values()):
        if task.holds_resources and task.latest is None:
            cluster.report_from(task.agent_id, cluster.running_report(task))


def run(cluster: SteppedCluster, name: str, **fields: Any) -> None:
    cluster.submit(name=name, **fields)
    report_running(cluster)


def starve(cluster: SteppedCluster, **fields: Any) -> Reservation:
    name = cluster.submit(**{"name": WIDE, "cpus": 4, **fields})
    skip(cluster, RESERVE_AFTER_MS)
    return cluster.scheduler.reservations.by_job[name]


def with_an_hour_to_fill(**fields: Any) -> SteppedCluster:
    """Return a cluster whose only agent has three idle cores, and is needed in an hour."""
    cluster = with_agents(4)
    run(cluster, "long", time_limit="65m")
    starve(cluster, **fields)
    return cluster


def start_of(cluster: SteppedCluster) -> int:
    return cluster.scheduler.reservations.by_job[WIDE].starts_ms[A1]


def explain_start(cluster: SteppedCluster) -> str:
    lines = explanation(cluster.leader.state, cluster.job(WIDE))
    return next(line.strip() for line in lines if "expected start" in line)


@pytest.mark.parametrize("limit", [{}, {"time_limit": "10m"}])
def test_the_agent_with_a_task_for_a_week_is_not_reserved(limit: dict[str, str]) -> None:
    cluster = with_agents(4, 4)
    run(cluster, "long", time_limit="7d")
    run(cluster, "short", count=30, **limit)
    assert starve(cluster, priority=5).agents == {"a2": 1}
    for task_id in list(cluster.running[AgentId("a2")]):
        cluster.end(task_id)
    assert "wide.0.0" in cluster.all_running
    assert len(cluster.running[A1]) == 4


@pytest.mark.parametrize(
    ("fields", "starts"),
    [
        ({"time_limit": "59m"}, True),
        ({"time_limit": "59m", "gang": True, "count": 3}, True),
        ({"time_limit": "59m", "volumes": ["db:data:1M"]}, True),
        ({"time_limit": "50m", "results": "s3://bucket"}, True),
        ({}, False),
        ({"time_limit": "60m"}, False),
        ({"time_limit": "59m", "kill_grace": "2m"}, False),
        ({"time_limit": "59m", "results": "s3://bucket"}, False),
        ({"time_limit": "1m", "at_most_once": True}, False),
    ],
)
def test_only_work_that_is_gone_in_time_is_backfilled(fields: dict[str, Any], starts: bool) -> None:
    cluster = with_an_hour_to_fill()
    start_ms = start_of(cluster)
    run(cluster, "job", **fields)
    skip(cluster)
    assert ("job.0.0" in cluster.all_running) == starts
    assert start_of(cluster) == start_ms


def test_backfill_creates_no_volume_where_the_reserved_job_needs_one() -> None:
    cluster = with_an_hour_to_fill(volumes=["model:data:1M"])
    cluster.submit(time_limit="1m", volumes=["db:data:1M"])
    assert cluster.all_running == ["long.0.0"]


def test_backfill_leaves_the_reserved_quota_alone() -> None:
    cluster = with_an_hour_to_fill(role="team")
    cluster.set_role("team", limit="cpus:5")
    cluster.submit(role="team", count=3, time_limit="1m")
    cluster.submit(name="other", count=3, time_limit="1m")
    assert cluster.all_running == ["job.0.0", "long.0.0", "other.0.0", "other.1.0"]


def test_frameworks_get_no_reserved_room() -> None:
    cluster = with_an_hour_to_fill()
    cluster.framework_subscribes()
    assert not cluster.next_offer().resources.scalar_milli("cpus")
    cluster.submit(count=1_000, memory=10, time_limit="1s")
    cluster.end("job.0.0", "job.1.0", "job.2.0")
    assert len(cluster.all_running) == 4


def test_the_room_of_a_surge_is_not_lent() -> None:
    cluster = with_an_hour_to_fill()
    web = cluster.submit(name="web", service=True, cpus=4)
    cluster.reserve(web, Purpose.REPLACEMENT, "a1").awaits_slot = True
    cluster.submit(time_limit="1m")
    assert cluster.all_running == ["long.0.0"]


def test_nothing_is_preempted_for_the_sake_of_backfill() -> None:
    cluster = with_an_hour_to_fill()
    cluster.configure(preempt=True)
    run(cluster, "low", count=3, priority=-50, time_limit="30m")
    cluster.submit(time_limit="1m")
    skip(cluster, 2 * MINUTE_MS)
    assert not cluster.killed


def test_a_gang_lends_all_its_agents_until_the_last_is_free() -> None:
    cluster = with_agents(4, 4)
    run(cluster, "long", time_limit="65m")
    starve(cluster, gang=True, count=2)
    cluster.submit(cpus=4, time_limit="50m")
    assert list(cluster.running[AgentId("a2")]) == ["job.0.0"]


def test_explain_gives_the_expected_start() -> None:
    assert explain_start(with_an_hour_to_fill()) == (
        "expected start: by 1970-01-01T01:23Z, based on the time limits of running tasks"
    )


def test_nothing_is_backfilled_until_the_start_is_known() -> None:
    cluster = with_agents(4)
    run(cluster, "long", time_limit="7d")
    run(cluster, "endless")
    starve(cluster)
    cluster.submit(time_limit="1m")
    assert "job.0.0" not in cluster.all_running
    assert explain_start(cluster).startswith("expected start: unknown")
    cluster.end("endless.0.0", wait_ms=1_200)
    assert "job.0.0" in cluster.all_running


def test_a_time_limit_runs_from_the_start_of_the_process_and_through_a_pause() -> None:
    cluster = with_agents(4)
    cluster.submit(name="long", time_limit="1h")
    assert not starve(cluster).starts_ms
    report_running(cluster)
    end_ms = cluster.now_ms + 60 * MINUTE_MS + 35_000
    skip(cluster, MINUTE_MS)
    task = cluster.registry.tasks[TaskKey(JOBS, TaskId("long.0.0"))]
    cluster.report_from(A1, replace(cluster.running_report(task), is_paused=True))
    skip(cluster)
    assert start_of(cluster) == end_ms


@pytest.mark.parametrize("has_failover", [False, True])
def test_backfill_that_waits_for_its_inputs_returns_to_the_queue(has_failover: bool) -> None:
    cluster = with_an_hour_to_fill()
    start_ms = start_of(cluster)
    cluster.submit(time_limit="50m")
    task = cluster.registry.task_of_instance(JobName("job"), 0)
    cluster.report_from(A1, replace(cluster.running_report(task), state=TaskState.STARTING))
    cluster.submit(name="endless")
    skip(cluster, 9 * MINUTE_MS)
    assert not cluster.killed
    if has_failover:
        cluster.elect()
        cluster.wait(1_500)
        cluster.connect("a1", an_agent(cpus=4))
    skip(cluster, MINUTE_MS)
    assert cluster.killed == {"job.0.0"}
    assert start_of(cluster) == start_ms
    cluster.end("job.0.0", state=TaskState.KILLED)
    cluster.end("long.0.0")
    assert cluster.all_running == ["wide.0.0"]
    assert cluster.job().number_failed == 0


def test_backfill_that_starts_late_during_a_failover_is_stopped_in_time() -> None:
    cluster = with_an_hour_to_fill()
    start_ms = start_of(cluster)
    cluster.submit(time_limit="50m")
    skip(cluster)
    cluster.now_ms += 20 * MINUTE_MS
    cluster.elect()
    cluster.connect("a1", an_agent(cpus=4))
    report_running(cluster)
    skip(cluster, start_ms - cluster.now_ms - 40_000)
    assert start_of(cluster) == start_ms
    assert not cluster.killed
    cluster.wait(4_000)
    assert cluster.killed == {"job.0.0"}


def test_a_stopped_task_is_expected_to_store_its_results() -> None:
    cluster = with_agents(4)
    run(cluster, "long", time_limit="65m", results="s3://bucket", kill_grace="1m")
    starve(cluster)
    cluster.order(JobName("long"), JobAction.CANCEL)
    free_ms = cluster.now_ms + MINUTE_MS + STOPPED_UPLOAD_MS
    skip(cluster)
    assert start_of(cluster) >= free_ms


def test_a_slow_start_beside_the_reserved_room_is_not_counted_twice() -> None:
    cluster = with_agents(4, 5)
    run(cluster, "long")
    starve(cluster, gang=True, count=2)
    cluster.submit(time_limit="7d", kill_grace="10m")
    skip(cluster, MINUTE_MS)
    assert "job.0.0" in cluster.all_running
    assert not cluster.killed


def test_a_slow_upload_is_stopped_only_when_the_room_is_needed() -> None:
    cluster = with_an_hour_to_fill()
    start_ms = start_of(cluster)
    run(cluster, "job", time_limit="1m", results="s3://bucket", kill_grace="5m")
    skip(cluster, start_ms - cluster.now_ms - 5 * MINUTE_MS - 20_000)
    assert not cluster.killed
    cluster.wait(4_000)
    assert cluster.killed == {"job.0.0"}
    skip(cluster, 4 * MINUTE_MS)
    assert start_of(cluster) == start_ms


def test_a_slow_start_beside_the_reserved_room_is_left_alone() -> None:
    cluster = with_agents(4, 5)
    run(cluster, "long", time_limit="65m")
    starve(cluster, gang=True, count=2)
    cluster.submit(time_limit="7d")
    skip(cluster, MINUTE_MS)
    assert "job.0.0" in cluster.all_running
    assert not cluster.killed


def test_an_early_exit_advances_the_start_and_stops_no_running_backfill() -> None:
    cluster = with_an_hour_to_fill()
    run(cluster, "job", time_limit="10m")
    cluster.end("long.0.0", wait_ms=1_200)
    cluster.submit(name="next", time_limit="10m")
    assert cluster.all_running == ["job.0.0"]
    assert not cluster.killed


def test_a_start_in_flight_counts() -> None:
    cluster = with_an_hour_to_fill()
    cluster.holds_log = True
    cluster.submit(priority=1, time_limit="2h")
    cluster.release_one(cluster.held_back.pop())
    cluster.wait(2_200)
    assert start_of(cluster) > cluster.now_ms + 120 * MINUTE_MS


@pytest.mark.parametrize(
    ("limit", "agent"),
    [({"time_limit": "10m"}, "a2"), ({}, "a2"), ({"time_limit": "2h"}, "a1")],
)
def test_a_reservation_moves_to_a_better_place(limit: dict[str, str], agent: str) -> None:
    cluster = with_agents(4, 4)
    run(cluster, "long", cpus=3, time_limit="65m")
    run(cluster, "longer", cpus=3, time_limit="7d")
    reservation = starve(cluster)
    assert reservation.agents == {"a1": 1}
    run(cluster, "job", at_most_once=True, **limit)
    cluster.end("longer.0.0")
    skip(cluster, MINUTE_MS)
    skip(cluster)
    assert list(cluster.scheduler.reservations.by_agent) == [agent]
    assert [room.agent_id for room in cluster.job(WIDE).reserved] == [agent]


def test_backfill_does_not_starve_a_higher_priority() -> None:
    cluster = with_an_hour_to_fill()
    run(cluster, "job", count=9, time_limit="10m")
    starve(cluster, name="urgent", cpus=3, priority=5)
    for number in range(3):
        cluster.end(f"job.{number}.0")
    assert cluster.all_running == ["long.0.0", "urgent.0.0"]
    skip(cluster)
    assert WIDE in cluster.scheduler.reservations.by_job


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_search_takes_several_iterations(
    is_cancelled: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backfill, "FORECAST_MAX", 1)
    cluster = with_agents(4, 4, 4)
    for hours in (3, 1, 2):
        run(cluster, f"job{hours}", cpus=3, time_limit=f"{hours}h")
    cluster.skip_wait(cluster.submit(name=WIDE, cpus=4), RESERVE_AFTER_MS)
    for _ in range(2):
        cluster.step(maintain_reservations)
        assert cluster.continues_at_once(PeriodicTask.MAINTAIN_RESERVATIONS)
    if is_cancelled:
        cluster.decide(ControlJob(WIDE, JobAction.CANCEL))
    cluster.step(maintain_reservations)
    assert list(cluster.scheduler.reservations.by_agent) == ([] if is_cancelled else ["a2"])


def test_late_backfill_is_stopped_during_a_long_search(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backfill, "FORECAST_MAX", 1)
    cluster = with_agents(4, 4, 4, 4)
    run(cluster, "long", time_limit="65m")
    run(cluster, "longer", cpus=4, count=3, time_limit="7d")
    starve(cluster)
    name = cluster.submit(time_limit="50m")
    cluster.now_ms += 9 * MINUTE_MS
    assert not cluster.step(maintain_reservations)
    assert not cluster.step(maintain_reservations)
    cluster.now_ms += 2 * MINUTE_MS
    assert cluster.step(maintain_reservations) == [StopInstances(name, (0,), StopReason.PREEMPTED)]


def test_a_gang_leaves_an_idle_agent_to_others_if_enough_are_freed_together() -> None:
    cluster = with_agents(4, 4, 4)
    run(cluster, "long", cpus=4, count=2, time_limit="65m")
    starve(cluster, gang=True, count=2)
    cluster.submit(time_limit="7d")
    cluster.end("long.0.0", "long.1.0")
    assert cluster.all_running == ["job.0.0", "wide.0.0", "wide.1.0"]


@pytest.mark.parametrize("running", [{"time_limit": "1h"}, {}])
@pytest.mark.parametrize("small", [{"time_limit": "2h"}, {}, {"at_most_once": True}])
def test_small_jobs_use_what_the_reserved_job_will_not_need(
    running: dict[str, Any], small: dict[str, Any]
) -> None:
    cluster = with_agents(8)
    run(cluster, "long", cpus=5, **running)
    starve(cluster, cpus=5)
    run(cluster, "small", count=9, **small)
    skip(cluster)
    assert len(cluster.all_running) == 4
    cluster.end("long.0.0")
    assert cluster.all_running == ["small.0.0", "small.1.0", "small.2.0", "wide.0.0"]


def test_what_leaving_tasks_free_is_kept_for_the_reserved_job() -> None:
    cluster = with_agents(8)
    run(cluster, "long", cpus=2, count=3, time_limit="1h")
    starve(cluster, cpus=7)
    run(cluster, "small", count=9)
    for number in range(3):
        assert sum(task_id.startswith("small") for task_id in cluster.all_running) == 1
        cluster.end(f"long.{number}.0")
    assert cluster.all_running == ["small.0.0", "wide.0.0"]


def test_a_gang_lends_the_cores_that_it_will_not_need() -> None:
    cluster = with_agents(8, 8)
    run(cluster, "long", cpus=8, time_limit="1h")
    run(cluster, "short", cpus=2, time_limit="30m")
    starve(cluster, cpus=5, gang=True, count=2)
    run(cluster, "small", count=9)
    assert sum(task_id.startswith("small") for task_id in cluster.all_running) == 3


def test_nothing_is_lent_if_any_of_several_unlimited_tasks_may_end_the_wait() -> None:
    cluster = with_agents(8)
    run(cluster, "long", cpus=3, count=2)
    starve(cluster, cpus=5)
    run(cluster, "small")
    assert cluster.all_running == ["long.0.0", "long.1.0"]


@pytest.mark.parametrize(("running_limit", "holder"), [("1h", WIDE), ("1d", "short")])
def test_a_job_is_passed_over_for_longer_where_the_running_work_is_longer(
    running_limit: str, holder: str
) -> None:
    cluster = with_agents(8)
    run(cluster, "long", cpus=8, time_limit=running_limit)
    starve(cluster, time_limit="7d")
    skip(cluster, 30 * MINUTE_MS)
    cluster.submit(name="short", time_limit="1m")
    skip(cluster, RESERVE_AFTER_MS)
    assert list(cluster.scheduler.reservations.by_job) == [holder]


@pytest.mark.parametrize("has_failover", [False, True])
@pytest.mark.parametrize(
    ("older", "lead_ms", "younger", "first"),
    [
        ({"time_limit": "5h"}, MINUTE_MS, {"time_limit": "1h"}, "younger"),
        ({"time_limit": "7d"}, 10 * DAY_MS, {"time_limit": "1s"}, "older"),
        ({"time_limit": "7d", "priority": 1}, MINUTE_MS, {"time_limit": "1s"}, "older"),
        ({"priority": -1}, 20 * DAY_MS, {"time_limit": "7d"}, "younger"),
        ({}, MINUTE_MS, {"priority": 1, "role": "team"}, "older"),
        ({}, MINUTE_MS, {"cpus": 1}, "older"),
    ],
)
def test_the_next_reservation_goes_by_priority_and_then_by_target_start(
    older: dict[str, Any], lead_ms: int, younger: dict[str, Any], first: str, has_failover: bool
) -> None:
    cluster = with_agents(4)
    run(cluster, "long", cpus=4, time_limit="30d")
    starve(cluster, priority=1)
    cluster.submit(**{"name": "older", "cpus": 2, **older})
    skip(cluster, lead_ms)
    cluster.submit(**{"name": "younger", "cpus": 2, **younger})
    skip(cluster, RESERVE_AFTER_MS)
    if has_failover:
        cluster.elect()
        cluster.connect("a1", an_agent(cpus=4))
    skip(cluster)
    assert explain_start(cluster).startswith("expected start: by")  # Neither displaces it.
    cluster.order(WIDE, JobAction.CANCEL)
    skip(cluster)
    assert list(cluster.scheduler.reservations.by_job) == [first]


@pytest.mark.parametrize(
    ("waited_ms", "fields", "holder"),
    [
        (0, {}, "job"),
        (0, {"time_limit": "1h"}, WIDE),
        (0, {"time_limit": None}, WIDE),
        (0, {"priority": -1}, WIDE),
        (0, {"role": "team"}, WIDE),
        (120 * MINUTE_MS, {}, WIDE),
    ],
)
def test_a_shorter_peer_takes_a_reservation_over_only_while_explain_says_so(
    waited_ms: int, fields: dict[str, Any], holder: str
) -> None:
    cluster = with_agents(4, 4)
    run(cluster, "long", cpus=3, count=2, time_limit="7d")
    starve(cluster, time_limit="1h")
    skip(cluster, waited_ms)
    assert ("until 1970-01-01T01:17Z, a shorter job" in explain_start(cluster)) == (not waited_ms)
    cluster.submit(**{"cpus": 4, "time_limit": "1m", **fields})
    skip(cluster, RESERVE_AFTER_MS)
    assert list(cluster.scheduler.reservations.by_job) == [holder]


@pytest.mark.parametrize("result", [None, TaskState.FINISHED, TaskState.FAILED])
def test_the_wait_of_a_job_that_has_run_survives_a_failover(result: TaskState | None) -> None:
    cluster = with_agents(4)
    run(cluster, "long", cpus=3)
    run(cluster, WIDE, count=2, retries=1)
    if result is not None:
        cluster.submit(priority=1)
        cluster.end("wide.0.0", state=result)
    skip(cluster, RESERVE_AFTER_MS - MINUTE_MS)
    cluster.elect()
    cluster.connect("a1", an_agent(cpus=4))
    skip(cluster)
    assert not cluster.scheduler.reservations.by_job
    skip(cluster, MINUTE_MS)
    assert WIDE in cluster.scheduler.reservations.by_job


def test_a_wait_for_a_dependency_is_no_starvation() -> None:
    cluster = with_agents(4)
    run(cluster, "long")
    run(cluster, "first")
    cluster.submit(name=WIDE, cpus=4, after=["first"])
    skip(cluster, RESERVE_AFTER_MS)
    cluster.end("first.0.0", wait_ms=3_000)
    assert not cluster.scheduler.reservations.by_job
    skip(cluster, RESERVE_AFTER_MS)
    assert WIDE in cluster.scheduler.reservations.by_job


def test_no_pass_runs_while_starving_jobs_only_wait() -> None:
    cluster = with_an_hour_to_fill()
    cluster.submit(cpus=4)
    skip(cluster, RESERVE_AFTER_MS)
    cluster.wait(MINUTE_MS)
    due_ms = cluster.leader.state.due_ms[PeriodicTask.MAINTAIN_RESERVATIONS]
    assert due_ms > start_of(cluster) - MINUTE_MS
