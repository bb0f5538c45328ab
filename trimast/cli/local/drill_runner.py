"""Runs a drill: starts long-running tasks, kills leaders or agents, and verifies the tasks."""

import asyncio
import math
import signal
import time
import uuid
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from random import Random
from statistics import median
from types import TracebackType
from typing import Final, Self

from trimast.framework import (
    NEVER_RAN,
    Offer,
    Scheduler,
    SchedulerDriver,
    StatusUpdate,
    TaskInfo,
    TaskState,
    command_task,
)
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import fail_over, leader_of
from trimast.local.lifecycle import StartFailed, kill_member, start_one
from trimast.local.processes import ProcessIdentity, is_alive, launchers_under, send
from trimast.local.startup import wait_until_serving
from trimast.process.clock import wall_ms


@dataclass(frozen=True, slots=True)
class Trial:
    """The result of killing one leader: recovery times, and the newly affected tasks."""

    kill_to_leader_s: float
    kill_to_commit_s: float
    kill_to_offer_s: float
    tasks_lost: int
    tasks_doubled: int
    tasks_restarted: int


@dataclass(frozen=True, slots=True)
class AgentTrial:
    """The result of killing one agent: the time until it reregistered, and the affected tasks."""

    kill_to_back_s: float
    tasks_lost: int
    tasks_doubled: int
    tasks_restarted: int


def agent_summary_of(trials: Sequence[AgentTrial]) -> dict[str, float | int]:
    backs = [trial.kill_to_back_s for trial in trials]
    return {
        "back_p50_s": round(median(backs), 6),
        "back_p99_s": nearest_rank(backs, 0.99),
        **_count_affected(trials),
    }


def summary_of(trials: Sequence[Trial]) -> dict[str, float | int]:
    commits = [trial.kill_to_commit_s for trial in trials]
    offers = [trial.kill_to_offer_s for trial in trials]
    return {
        "commit_p50_s": round(median(commits), 6),
        "commit_p99_s": nearest_rank(commits, 0.99),
        "offer_p50_s": round(median(offers), 6),
        "offer_p99_s": nearest_rank(offers, 0.99),
        **_count_affected(trials),
    }


def nearest_rank(values: Sequence[float], part: float) -> float:
    """Return the nearest-rank percentile, which the fraction `part` of values do not exceed."""
    return sorted(values)[max(0, math.ceil(part * len(values)) - 1)]


def _count_affected(trials: Sequence[Trial] | Sequence[AgentTrial]) -> dict[str, int]:
    return {
        "lost": sum(trial.tasks_lost for trial in trials),
        "doubled": sum(trial.tasks_doubled for trial in trials),
        "restarted": sum(trial.tasks_restarted for trial in trials),
    }


TASK_SCRIPT: Final = (
    # Fields of /proc/self/stat: 22 is the start time. `exec` keeps both numbers.
    'set -- $(cat /proc/$$/stat); echo "$TASK_NAME $$ ${22}" >> "$TASK_LEDGER"; exec sleep 86400'
)


@dataclass(frozen=True, slots=True)
class AffectedTasks:
    """Names of tasks that were lost, duplicated or restarted."""

    lost: frozenset[str] = frozenset()
    doubled: frozenset[str] = frozenset()
    restarted: frozenset[str] = frozenset()


def read_ledger(path: Path) -> dict[str, list[ProcessIdentity]]:
    """Return every start of every task, in order."""
    starts: dict[str, list[ProcessIdentity]] = {}
    try:
        lines = path.read_text(encoding="utf-8").splitlines()
    except FileNotFoundError:
        return {}
    for line in lines:
        name, pid, start_ticks = line.split()
        starts.setdefault(name, []).append(ProcessIdentity(int(pid), int(start_ticks)))
    return starts


