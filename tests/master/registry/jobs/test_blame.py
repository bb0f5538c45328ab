"""A failure of the platform has its own end reason, and uses up no retry."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.fleet_cluster import FIRST, REBOOTED, with_job
from tests.harness.leader.led_cluster import AGENT
from trimast.master.registry.jobs.attempts import BLAME, EndReason
from trimast.master.registry.jobs.lifecycle import (
    HEALTHY_MS,
    LOSSES_MAX,
    AttemptOutcome,
    FinishedAttempt,
    next_step,
)
from trimast.master.registry.jobs.records import Instance
from trimast.model.agent import Incarnation
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

LAUNCHER_DIED = {"state": TaskState.FAILED, "reason": StatusReason.EXECUTOR_TERMINATED}


def test_every_end_reason_is_blamed_on_somebody() -> None:
    assert set(BLAME) == set(EndReason)


@pytest.mark.parametrize(
    ("incarnation", "report", "reason", "is_failed"),
    [
        (FIRST, {"signal": 15}, EndReason.AGENT_STOPPED, False),
        (REBOOTED, {"signal": 15}, EndReason.AGENT_STOPPED, False),
        (REBOOTED, {}, EndReason.MACHINE_RESTARTED, False),
        (FIRST, LAUNCHER_DIED, EndReason.LAUNCHER_FAILED, False),
        (FIRST, {"reason": None}, EndReason.LOST, False),
        (FIRST, {"state": TaskState.FAILED, "reason": None}, EndReason.LOST, True),
    ],
)
def test_a_job_without_retries_survives_the_platform(
    incarnation: Incarnation, report: dict[str, Any], reason: EndReason, is_failed: bool
) -> None:
    cluster = with_job(retries=0)
    cluster.reconnect(incarnation)
    cluster.lose(**report)
    assert cluster.latest_attempt().reason is reason
    assert bool(cluster.job().failed) is is_failed


def test_an_at_most_once_instance_is_not_repeated_after_a_stop() -> None:
    cluster = with_job(at_most_once=True)
    cluster.lose(signal=15)
    assert cluster.job().failed


@pytest.mark.parametrize(
    ("reason", "before", "ran_ms", "after", "backs_off"),
    [
        (EndReason.LOST, LOSSES_MAX - 2, 0, LOSSES_MAX - 1, False),
        (EndReason.LOST, LOSSES_MAX - 1, HEALTHY_MS - 1, LOSSES_MAX, True),
        (EndReason.LOST, LOSSES_MAX - 1, HEALTHY_MS, 1, False),
        (EndReason.AGENT_STOPPED, LOSSES_MAX, 0, LOSSES_MAX, False),
    ],
)
def test_frequent_losses_only_cause_a_backoff(
    reason: EndReason, before: int, ran_ms: int, after: int, backs_off: bool
) -> None:
    cluster = with_job(retries=0)
    job = cluster.job().info
    instance = replace(cluster.registry.jobs.instances[job.name][0], losses=before)
    finished = FinishedAttempt(AttemptOutcome.LOST, AGENT, ran_ms, at_ms=1_000, reason=reason)
    waiting = next_step(job, 0, instance, finished)
    assert isinstance(waiting, Instance)
    assert (waiting.losses, waiting.failures) == (after, 0)
    assert (waiting.not_before_ms > finished.at_ms) is backs_off
