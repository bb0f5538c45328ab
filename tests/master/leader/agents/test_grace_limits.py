"""A drain with `max_grace_period` shortens the grace periods on its agent."""

import pytest

from tests.harness.leader.fleet_cluster import with_job
from tests.harness.leader.led_cluster import AGENT, orders_in
from trimast.master.leader.effects import LeaderEffect
from trimast.master.registry.cluster.agents import DrainAgent
from trimast.master.registry.jobs.submission import ControlJob, JobAction
from trimast.master.registry.records import Drain
from trimast.model.agent_link import KillTask
from trimast.model.ids import JobName


def grace_periods(effects: list[LeaderEffect]) -> list[int | None]:
    return [kill.grace_ms for kill in orders_in(effects, KillTask)]


@pytest.mark.parametrize(("limit_ms", "grace_ms"), [(0, 0), (4_999, 4_999), (5_001, 5_000)])
def test_a_limit_applies_to_pending_kills_and_survives_a_failover(
    limit_ms: int, grace_ms: int
) -> None:
    cluster = with_job(kill_grace="5s")
    cluster.order(JobName("job"), JobAction.CANCEL)
    drain = DrainAgent(AGENT, Drain(0, grace_max_ms=limit_ms))
    assert grace_periods(cluster.decide(drain)) == [grace_ms]
    cluster.elect()
    assert grace_periods(cluster.hello()) == [grace_ms]


def test_a_limit_ends_with_its_drain() -> None:
    cluster = with_job(kill_grace="5s")
    cluster.decide(DrainAgent(AGENT, Drain(None, grace_max_ms=0)))
    cluster.decide(DrainAgent(AGENT, None))
    cluster.decide(ControlJob(JobName("job"), JobAction.CANCEL))
    assert grace_periods(cluster.wait(50)) == [None]
