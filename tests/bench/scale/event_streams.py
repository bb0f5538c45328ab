"""Measures the cost of open web pages: launches and commits, with and without watchers."""

import asyncio
import statistics
import time
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import aiohttp

from tests.bench.processes import cpu_s
from tests.bench.scale.masters import Masters
from tests.bench.scale.simulators import Simulator
from tests.bench.scale.watchers import EVENTS
from tests.bench.scale.workload import with_agents

COMMIT_EVERY_S: Final = 0.01


@dataclass(slots=True)
class _Side:
    """The measurements of the rounds with watchers, or of those without.

    Attributes:
        launches_per_s, leader_cpu_ms: of each round; CPU time for each task.
        commits_ms: latencies of single commands, as a client sees them.
    """

    launches_per_s: list[float] = field(default_factory=list)
    leader_cpu_ms: list[float] = field(default_factory=list)
    commits_ms: list[float] = field(default_factory=list)

    def figures(self) -> dict[str, float]:
        commits = statistics.quantiles(self.commits_ms, n=100)
        return {
            "launches_per_s": round(statistics.median(self.launches_per_s)),
            "leader_cpu_ms_per_task": round(statistics.median(self.leader_cpu_ms), 3),
            "commit_ms_p50": round(commits[49], 1),
            "commit_ms_p99": round(commits[98], 1),
        }


async def watching(
    directory: Path, *, agents: int, tasks: int, watchers: int, times: int, patience_s: float
) -> dict[str, Any]:
    """Measure launches with and without watchers.

    Args:
        tasks: launched in each round.
        times: pairs of rounds, one without watchers and one with them.
    """
    without, with_them = _Side(), _Side()
    async with with_agents(directory, agents, patience_s) as (masters, linked):
        before = await masters.leader()
        assert before is not None
        await _round(masters, before.master_id, tasks, 0, _Side(), patience_s)  # To warm up.
        watched = {}
        for _ in range(times):
            await _round(masters, before.master_id, tasks, 0, without, patience_s)
            watched = await _round(
                masters, before.master_id, tasks, watchers, with_them, patience_s
            )
        after = await masters.leader()
        sides = {"without": without.figures(), "with": with_them.figures()}
        return {
            "agents": agents,
            "tasks": tasks,
            "watchers": watchers,
            **sides,
            "ratios": {
                name: round(sides["with"][name] / value, 3)
                for name, value in sides["without"].items()
            },
            **watched,
            "leaders_lost": after.epoch - before.epoch if after else None,
            "duplicated": linked.figures["duplicated"],
        }


async def _round(
    masters: Masters, leader_id: str, tasks: int, watchers: int, side: _Side, patience_s: float
) -> dict[str, Any]:
    """Launch all tasks once. Returns the cost of the watchers themselves."""
    http = {master.id: master.http for master in masters.cluster.masters}
    pages = ",".join([http.pop(leader_id), *http.values()])
    async with AsyncExitStack() as stack:
        watched = None
        if watchers:
            watched = await stack.enter_async_context(
                Simulator("watchers", "--masters", pages, "--watchers", str(watchers))
            )
            await watched.until(lambda f: f["open"].get(EVENTS, 0) >= watchers, patience_s)
        began_cpu_s, began_s = masters.cpu_s(leader_id), time.perf_counter()
        own_cpu_s = cpu_s(watched.pid) if watched else 0.0
        committing = asyncio.create_task(_commit(masters, leader_id, side.commits_ms))
        arguments = ("--masters", masters.addresses, "--frameworks", "1", "--tasks", str(tasks))
        launching = await stack.enter_async_context(Simulator("frameworks", *arguments))
        if not await launching.until(
            lambda f: f["running"] + sum(f["ends"].values()) >= tasks, patience_s
        ):
            raise TimeoutError(f"{tasks} tasks were not answered in {patience_s:g} s")
        committing.cancel()
        heard, took_s = launching.figures, time.perf_counter() - began_s
        side.launches_per_s.append(tasks / (heard["last_answer_s"] - heard["first_launch_s"]))
        side.leader_cpu_ms.append((masters.cpu_s(leader_id) - began_cpu_s) * 1000 / tasks)
        if watched is None:
            return {}
        return {
            "watchers_cpu_share": round((cpu_s(watched.pid) - own_cpu_s) / took_s, 3),
            "messages_per_s": round(watched.figures["messages"] / took_s),
        }


async def _commit(masters: Masters, leader_id: str, took_ms: list[float]) -> None:
    """Commit one command after the other, until it is cancelled or the leader fails."""
    [address] = (master.http for master in masters.cluster.masters if master.id == leader_id)
    async with aiohttp.ClientSession(f"http://{address}", raise_for_status=True) as session:
        with suppress(aiohttp.ClientError):
            while True:
                began_s = time.perf_counter()
                await (await session.post("/v1/leader/confirm")).read()
                took_ms.append((time.perf_counter() - began_s) * 1000)
                await asyncio.sleep(COMMIT_EVERY_S)
