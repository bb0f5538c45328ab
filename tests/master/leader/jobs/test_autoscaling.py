"""Services scale with the CPU use that their agents report."""

import math
from collections.abc import Callable
from itertools import pairwise

import pytest

from tests.harness.leader.job_cluster import an_agent
from tests.harness.leader.service import Service
from trimast.master.leader.effects import LeaderEffect
from trimast.master.registry.jobs.submission import ScaleJob
from trimast.master.views.job_rows import explanation
from trimast.model.agent_link import LinkId, Pong, TaskSample
from trimast.model.ids import JobName, TaskId
from trimast.model.jobs.parser import job_from_fields
from trimast.model.status_update import NO_CALLS

WEB = JobName("web")
AGENT = an_agent(cpus=60, mem_mib=9_000)


class LoadedService(Service):
    """Its instances share a load in CPUs. Each can use one CPU, and reports only after 20 s."""

    load = 0.0

    def _answer_ping(self, link_id: LinkId) -> list[LeaderEffect]:
        each = round(1000 * min(1, self.load / max(1, len(self.all_running))))
        before_ms = self.leader.state.wall_ms(self.now_ms) - 20_000
        tasks = (t for t in self.registry.tasks.values() if t.launched_at_ms <= before_ms)
        samples = tuple(TaskSample(TaskId(t.info.task_id), NO_CALLS, each) for t in tasks)
        return self.leader.handle(Pong(link_id, samples), self.now_ms)

    def follow(self, load: Callable[[int], float], seconds: int) -> list[tuple[int, int]]:
        """Return the second and the new count of each change."""
        changes: list[tuple[int, int]] = []
        for second in range(0, seconds, 5):
            self.load, before = load(second), self.job(WEB).info.count
            self.settle(100)
            self.wait(4_900)
            if self.job(WEB).info.count != before:
                changes.append((second, self.job(WEB).info.count))
        return changes


def start(count: int) -> LoadedService:
    cluster = LoadedService()
    cluster.connect("a1", AGENT)
    cluster.deploy(count=count, scale={"min": 2, "max": 50, "cpu": 0.6})
    assert cluster.follow(lambda _: 0.63 * count, 60) == []
    return cluster


@pytest.mark.parametrize("count", [2, 4])
def test_a_tenfold_load_is_met_in_three_steps(count: int) -> None:
    cluster = start(count)
    changes = cluster.follow(lambda _: 6.0 * count, 200)
    assert len(changes) <= 3
    assert changes[-1][1] >= 10 * count
    assert cluster.job(WEB).version == 1


@pytest.mark.parametrize(("period_s", "amplitude"), [(40, 0.5), (240, 0.3), (700, 0.4)])
@pytest.mark.heavy
def test_an_oscillating_load_changes_the_count_at_most_once_in_five_minutes(
    period_s: int, amplitude: float
) -> None:
    cluster = start(10)
    changes = cluster.follow(
        lambda s: 6 + 6 * amplitude * math.sin(2 * math.pi * s / period_s), 900
    )
    assert changes
    assert all(after[0] - before[0] >= 300 for before, after in pairwise(changes))


def test_the_count_falls_only_after_five_stable_minutes_with_one_leader() -> None:
    cluster = start(10)
    assert cluster.follow(lambda _: 0.1, 240) == []
    assert "2 would be enough" in explanation(cluster.leader.state, cluster.job(WEB))[-1]
    cluster.elect("m2")
    cluster.connect("a1", AGENT)
    [(second, count)] = cluster.follow(lambda _: 0.1, 350)
    assert (second >= 300, count) == (True, 2)


def test_an_update_keeps_the_count_and_a_user_must_stay_within_the_bounds() -> None:
    cluster = start(10)
    cluster.deploy("v2", count=None, scale={"min": 2, "max": 8})
    assert cluster.job(WEB).info.count == 8
    assert "its `scale` allows 2 to 8" in str(cluster.decide(ScaleJob(WEB, 0)))


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"scale": {"min": 3, "max": 2}}, r"scale.max: must be at least `min` \(3\).*example"),
        ({"scale": {"min": 3}}, "scale.max: is required"),
        ({"scale": {"max": 2, "cpu": 60}}, "scale.cpu: must be"),
        ({"scale": {"max": 2}, "count": 3}, "count: must be 1 to 2"),
        ({"scale": {"max": 2}, "service": False}, "scale: needs `service`"),
        ({"count": 0, "service": False}, "count: only a service"),
    ],
)
def test_invalid_settings_are_refused(fields: dict[str, object], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        job_from_fields({"command": "x", "service": True, **fields})
