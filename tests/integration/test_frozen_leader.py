"""A frozen leader keeps its connections; its clients still change to the next leader."""

import asyncio
import os
import signal
import time
from collections.abc import Sequence

import pytest

from tests.harness.cluster.local_cluster import StartCluster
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

pytestmark = pytest.mark.long

FREEZES = 5
RARE_HEARTBEATS = (
    "[master]\nheartbeat_ms = 60000\nagent_ping_ms = 60000\nagent_timeout_ms = 120000\n"
)
KEEPALIVE_S = 5.0
"""After this silence, gRPC closes the connection of a framework."""


class OneAfterTheOther(Scheduler):
    """Runs one short task after the other.

    Attributes:
        started_s: when each task was first reported as running.
    """

    def __init__(self) -> None:
        self.started_s: list[float] = []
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
            self.started_s.append(time.monotonic())
        elif update.state.is_terminal or update.state is TaskState.UNKNOWN:
            self._is_busy = False
            driver.revive()

    async def next_start_s(self) -> float:
        count = len(self.started_s)
        while len(self.started_s) == count:  # noqa: ASYNC110 - tasks start thousands of times
            await asyncio.sleep(0.002)
        return self.started_s[-1]


async def seconds_without_work(cluster: ClusterFile, scheduler: OneAfterTheOther) -> float:
    """Time from freezing the leader to the next start of a task."""
    leader = await leader_of(cluster, 10)
    assert leader.process is not None
    await scheduler.next_start_s()
    frozen_s = time.monotonic()
    os.kill(leader.process.pid, signal.SIGSTOP)
    try:
        # Messages from before that moment may still arrive.
        while (started_s := await scheduler.next_start_s()) < frozen_s + 0.1:
            pass
        return started_s - frozen_s
    finally:
        os.kill(leader.process.pid, signal.SIGCONT)


def test_tasks_start_again_long_before_a_heartbeat_is_late(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=3, agents=2, settings=RARE_HEARTBEATS)

    async def story() -> list[float]:
        scheduler = OneAfterTheOther()
        async with (
            asyncio.timeout(100),
            SchedulerDriver(scheduler, "steady", cluster.master_addresses),
        ):
            return [await seconds_without_work(cluster, scheduler) for _ in range(FREEZES)]

    took_s = sorted(asyncio.run(story()))
    # No timeout of a client has expired by then, so the clients have learned of the election.
    assert took_s[FREEZES // 2] < 0.8 * KEEPALIVE_S, took_s
