"""A frozen leader keeps its connections; its clients still change to the next leader."""

import asyncio
import os
import signal
from collections.abc import Sequence

import pytest

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.conditions import until
from trimast.framework import (
    Offer,
    Scheduler,
    SchedulerDriver,
    StatusUpdate,
    TaskState,
    command_task,
)
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.net.grpc import channel as grpc_channel

pytestmark = pytest.mark.long

FREEZES = 5
RARE_HEARTBEATS = (
    "[master]\nheartbeat_ms = 60000\nagent_ping_ms = 60000\nagent_timeout_ms = 120000\n"
)


class OneAfterTheOther(Scheduler):
    """Runs one short task after the other.

    Attributes:
        started: The ids of the tasks that were reported as running.
    """

    def __init__(self) -> None:
        self.started: set[str] = set()
        self._launched = 0
        self._is_busy = False

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        for offer in offers:
            if self._is_busy:
                driver.decline(offer, refuse_ms=0)
                continue
            self._is_busy = True
            self._launched += 1
            task = command_task(f"t{self._launched}", ["true"], cpus=0.1, mem_mib=16)
            driver.launch(offer, [task], refuse_ms=0)

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        if update.state is TaskState.RUNNING:
            self.started.add(update.task_id)
        elif update.state.is_terminal or update.state is TaskState.UNKNOWN:
            self._is_busy = False
            driver.revive()

    async def wait_for_starts(self, count: int) -> None:
        total = len(self.started) + count
        await until(lambda: len(self.started) >= total, within_s=60)


async def freeze_leader_until_tasks_start(
    cluster: ClusterFile, scheduler: OneAfterTheOther
) -> None:
    leader = await leader_of(cluster, 10)
    assert leader.process is not None
    await scheduler.wait_for_starts(1)
    os.kill(leader.process.pid, signal.SIGSTOP)
    try:
        # The frozen leader may still have launched the first task, but not the second.
        await scheduler.wait_for_starts(2)
    finally:
        os.kill(leader.process.pid, signal.SIGCONT)


def test_tasks_start_again_long_before_a_heartbeat_is_late(
    start_cluster: StartCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Without keepalives and heartbeats, only news of the election makes the framework move.
    options = dict(grpc_channel.CHANNEL_OPTIONS) | {"grpc.keepalive_time_ms": 3_600_000}
    monkeypatch.setattr(grpc_channel, "CHANNEL_OPTIONS", tuple(options.items()))
    cluster = start_cluster(masters=3, agents=2, settings=RARE_HEARTBEATS)

    async def story() -> None:
        scheduler = OneAfterTheOther()
        async with (
            asyncio.timeout(100),
            SchedulerDriver(scheduler, "steady", cluster.master_addresses),
        ):
            for _ in range(FREEZES):
                await freeze_leader_until_tasks_start(cluster, scheduler)

    asyncio.run(story())
