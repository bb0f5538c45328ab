"""Kills the leader of a full cluster, and measures the recovery."""

import asyncio
import os
import random
import signal
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import aiohttp

from tests.bench.processes import cpu_s, softirq_s
from tests.bench.scale.cpu_limit import cpu_limit
from tests.bench.scale.fleet import AgentFleet
from tests.bench.scale.machine_loss import vanish
from tests.bench.scale.masters import Masters, start_masters
from tests.bench.scale.simulators import Simulator
from tests.bench.scale.submitter import Job, Submitter, constrained_job
from trimast.agent.server.master_link import SMALL_CLUSTER
from trimast.local.cluster_file import Master
from trimast.model.task_lifecycle import TaskState
from trimast.net.grpc.leader_finder import LeaderAddress

STAYS_WHOLE_S: Final = 5.0
"""Time for which the cluster must stay complete, in case a leader fails late."""
_SETTLE_WITHIN_S: Final = 300.0
SAMPLE_MAX: Final = 100
INTERRUPTED_AT: Final = 0.3
"""The share of the agents that is back when a recovery is interrupted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The sizes and options of a run.

    Attributes:
        times: The number of leaders to kill.
        idle_s: For how long the idle masters are measured first, or None.
        cores: The CPU limit of each master during a failover, or None.
        hurries: Kill the next leader before all agents are connected to the restarted master.
        interrupts: Kill every second leader while it still reconciles its agents.
        vanishes: Let some machines vanish at the end.
    """

    masters: int
    agents: int
    frameworks: int
    tasks: int
    times: int
    patience_s: float
    idle_s: float | None
    has_tls: bool
    cores: float | None
    hurries: bool
    interrupts: bool
    vanishes: bool

    @property
    def tasks_an_agent(self) -> int:
        return self.tasks // self.agents


async def failover(directory: Path, plan: Plan, build: str) -> AsyncIterator[dict[str, Any]]:
    """Yield results for the masters of a checkout. Stop early if the cluster does not recover."""
    masters = await start_masters(
        directory,
        masters=plan.masters,
        tasks=plan.tasks_an_agent * plan.agents,
        tasks_an_agent=plan.tasks_an_agent,
        frameworks=plan.frameworks,
        has_tls=plan.has_tls,
        build=build,
    )
    async with AsyncExitStack() as stack:
        stack.push_async_callback(masters.stop)
        common = ("--masters", masters.addresses, "--frameworks", str(plan.frameworks))
        options = [*common, f"--tasks-an-agent={plan.tasks_an_agent}"]
        if plan.vanishes:
            options.append("--own-addresses")
        fleet = AgentFleet(plan.agents)
        await fleet.start(stack, masters, *options)
        if plan.idle_s:  # With frameworks, the leader would be busy with offers.
            await masters.until_agents_wait(plan.agents)
            yield await _measure_idle(masters, plan.idle_s)
        frameworks = Simulator("frameworks", *common, "--resume", environment=masters.environment)
        await stack.enter_async_context(frameworks)
        rounds = _Rounds(plan, masters, fleet, frameworks)
        if not await rounds.is_whole_since(0.0, _SETTLE_WITHIN_S):
            raise TimeoutError("the cluster was never whole before the first kill")
        await asyncio.to_thread(masters.api.write, "DELETE", "/v1/hold")
        for number in range(1, plan.times + 1):
            result = await rounds.run(number)
            yield {"round": number, **result}
            if not result["recovered"]:
                return
        if plan.vanishes:
            yield await vanish(masters, fleet, plan.patience_s)


async def _measure_idle(masters: Masters, seconds: float) -> dict[str, Any]:
    await asyncio.sleep(STAYS_WHOLE_S)
    before_s = {master.id: masters.cpu_s(master.id) for master in masters.cluster.masters}
    softirq_before_s = softirq_s()
    await asyncio.sleep(seconds)
    spent_s = {name: round(masters.cpu_s(name) - before_s[name], 3) for name in before_s}
    return {
        "seconds": seconds,
        "idle_masters_cpu_s": round(sum(spent_s.values()), 3),
        "idle_softirq_s": round(softirq_s() - softirq_before_s, 2),
        "cpu_s": spent_s,
        "memory_mib": masters.memory_mib(),
    }