def find_affected_tasks(
    first: Mapping[str, ProcessIdentity], now: Mapping[str, list[ProcessIdentity]]
) -> AffectedTasks:
    """Find the tasks that were lost, duplicated or restarted.

    Args:
        first: the process of each task before the first trial.
        now: the current records.
    """
    lost, doubled, restarted = set[str](), set[str](), set[str]()
    for name, process in first.items():
        alive = [start for start in now.get(name, []) if is_alive(start)]
        if len(alive) > 1:
            doubled.add(name)
        if not alive:
            lost.add(name)
        elif process not in alive:
            restarted.add(name)
    return AffectedTasks(frozenset(lost), frozenset(doubled), frozenset(restarted))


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
        self._ledger = cluster.directory / f"drill-{uuid.uuid4().hex[:8]}.ledger"
        self._scheduler = DrillScheduler(count, self._ledger)
        self._driver = SchedulerDriver(self._scheduler, "drill", cluster.master_addresses)
        self._first: dict[str, ProcessIdentity] = {}
        self._known = AffectedTasks()
        self._random = Random()
        self._stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        await self._stack.enter_async_context(self._driver)
        try:
            async with asyncio.timeout(START_TIMEOUT_S):
                await self._scheduler.all_running()
                while not self._all_in_ledger():  # noqa: ASYNC110 - others write that file
                    await asyncio.sleep(POLL_S)
        except TimeoutError:
            await self.__aexit__(None, None, None)
            running, wanted = len(self._scheduler.running), len(self._scheduler.names)
            raise DrillFailed(
                f"only {running} of {wanted} tasks are running; terminated: "
                f"{self._scheduler.ended or 'none'}"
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
        self._scheduler.expect_offer()
        self._show(f"killing {leader.id}")
        try:
            async with asyncio.timeout(TRIAL_TIMEOUT_S):
                failover = await fail_over(self._cluster, leader)
                waiting_for = "an offer"
                offer_ms = await self._scheduler.wait_for_offer()
                waiting_for = "all masters to be in sync again"
                self._show(f"{failover.leader} is the leader; restarting {leader.id}")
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
            for launcher in launchers_under(self._cluster.directory / agent.id):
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
        self._first = {name: starts[name][-1] for name in self._scheduler.names if name in starts}
        return len(self._first) == len(self._scheduler.names)

    def _newly_affected(self) -> AffectedTasks:
        found = find_affected_tasks(self._first, read_ledger(self._ledger))
        # A running task that the masters report as terminated is also lost.
        lost = found.lost | frozenset(self._scheduler.ended)
        known, self._known = self._known, AffectedTasks(lost, found.doubled, found.restarted)
        return AffectedTasks(
            lost - known.lost,
            found.doubled - known.doubled,
            found.restarted - known.restarted,
        )


HOUR_MS: Final = 3_600_000


class DrillScheduler(Scheduler):
    """A scheduler that launches the drill's tasks and observes them.

    Attributes:
        ended: terminal states reported by the masters, by task.
        running: tasks reported as running.
    """

    def __init__(self, count: int, ledger: Path) -> None:
        self.names = [f"drill-{number}" for number in range(count)]
        self.ended: dict[str, str] = {}
        self.running: set[str] = set()
        self._ledger = ledger
        self._waiting = list(self.names)
        self._all_running = asyncio.Event()
        self._offer_came = asyncio.Event()
        self._offer_ms = 0
        self._is_new_leader = True

    async def all_running(self) -> None:
        await self._all_running.wait()

    def expect_offer(self) -> None:
        """Start watching for the first offer of the next leader."""
        self._is_new_leader = False
        self._offer_came.clear()

    async def wait_for_offer(self) -> int:
        """Wait for the expected offer, and return its wall-clock time in milliseconds."""
        await self._offer_came.wait()
        return self._offer_ms

    def resubscribed(self, driver: SchedulerDriver) -> None:
        self._is_new_leader = True

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        if self._is_new_leader and not self._offer_came.is_set():
            self._offer_ms = wall_ms()
            self._offer_came.set()
        # Spread tasks evenly, so that every agent has tasks to lose.
        share = -(-len(self._waiting) // len(offers))
        for offer in offers:
            left, tasks = offer.resources, list[TaskInfo]()
            while self._waiting and len(tasks) < share:
                task = command_task(
                    self._waiting[0],
                    TASK_SCRIPT,
                    cpus=0.01,
                    mem_mib=8,
                    environment={
                        "TASK_NAME": self._waiting[0],
                        "TASK_LEDGER": str(self._ledger),
                    },
                )
                if not left.covers(task.resources):
                    break
                left -= task.resources
                tasks.append(task)
                self._waiting.pop(0)
            refuse_ms = 1_000 if self._waiting else HOUR_MS
            if tasks:
                driver.launch(offer, tasks, refuse_ms=refuse_ms)
            else:
                driver.decline(offer, refuse_ms=refuse_ms)

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        if update.state in NEVER_RAN and not self._all_running.is_set():
            self._waiting.append(update.task_id)
            driver.revive()
        elif update.state.is_terminal or update.state is TaskState.UNKNOWN:
            self.ended[update.task_id] = f"{update.state.value} {update.message}"
        elif update.state is TaskState.RUNNING:
            self.running.add(update.task_id)
            if len(self.running) == len(self.names):
                self._all_running.set()
