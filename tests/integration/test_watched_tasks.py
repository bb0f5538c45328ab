"""Checks and time limits with real processes, and an agent that is killed in the middle."""

import asyncio
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.cluster.status_recorder import Recorder
from trimast.framework import (
    Check,
    CheckResult,
    CommandInfo,
    FrameworkInfo,
    HealthCheck,
    Probe,
    ProbeKind,
    SchedulerDriver,
    StatusReason,
    TaskState,
    command_task,
)
from trimast.local.lifecycle import cluster_in, kill_member, start_one


def probe(line: str) -> Check:
    command = Probe(ProbeKind.COMMAND, CommandInfo(line))
    return Check(command, delay_ms=0, interval_ms=100, timeout_ms=5_000)


@pytest.mark.long
def test_tasks_are_checked_again_after_their_agent_was_killed(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=1, agents=1)
    is_ill = tmp_path / "ill"
    ill = HealthCheck(probe(f"test ! -e {is_ill}"), failures_max=2, grace_ms=0)
    scheduler = Recorder(
        [
            command_task("ill", "sleep 1000", health_check=ill),
            command_task("long", "sleep 1000", max_completion_ms=4_000),
            command_task("checked", "sleep 1000", check=probe("exit 7")),
        ]
    )

    async def main() -> None:
        framework = FrameworkInfo(name="watched", checkpoint=True, failover_timeout_ms=60_000)
        async with SchedulerDriver(scheduler, framework, cluster.master_addresses):
            await scheduler.until(TaskState.RUNNING, "ill", "long", "checked")
            await scheduler.until_true(lambda: scheduler.updates["ill"][-1].healthy is True)
            kill_member(cluster, "a1")
            start_one(cluster_in(cluster.directory), "a1")
            is_ill.touch()
            await scheduler.until(TaskState.KILLED, "ill")
            await scheduler.until(TaskState.FAILED, "long")
            seven = CheckResult(ProbeKind.COMMAND, exit_code=7)
            await scheduler.until_true(lambda: scheduler.updates["checked"][-1].check == seven)

    asyncio.run(main())
    assert [update.healthy for update in scheduler.updates["ill"]][-3:] == [True, False, False]
    assert scheduler.updates["long"][-1].reason is StatusReason.MAX_COMPLETION_TIME_REACHED
