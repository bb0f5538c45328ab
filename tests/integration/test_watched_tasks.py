"""Checks and time limits with real processes, and an agent that is killed in the middle."""

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path

from tests.integration.conftest import StartCluster
from trimast.framework import (
    Check,
    CheckResult,
    CommandInfo,
    FrameworkInfo,
    HealthCheck,
    Offer,
    Probe,
    ProbeKind,
    Scheduler,
    SchedulerDriver,
    StatusReason,
    StatusUpdate,
    TaskInfo,
    TaskState,
    command_task,
)
from trimast.local.lifecycle import cluster_in, kill_member, start_one

WAIT_MAX_S = 40


class Recorder(Scheduler):
    def __init__(self, tasks: list[TaskInfo]) -> None:
        self.tasks = tasks
        self.updates: dict[str, list[StatusUpdate]] = {task.task_id: [] for task in tasks}
        self.is_launched = False
        self.changed = asyncio.Condition()

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        for offer in offers:
            if self.is_launched:
                driver.decline(offer)
            else:
                self.is_launched = True
                driver.launch(offer, self.tasks)

    async def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        async with self.changed:
            self.updates[update.task_id].append(update)
            self.changed.notify_all()

    async def until(self, state: TaskState, *names: str) -> None:
        def is_there() -> bool:
            return all(any(u.state is state for u in self.updates[name]) for name in names)

        await self.until_true(is_there)

    async def until_true(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(WAIT_MAX_S), self.changed:
            await self.changed.wait_for(condition)


def probe(line: str) -> Check:
    command = Probe(ProbeKind.COMMAND, CommandInfo(line))
    return Check(command, delay_ms=0, interval_ms=100, timeout_ms=5_000)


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
