"""Runs a drill: starts long-running tasks, kills leaders or agents, and checks the tasks."""

import asyncio
import signal
import time
import uuid
from collections.abc import Callable
from contextlib import AsyncExitStack
from random import Random
from types import TracebackType
from typing import Final, Self

from trimast.cli.drilling.holder import DrillScheduler
from trimast.cli.drilling.report import AgentTrial, Trial
from trimast.cli.drilling.task_ledger import AffectedTasks, find_affected_tasks, read_ledger
from trimast.cli.local_cluster.cluster_file import ClusterFile
from trimast.cli.local_cluster.failing_over import fail_over
from trimast.cli.local_cluster.leader import leader_of
from trimast.cli.local_cluster.lifecycle import StartFailed, kill_member, start_one
from trimast.cli.local_cluster.processes import ProcessMark, launchers_under, send
from trimast.cli.local_cluster.starting import wait_until_serving
from trimast.framework import SchedulerDriver

POLL_S: Final = 0.01
START_TIMEOUT_S: Final = 60.0
TRIAL_TIMEOUT_S: Final = 60.0


class DrillFailed(Exception):
    """A step of the drill timed out. The message names the step."""


class Drill:
    """Keeps tasks running on a local cluster while its processes are killed.

    Args:
        count: number of long-running tasks.
        show: called with a description of each step.
    """

    def __init__(self, cluster: ClusterFile, count: int, *, show: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._show = show
        self._ledger = cluster.folder / f"drill-{uuid.uuid4().hex[:8]}.ledger"
        self._holder = DrillScheduler(count, self._ledger)
        self._driver = SchedulerDriver(self._holder, "drill", cluster.master_addresses)
        self._first: dict[str, ProcessMark] = {}
        self._known = AffectedTasks()
        self._random = Random()
        self._stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        await self._stack.enter_async_context(self._driver)
        try:
            async with asyncio.timeout(START_TIMEOUT_S):
                await self._holder.all_running()
                while not self._all_in_ledger():  # noqa: ASYNC110 - others write that file
                    await asyncio.sleep(POLL_S)
        except TimeoutError:
            await self.__aexit__(None, None, None)
            running, wanted = len(self._holder.running), len(self._holder.names)
            raise DrillFailed(
                f"only {running} of {wanted} tasks are running; terminated: "
                f"{self._holder.ended or 'none'}"
            ) from None
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self._stack.__aexit__(kind, error, traceback)
        self._ledger.unlink(missing_ok=True)

    async def trial(self) -> Trial:
        """Kill the leader, measure the failover, and restart the killed master.

        Raises:
            DrillFailed: a step took longer than a minute.
        """
        leader = await leader_of(self._cluster, START_TIMEOUT_S)
        waiting_for = "a new leader"
        self._holder.expect_offer()
        self._show(f"killing {leader.id}")
        try:
            async with asyncio.timeout(TRIAL_TIMEOUT_S):
                failover = await fail_over(self._cluster, leader)
                waiting_for = "an offer"
                offer_ms = await self._holder.wait_for_offer()
                waiting_for = "all masters to be in sync again"
                self._show(f"{failover.leader} leads; starting {leader.id} again")
                self._cluster = start_one(self._cluster, leader.id)
                self._cluster = await wait_until_serving(self._cluster, TRIAL_TIMEOUT_S)
        except (TimeoutError, StartFailed) as error:
            raise DrillFailed(f"still waiting for {waiting_for}: {error}") from error
        affected = self._newly_affected()
        return Trial(
            kill_to_leader_s=failover.leader_s,
            kill_to_commit_s=failover.commit_s,
            kill_to_offer_s=(offer_ms - failover.killed_ms) / 1000,
            tasks_lost=len(affected.lost),
            tasks_doubled=len(affected.doubled),
            tasks_restarted=len(affected.restarted),
        )

    async def agent_trial(self, *, with_launcher: bool) -> AgentTrial:
        """Kill an agent, with its launcher or alone, and start it again.

        Raises:
            DrillFailed: it is not registered again within a minute.
        """
        agent = self._random.choice(self._cluster.agents)
        self._show(f"killing {agent.id}")
        killed_s = time.monotonic()
        kill_member(self._cluster, agent.id)
        if with_launcher:
            for launcher in launchers_under(self._cluster.folder / agent.id):
                send(launcher, signal.SIGKILL)
        try:
            self._cluster = start_one(self._cluster, agent.id)
            self._cluster = await wait_until_serving(self._cluster, TRIAL_TIMEOUT_S)
        except StartFailed as error:
            raise DrillFailed(f"still waiting for {agent.id} to come back: {error}") from error
        back_s = time.monotonic() - killed_s
        affected = self._newly_affected()
        return AgentTrial(
            round(back_s, 6), len(affected.lost), len(affected.doubled), len(affected.restarted)
        )

    def _all_in_ledger(self) -> bool:
        starts = read_ledger(self._ledger)
        self._first = {name: starts[name][-1] for name in self._holder.names if name in starts}
        return len(self._first) == len(self._holder.names)

    def _newly_affected(self) -> AffectedTasks:
        found = find_affected_tasks(self._first, read_ledger(self._ledger))
        # A running task that the masters report as terminated is also lost.
        lost = found.lost | frozenset(self._holder.ended)
        known, self._known = self._known, AffectedTasks(lost, found.doubled, found.restarted)
        return AffectedTasks(
            lost - known.lost,
            found.doubled - known.doubled,
            found.restarted - known.restarted,
        )
