"""Kills the leader of a full cluster, and measures the recovery."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, Final

from tests.bench.processes import cpu_s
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
    own_lookups: bool,
) -> AsyncIterator[dict[str, Any]]:
    """Yields one result for each killed leader. Ends early if the cluster does not recover."""
    tasks_an_agent = tasks // agents
    tasks = tasks_an_agent * agents
    masters = await start_masters(
        directory, tasks=tasks, tasks_an_agent=tasks_an_agent, frameworks=frameworks
    )
    async with AsyncExitStack() as stack:
        stack.push_async_callback(masters.stop)
        common = ("--masters", masters.addresses, "--frameworks", str(frameworks))
        held = ("--agents", str(agents), "--tasks-an-agent", str(tasks_an_agent))
        lookups = ("--own-lookups",) if own_lookups else ()
        linked = Simulator("agents", *common, *held, *lookups)
        subscribed = Simulator("frameworks", *common, "--resume")
        await stack.enter_async_context(linked)
        await linked.until(lambda figures: figures["complete_s"] is not None, _SETTLE_WITHIN_S)
        await stack.enter_async_context(subscribed)
        watched = _Watched(masters, linked, subscribed, agents, tasks)
        is_whole = await watched.is_whole_since(0.0, _SETTLE_WITHIN_S)
        if not is_whole:
            yield {"recovered": False, "why": "never whole before the first kill"}
        for number in range(1, times + 1):
            if not is_whole:
                break
            result = await watched.kill_leader(patience_s)
            is_whole = result["recovered"]
            yield {"round": number, **result}


class _Watched:
    def __init__(
        self, masters: Masters, agents: Simulator, frameworks: Simulator, number: int, tasks: int
    ) -> None:
        self._masters = masters
        self._agents = agents
        self._frameworks = frameworks
        self._number = number
        self._tasks = tasks

    async def kill_leader(self, patience_s: float) -> dict[str, Any]:
        masters = self._masters
        former = await masters.leader()
        assert former is not None
        before = masters.memory_mib()
        masters.forget_peak_memory()
        cpu_before_s = self._cpu_s(former.master_id)
        ends_before = sum(self._frameworks.figures["ends"].values())
        killed_s = time.monotonic()
        await asyncio.to_thread(masters.kill, former.master_id)
        first = await masters.leader(patience_s, epoch_min=former.epoch + 1)
        led_s = time.monotonic()
        is_whole = await self.is_whole_since(killed_s, patience_s)
        last = await masters.leader(epoch_min=former.epoch + 1)
        seen, heard = self._agents.figures, self._frameworks.figures
        offers_s = [at_s for at_s in heard["first_offers_s"] if at_s > killed_s]
        result = {
            "recovered": is_whole,
            "leaders": last.epoch - former.epoch if last else None,
            "leader_s": _since(killed_s, led_s if first else None),
            "first_offer_s": _since(killed_s, min(offers_s, default=None)),
            "reconciled_s": _since(killed_s, heard["settled_s"]),
            "agents_back_s": _since(killed_s, seen["complete_s"]),
            "lost": self._tasks - heard["open_tasks"],
            "ended": sum(heard["ends"].values()) - ends_before,
            "doubled": seen["doubled"],
            "killed": seen["killed"],
            "links_lost": seen["links_lost"],
            "cpu_s": {
                name: round(now_s - cpu_before_s[name], 2)
                for name, now_s in self._cpu_s(former.master_id).items()
            },
            "memory_mib": {
                master_id: {"before": before[master_id], "peak": peak_mib}
                for master_id, peak_mib in masters.peak_memory_mib().items()
            },
        }
        await asyncio.to_thread(masters.start, former.master_id)
        await masters.until_all_follow()
        return result

    def _cpu_s(self, without: str) -> dict[str, float]:
        """CPU time so far of the simulators and of all masters except `without`."""
        ids = [master.id for master in self._masters.cluster.masters if master.id != without]
        return {
            **{master_id: self._masters.cpu_s(master_id) for master_id in ids},
            "agents": cpu_s(self._agents.pid),
            "frameworks": cpu_s(self._frameworks.pid),
        }

    async def is_whole_since(self, since_s: float, timeout_s: float) -> bool:
        """Since when all agents and frameworks are connected to one leader."""
        end_s = time.monotonic() + timeout_s
        while time.monotonic() < end_s:
            await asyncio.sleep(_POLL_S)
            self._agents.fail_if_ended()
            self._frameworks.fail_if_ended()
            whole = self._whole_s()
            if whole is not None and min(whole) > since_s:
                await asyncio.sleep(STAYS_WHOLE_S)
                if self._whole_s() == whole:
                    return True
        return False

    def _whole_s(self) -> tuple[float, float] | None:
        if self._frameworks.figures.get("open_tasks") != self._tasks:
            return None
        linked_s = self._agents.figures.get("complete_s")
        settled_s = self._frameworks.figures.get("settled_s")
        return (linked_s, settled_s) if linked_s and settled_s else None


def _since(begun_s: float, at_s: float | None) -> float | None:
    return None if at_s is None or at_s < begun_s else round(at_s - begun_s, 3)
