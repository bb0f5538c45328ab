"""Measures a full cluster: declined offers, launches, idle agents, memory."""

import asyncio
import math
import sys
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from tests.bench.processes import cpu_s
from tests.bench.scale.masters import Masters, start_masters
from tests.bench.scale.simulators import Simulator
from tests.conformance.pymesos import install


async def decline(
    directory: Path, *, agents: int, frameworks: int, seconds: float, patience_s: float
) -> dict[str, Any]:
    """Frameworks that decline every offer for 5 s."""
    async with with_agents(directory, agents, patience_s) as (masters, _):
        arguments = ("--masters", masters.addresses, "--frameworks", str(frameworks))
        async with Simulator("frameworks", *arguments) as declining:
            subscribed = await declining.until(lambda f: f["settled_s"] is not None, patience_s)
            offers = declining.figures["offers"]
            spent = await _spent(masters, seconds)
            offers = declining.figures["offers"] - offers
            return {
                "agents": agents,
                "frameworks": frameworks,
                "all_subscribed": subscribed,
                **spent,
                "offers_per_s": round(offers / seconds),
            }


async def launches(
    directory: Path,
    *,
    agents: int,
    tasks: int,
    is_burst: bool,
    patience_s: float,
    kill_every_s: float | None = None,
    busy: int = 0,
) -> dict[str, Any]:
    """One framework launches `tasks`, 500 at a time or all at once.

    Args:
        kill_every_s: kill the leader so often; None: never.
        busy: processes that do nothing but use a core each.
    """
    async with with_agents(directory, agents, patience_s) as (masters, linked), _busy(busy):
        before = await masters.leader()
        assert before is not None
        arguments = ("--masters", masters.addresses, "--frameworks", "1", "--tasks", str(tasks))
        burst = ("--burst",) if is_burst else ()
        if kill_every_s is not None:
            async with Simulator("frameworks", *arguments, *burst) as launching:
                killed = await _kill_until(
                    masters, kill_every_s, lambda: _answered(launching) >= tasks, patience_s
                )
                heard = launching.figures
                return {
                    "agents": agents,
                    "tasks": tasks,
                    "leaders_killed": killed,
                    "all_answered": _answered(launching) >= tasks,
                    "running": heard["running"],
                    "ends": heard["ends"],
                    "duplicated": linked.figures["duplicated"],
                }
        cpu_before_s = _cpu_s(masters, before.master_id, linked)
        async with Simulator("frameworks", *arguments, *burst) as launching:
            answered = await launching.until(lambda _: _answered(launching) >= tasks, patience_s)
            cpu_after_s = _cpu_s(masters, before.master_id, linked)
            cpu_ms = {k: (s - cpu_before_s[k]) * 1000 / tasks for k, s in cpu_after_s.items()}
            cpu_ms["framework"] = cpu_s(launching.pid) * 1000 / tasks
            after = await masters.leader()
            heard = launching.figures
            took_s = (heard["last_answer_s"] or 0) - (heard["first_launch_s"] or 0)
            return {
                "agents": agents,
                "tasks": tasks,
                "all_answered": answered,
                "running": heard["running"],
                "ends": heard["ends"],
                "seconds": round(took_s, 2),
                "running_per_s": round(heard["running"] / took_s, 1) if took_s > 0 else 0,
                "cpu_ms_per_task": {kind: round(ms, 2) for kind, ms in cpu_ms.items()},
                "leaders_lost": after.epoch - before.epoch if after else None,
                "duplicated": linked.figures["duplicated"],
            }


async def mesos_launches(
    directory: Path,
    *,
    agents: int,
    tasks: int,
    patience_s: float,
    kill_every_s: float | None = None,
    busy: int = 0,
) -> dict[str, Any]:
    """Launch with pymesos until `tasks` launches have received a 202 response; see `launches`."""
    async with with_agents(directory, agents, patience_s) as (masters, linked), _busy(busy):
        arguments = ("--master", masters.cluster.masters[0].http, "--tasks", str(tasks))
        environment = {"PYTHONPATH": str(install.DIRECTORY)}
        async with Simulator("mesos_client", *arguments, environment=environment) as client:
            killed = await _kill_until(
                masters,
                kill_every_s or math.inf,
                lambda: client.figures.get("promised") == tasks and not client.figures["missing"],
                patience_s,
            )
            return {
                "agents": agents,
                "tasks": tasks,
                "leaders_killed": killed,
                **client.figures,
                "duplicated": linked.figures["duplicated"],
            }


def _answered(launching: Simulator) -> int:
    heard = launching.figures
    return int(heard["running"] + sum(heard["ends"].values())) if heard else 0


