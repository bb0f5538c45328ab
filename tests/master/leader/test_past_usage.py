"""Those who have used the cluster lately come after those who have not."""

from dataclasses import replace

import pytest

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.led_cluster import SETTINGS
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.roles import HALF_LIVES, RECOUNT_INTERVAL_MS
from trimast.master.registry.cluster.usage import UsageKey, record_usage
from trimast.model.resources import Resources
from trimast.model.units import DAY_MS

CORE = Resources.of({"cpus": 1_000, "mem": 1_000_000})
WEEK_MS = 7 * DAY_MS


def a_cluster_after_a_week(role: str, client: str, *, half_life_ms: int = WEEK_MS) -> JobCluster:
    """One core, which this client has used for a week."""
    settings = replace(SETTINGS, share_half_life_ms=half_life_ms)
    cluster = JobCluster(settings=settings, now_ms=8 * DAY_MS)
    wall_ms = cluster.leader.state.wall_ms(cluster.now_ms)
    use = UsageKey(role, client, "before")
    record_usage(cluster.registry.usage, use, CORE, wall_ms - WEEK_MS, wall_ms)
    cluster.elect("m2")
    cluster.connect("a1", an_agent(cpus=1))
    cluster.submit(name="now")
    cluster.wait(RECOUNT_INTERVAL_MS)
    return cluster


@pytest.mark.usefixtures("rare_ticks")
def test_a_role_that_was_busy_comes_after_one_that_was_not() -> None:
    cluster = a_cluster_after_a_week("a", "")
    cluster.submit(name="a", role="a")
    cluster.submit(name="b", role="b")
    cluster.end("now.0.0")
    assert cluster.all_running == ["b.0.0"]


@pytest.mark.usefixtures("rare_ticks")
def test_past_use_can_be_ignored() -> None:
    cluster = a_cluster_after_a_week("a", "", half_life_ms=0)
    cluster.submit(name="a", role="a")
    cluster.submit(name="b", role="b")
    cluster.end("now.0.0")
    assert cluster.all_running == ["a.0.0"]


@pytest.mark.usefixtures("rare_ticks")
def test_a_week_at_full_use_counts_like_half_of_it_now() -> None:
    cluster = a_cluster_after_a_week("a", "ann")
    [(key, past)] = cluster.leader.state.past_usage.items()
    assert key == ("a", "ann")
    assert 400 < past["cpus"] < 600


@pytest.mark.parametrize(("days", "counts"), [(HALF_LIVES, True), (HALF_LIVES + 1, False)])
def test_usage_is_forgotten_after_several_half_lives(days: int, counts: bool) -> None:
    settings = replace(SETTINGS, share_half_life_ms=DAY_MS)
    cluster = JobCluster(settings=settings, now_ms=days * DAY_MS)
    record_usage(cluster.registry.usage, UsageKey("a", "ann", "before"), CORE, 1_000, 61_000)
    cluster.wait(1_100)
    assert bool(cluster.leader.state.past_usage) is counts
    assert PeriodicTask.COUNT_PAST_USAGE in cluster.leader.state.due_ms


@pytest.mark.parametrize("error_days", [-5, 7, 10_000])
@pytest.mark.usefixtures("rare_ticks")
def test_a_wrong_clock_changes_neither_usage_nor_its_decay(error_days: int) -> None:
    plain = a_cluster_after_a_week("a", "ann")
    skewed = a_cluster_after_a_week("a", "ann")
    skewed.set_clock(error_days * DAY_MS)
    for cluster in (plain, skewed):
        cluster.end("now.0.0")
        cluster.wait(RECOUNT_INTERVAL_MS)
    assert skewed.registry.usage == plain.registry.usage
    assert skewed.leader.state.past_usage == plain.leader.state.past_usage
