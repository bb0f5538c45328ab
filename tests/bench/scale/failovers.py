"""Kills the leader of a full cluster, and measures the recovery."""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, Final

from tests.bench.processes import cpu_s
from tests.bench.scale.agents import AGENTS_PER_PROCESS_MAX
from tests.bench.scale.cpu_limit import cpu_limit
from tests.bench.scale.masters import Masters, start_masters
from tests.bench.scale.simulators import Simulator

STAYS_WHOLE_S: Final = 5.0
"""Time for which the cluster must stay complete, in case a leader fails late."""
_SETTLE_WITHIN_S: Final = 300.0
_POLL_S: Final = 0.1


async def failover(
    directory: Path,
    *,
    agents: int,
    frameworks: int,
    tasks: int,
    times: int,
    patience_s: float,
    has_tls: bool,
    cores: float | None,
    hurries: bool,
) -> AsyncIterator[dict[str, Any]]:
    """Yield one result for each killed leader. Stop early if the cluster does not recover.

    Args:
        cores: The CPU limit of each master during a failover, or None.
        hurries: Kill the next leader before all agents are connected to the restarted master.
    """
    tasks_an_agent = tasks // agents
    tasks = tasks_an_agent * agents
    masters = await start_masters(
        directory,
        tasks=tasks,
        tasks_an_agent=tasks_an_agent,
        frameworks=frameworks,
        has_tls=has_tls,
    )
    async with AsyncExitStack() as stack:
        stack.push_async_callback(masters.stop)
        common = ("--masters", masters.addresses, "--frameworks", str(frameworks))
        held = ("--tasks-an-agent", str(tasks_an_agent), *masters.agent_options)
        linked: list[Simulator] = []
        for first in range(0, agents, AGENTS_PER_PROCESS_MAX):
            share = min(AGENTS_PER_PROCESS_MAX, agents - first)
            linked.append(
                Simulator("agents", *common, *held, f"--first={first}", f"--agents={share}")
            )
            await stack.enter_async_context(linked[-1])
            await linked[-1].until(lambda each: each["complete_s"] is not None, _SETTLE_WITHIN_S)
        subscribed = Simulator("frameworks", *common, "--resume", environment=masters.environment)
        await stack.enter_async_context(subscribed)
        watched = _Watched(masters, linked, subscribed, tasks)
        is_whole = await watched.is_whole_since(0.0, _SETTLE_WITHIN_S)
        if not is_whole:
            yield {"recovered": False, "why": "never whole before the first kill"}
        await asyncio.to_thread(masters.api.write, "DELETE", "/v1/hold")
        for number in range(1, times + 1):
            if not is_whole:
                break
            if not hurries:
                await masters.until_agents_wait(agents)
            with cpu_limit([masters.pid(each.id) for each in masters.cluster.masters], cores):
                result, killed = await watched.kill_leader(patience_s)
            is_whole = result["recovered"]
            yield {"round": number, **result}
            if number < times:
                await asyncio.to_thread(masters.start, killed)
                await masters.until_all_follow()


class _Watched:
    def __init__(
        self, masters: Masters, agents: list[Simulator], frameworks: Simulator, tasks: int
    ) -> None:
        self._masters = masters
        self._agents = agents
        self._frameworks = frameworks
        self._tasks = tasks

    async def kill_leader(self, patience_s: float) -> tuple[dict[str, Any], str]:
        """Return the figures of one failover, and the id of the killed master."""
        masters = self._masters
        former = await masters.leader()
        assert former is not None
        before = masters.memory_mib()
        masters.forget_peak_memory()
        cpu_before_s = self._cpu_s(former.master_id)
        ends_before = sum(self._frameworks.figures["ends"].values())
        unreachable_before = masters.count_logged("agent_unreachable")
        links_before = self._links_lost()
        killed_s = time.monotonic()
        await asyncio.to_thread(masters.kill, former.master_id)
        job = {"name": f"after-{former.epoch}", "command": ["sleep", "inf"], "cpus": 0.1}
        submitting = asyncio.create_task(asyncio.to_thread(masters.submit, job))
        first = await masters.leader(patience_s, epoch_min=former.epoch + 1)
        led_s = time.monotonic()
        is_whole = await self.is_whole_since(killed_s, patience_s)
        cpu_after_s = self._cpu_s(former.master_id)
        await submitting
        last = await masters.leader(patience_s, epoch_min=former.epoch + 1)
        heard = self._frameworks.figures
        offers_s = [at_s for at_s in heard["first_offers_s"] if at_s > killed_s]
        return {
            "recovered": is_whole,
            "leaders": last.epoch - former.epoch if last else None,
            "leader": last and last.master_id,
            "leader_s": _since(killed_s, led_s if first else None),
            "first_offer_s": _since(killed_s, min(offers_s, default=None)),
            "first_start_s": _since(killed_s, max(self._of_agents("started_s"))),
            "reconciled_s": _since(killed_s, heard["settled_s"]),
            "agents_back_s": _since(killed_s, self._linked_s()),
            "lost": self._tasks - heard["open_tasks"],
            "ended": sum(heard["ends"].values()) - ends_before,
            "unreachable": masters.count_logged("agent_unreachable") - unreachable_before,
            "duplicated": sum(self._of_agents("duplicated")),
            "killed": sum(self._of_agents("killed")),
            "links_lost": self._links_lost() - links_before,
            "cpu_s": {name: round(s - cpu_before_s[name], 2) for name, s in cpu_after_s.items()},
            "memory_mib": {
                master_id: {"before": before[master_id], "peak": peak_mib}
                for master_id, peak_mib in masters.peak_memory_mib().items()
            },
        }, former.master_id

    def _of_agents(self, figure: str) -> list[Any]:
        return [each.figures.get(figure) for each in self._agents]

    def _links_lost(self) -> Counter[str]:
        return sum(map(Counter, self._of_agents("links_lost")), Counter[str]())

    def _linked_s(self, since_s: float = 0.0) -> float | None:
        times_s: list[float] = [each or 0.0 for each in self._of_agents("complete_s")]
        return max(times_s) if min(times_s) > since_s else None

    def _cpu_s(self, without: str) -> dict[str, float]:
        """CPU time so far of the simulators and of all masters except `without`."""
        ids = [master.id for master in self._masters.cluster.masters if master.id != without]
        return {
            **{master_id: self._masters.cpu_s(master_id) for master_id in ids},
            "agents": sum(cpu_s(each.pid) for each in self._agents),
            "frameworks": cpu_s(self._frameworks.pid),
        }

    async def is_whole_since(self, since_s: float, timeout_s: float) -> bool:
        """Wait until all agents and frameworks have connected to one leader, and stay connected."""
        end_s = time.monotonic() + timeout_s
        while time.monotonic() < end_s:
            await asyncio.sleep(_POLL_S)
            for simulator in (*self._agents, self._frameworks):
                simulator.fail_if_exited()
            if (whole := self._whole_s(since_s)) is not None:
                await asyncio.sleep(STAYS_WHOLE_S)
                if self._whole_s(since_s) == whole:
                    return True
        return False

    def _whole_s(self, since_s: float) -> tuple[float, float] | None:
        heard, linked_s = self._frameworks.figures, self._linked_s(since_s)
        settled_s = heard.get("settled_s") or 0.0
        is_whole = heard.get("open_tasks") == self._tasks and settled_s > since_s
        return (linked_s, settled_s) if is_whole and linked_s else None


def _since(begun_s: float, at_s: float | None) -> float | None:
    return None if at_s is None or at_s < begun_s else round(at_s - begun_s, 3)