async def _kill_until(
    masters: Masters, every_s: float, is_done: Callable[[], bool], patience_s: float
) -> int:
    """Returns how many leaders were killed. Each starts again before the next one is killed."""
    killed, end_s = 0, time.monotonic() + patience_s
    while True:
        next_s = time.monotonic() + every_s
        while time.monotonic() < next_s:
            if is_done() or time.monotonic() >= end_s:
                return killed
            await asyncio.sleep(0.1)
        leader = await masters.leader()
        if leader is not None:
            await asyncio.to_thread(masters.kill, leader.master_id)
            killed += 1
            await asyncio.to_thread(masters.start, leader.master_id)
            await masters.until_all_follow()


@asynccontextmanager
async def _busy(processes: int) -> AsyncIterator[None]:
    """Keeps cores busy with other work."""
    spinning = [
        await asyncio.create_subprocess_exec(sys.executable, "-c", "while True: pass")
        for _ in range(processes)
    ]
    try:
        yield
    finally:
        for each in spinning:
            each.kill()
            await each.wait()


def _cpu_s(masters: Masters, leader_id: str, agents: Simulator) -> dict[str, float]:
    followers = [m.id for m in masters.cluster.masters if m.id != leader_id]
    return {
        "leader": masters.cpu_s(leader_id),
        "followers": sum(map(masters.cpu_s, followers)),
        "agents": cpu_s(agents.pid),
    }


async def idle(
    directory: Path, *, agents: int, seconds: float, patience_s: float
) -> dict[str, Any]:
    """Agents that start at the same time and then have nothing to do."""
    masters = await start_masters(directory)
    try:
        begun_s = time.monotonic()
        arguments = ("--masters", masters.addresses, "--agents", str(agents))
        async with Simulator("agents", *arguments) as linked:
            complete = await linked.until(lambda f: f["complete_s"] is not None, patience_s)
            registered_s = (linked.figures["complete_s"] or 0) - begun_s
            return {
                "agents": agents,
                "all_registered": complete,
                "registered": sum(linked.figures["linked"].values()),
                "registered_s": round(registered_s, 1) if complete else None,
                **await _spent(masters, seconds),
                "links_lost": linked.figures["links_lost"],
            }
    finally:
        await masters.stop()


async def memory(
    directory: Path, *, agents: int, frameworks: int, tasks: int, patience_s: float
) -> dict[str, Any]:
    """Additional memory of masters with `tasks` running, compared with one task per agent."""
    used_mib = []
    for tasks_an_agent in (1, tasks // agents):
        restored = directory / str(tasks_an_agent)
        async with with_agents(
            restored, agents, patience_s, tasks_an_agent=tasks_an_agent, frameworks=frameworks
        ) as (masters, _):
            # Sorted, so that leaders are compared with leaders, which have the streams of agents.
            used_mib.append(sorted(masters.memory_mib().values()))
    few, many = used_mib
    more = agents * (tasks // agents - 1)
    return {
        "agents": agents,
        "tasks": tasks,
        "memory_mib": {"few_tasks": few, "all_tasks": many},
        "kib_per_task": round(
            max((m - f) * 1024 / more for f, m in zip(few, many, strict=True)), 2
        ),
    }


async def _spent(masters: Masters, seconds: float) -> dict[str, Any]:
    """The leader's share of a core during `seconds`, and the number of lost leaderships."""
    before = await masters.leader()
    assert before is not None
    cpu_before_s = masters.cpu_s(before.master_id)
    await asyncio.sleep(seconds)
    spent_s = masters.cpu_s(before.master_id) - cpu_before_s
    after = await masters.leader()
    return {
        "seconds": seconds,
        "leader_cpu_share": round(spent_s / seconds, 3),
        "leaders_lost": after.epoch - before.epoch if after else None,
    }


@asynccontextmanager
async def with_agents(
    directory: Path, agents: int, patience_s: float, *, tasks_an_agent: int = 0, frameworks: int = 1
) -> AsyncIterator[tuple[Masters, Simulator]]:
    """Masters with all agents registered. Raises TimeoutError if that takes too long."""
    masters = await start_masters(
        directory,
        tasks=agents * tasks_an_agent,
        tasks_an_agent=tasks_an_agent,
        frameworks=frameworks,
    )
    try:
        arguments = ("--masters", masters.addresses, "--agents", str(agents))
        held = ("--tasks-an-agent", str(tasks_an_agent), "--frameworks", str(frameworks))
        async with Simulator("agents", *arguments, *held) as linked:
            if not await linked.until(lambda f: f["complete_s"] is not None, patience_s):
                raise TimeoutError(f"{agents} agents did not register in {patience_s:g} s")
            yield masters, linked
    finally:
        await masters.stop()