class _Rounds:
    """Kills one leader after another, and keeps track of the tasks that should be running."""

    def __init__(
        self, plan: Plan, masters: Masters, fleet: AgentFleet, frameworks: Simulator
    ) -> None:
        self._plan = plan
        self._masters = masters
        self._fleet = fleet
        self._frameworks = frameworks
        self._dead: list[str] = []
        self._submitted = 0
        self._exits: Counter[int] = Counter()
        self._unreachable_before = 0
        self._last_epoch: int | None = None

    async def run(self, number: int) -> dict[str, Any]:
        """Return the figures of one failover."""
        plan = self._plan
        if number == 1:
            self._unreachable_before = self._masters.count_logged("agent_unreachable")
        if not self._is_interrupted(number - 1):
            await self._revive()
            if not plan.hurries:
                await self._masters.until_agents_wait(plan.agents)
        # The handshakes of the restarted master can starve the leader, and cause an election.
        former = await self._masters.leader(plan.patience_s)
        if former is None:
            raise TimeoutError(f"no master leads before kill {number}")
        pids = [self._masters.pid(master.id) for master in self._alive()]
        self._dead.append(former.master_id)
        async with aiohttp.ClientSession() as session:
            submitter = Submitter(session, list(map(self._masters.http_peer, self._alive())))
            await submitter.connect()
            with cpu_limit(pids, plan.cores):
                return await self._fail_over(former, submitter, self._is_interrupted(number))

    def _is_interrupted(self, number: int) -> bool:
        return self._plan.interrupts and number % 2 == 1 and number < self._plan.times

    def _alive(self) -> list[Master]:
        return [master for master in self._masters.cluster.masters if master.id not in self._dead]

    async def _revive(self) -> None:
        while self._dead:
            await asyncio.to_thread(self._masters.start, self._dead.pop())
        await self._masters.until_all_follow()

    async def _fail_over(
        self, former: LeaderAddress, submitter: Submitter, is_interrupted: bool
    ) -> dict[str, Any]:
        masters = self._masters
        fleet = self._fleet
        patience_s = self._plan.patience_s
        prefix = f"after-{former.epoch}-"
        targets, exits = self._draw_samples()
        jobs = [constrained_job(f"{prefix}{agent}", f"node=n{agent}") for agent in targets]
        pid = masters.pid(former.master_id)
        await fleet.watch(prefix, doomed=former.grpc if fleet.size > SMALL_CLUSTER else None)
        before_mib = masters.memory_mib()
        masters.forget_peak_memory()
        cpu_before_s = self._cpu_s()
        links_before = fleet.links_lost()
        linked_at_kill = fleet.count_linked(former.epoch)

        killed_s = time.monotonic()
        os.kill(pid, signal.SIGKILL)
        fleet.finish_tasks(exits)
        leader_s, served = await asyncio.gather(
            self._time_election(former, killed_s), self._time_samples(submitter, jobs, killed_s)
        )
        cpu_until_served_s = self._cpu_since(cpu_before_s)
        if is_interrupted:
            is_recovered = await self._until_interruptible(former.epoch + 1)
        else:
            is_recovered = await self.is_whole_since(killed_s, patience_s)

        spent_s = self._cpu_since(cpu_before_s)
        peak_mib = masters.peak_memory_mib()
        last = await masters.leader(patience_s, epoch_min=former.epoch + 1)
        elections_before_kill = former.epoch - (self._last_epoch or former.epoch)
        self._last_epoch = last.epoch if last else None
        heard = self._frameworks.figures
        offers_s = [at_s for at_s in heard["first_offers_s"] if at_s > killed_s]
        return {
            "recovered": is_recovered and None not in served.values(),
            "linked_at_kill": linked_at_kill,
            "elections_before_kill": elections_before_kill,
            "leaders": last.epoch - former.epoch if last else None,
            "leader": last and last.master_id,
            "leader_s": leader_s,
            **served,
            "first_offer_s": _since(killed_s, min(offers_s, default=None)),
            "reconciled_s": _since(killed_s, heard["settled_s"]),
            "agents_back_s": _since(killed_s, fleet.linked_s(killed_s)),
            # Frameworks may not know of the exits yet. The next round counts for both.
            "lost": None if is_interrupted else self._count_running() - heard["open_tasks"],
            **self._count_damage(),
            "links_lost": fleet.links_lost() - links_before,
            "cpu_until_served_s": cpu_until_served_s,
            "cpu_s": spent_s,
            "leader_cpu_s": last and spent_s.get(last.master_id),
            "leader_peak_mib": last and peak_mib[last.master_id],
            "memory_mib": {
                name: {"before": before_mib[name], "peak": peak_mib.get(name)}
                for name in before_mib
            },
        }

    def _draw_samples(self) -> tuple[list[int], list[int]]:
        """Choose the agents that get a job, and other ones on which a task exits."""
        plan = self._plan
        size = min(SAMPLE_MAX, plan.agents // 2)
        busy = [agent for agent in range(plan.agents) if self._exits[agent] < plan.tasks_an_agent]
        exits = random.sample(busy, size)
        others = set(range(plan.agents)) - set(exits)
        self._exits.update(exits)
        self._submitted += size
        return random.sample(list(others), size), exits

    async def _time_election(self, former: LeaderAddress, killed_s: float) -> float | None:
        leader = await self._masters.leader(self._plan.patience_s, epoch_min=former.epoch + 1)
        return _since(killed_s, time.monotonic() if leader else None)

    async def _time_samples(
        self, submitter: Submitter, jobs: list[Job], killed_s: float
    ) -> dict[str, float | None]:
        """Submit the jobs, and wait for them and the exits. What takes too long is None."""
        fleet = self._fleet
        patience_s = self._plan.patience_s
        times_s: dict[str, float | None] = dict.fromkeys(
            ("submitted_s", "first_start_s", "schedulable_s", "reported_s")
        )
        with suppress(TimeoutError):
            await asyncio.wait_for(submitter.submit(jobs), patience_s)
            times_s["submitted_s"] = time.monotonic()
        if await fleet.until(lambda: len(fleet.starts()) == len(jobs), patience_s):
            times_s["first_start_s"] = min(start.at_s for start in fleet.starts())
            times_s["schedulable_s"] = max(start.at_s for start in fleet.starts())
        if await fleet.until(lambda: fleet.total("exits_taken") == self._exits.total(), patience_s):
            times_s["reported_s"] = max(fleet.figures("exit_taken_s"))
        return {name: _since(killed_s, at_s) for name, at_s in times_s.items()}

    async def _until_interruptible(self, epoch: int) -> bool:
        """Wait until the reconciliation is under way, and a majority would survive the leader."""
        if 2 * (len(self._alive()) - 1) <= self._plan.masters:
            await self._revive()
        fleet = self._fleet
        enough = INTERRUPTED_AT * fleet.size
        return await fleet.until(lambda: fleet.count_linked(epoch) >= enough, self._plan.patience_s)

    def _count_running(self) -> int:
        return self._plan.tasks_an_agent * self._plan.agents - self._exits.total()

    def _count_damage(self) -> dict[str, int]:
        """Count what has gone wrong in all rounds so far."""
        ends = self._frameworks.figures["ends"]
        finished = TaskState.FINISHED.value
        unreachable = self._masters.count_logged("agent_unreachable")
        surplus_starts = max(0, self._fleet.total("started") - self._submitted)
        return {
            "ended": sum(count for end, count in ends.items() if not end.startswith(finished)),
            "unreachable": unreachable - self._unreachable_before,
            "duplicated": self._fleet.total("duplicated") + surplus_starts,
            "killed": self._fleet.total("killed"),
        }

    def _cpu_s(self) -> dict[str, float]:
        return {
            **{master.id: self._masters.cpu_s(master.id) for master in self._alive()},
            "agents": self._fleet.cpu_s(),
            "frameworks": cpu_s(self._frameworks.pid),
            "benchmark": time.process_time(),
            "softirq": softirq_s(),
        }

    def _cpu_since(self, before_s: dict[str, float]) -> dict[str, float]:
        now_s = self._cpu_s()
        return {name: round(now_s[name] - before_s[name], 2) for name in before_s}

    async def is_whole_since(self, since_s: float, timeout_s: float) -> bool:
        """Wait until all agents and frameworks have connected to one leader, and stay connected."""
        end_s = time.monotonic() + timeout_s
        while (left_s := end_s - time.monotonic()) > 0:
            if await self._fleet.until(lambda: self._whole_s(since_s) is not None, left_s):
                whole_s = self._whole_s(since_s)
                await asyncio.sleep(STAYS_WHOLE_S)
                if self._whole_s(since_s) == whole_s:
                    return True
        return False

    def _whole_s(self, since_s: float) -> tuple[float, float] | None:
        self._frameworks.fail_if_exited()
        heard = self._frameworks.figures
        linked_s = self._fleet.linked_s(since_s)
        settled_s = heard.get("settled_s") or 0.0
        is_whole = heard.get("open_tasks") == self._count_running() and settled_s > since_s
        return (linked_s, settled_s) if is_whole and linked_s else None


def _since(begun_s: float, at_s: float | None) -> float | None:
    return None if at_s is None or at_s < begun_s else round(at_s - begun_s, 3)
