"""Controls the simulated agents of several processes as one fleet."""

import asyncio
import time
from collections import Counter
from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import Any, Final, NamedTuple

from tests.bench.processes import cpu_s
from tests.bench.scale.build_steps import START_WITHIN_S
from tests.bench.scale.masters import Masters
from tests.bench.scale.simulators import Simulator

STREAMS_PER_PROCESS_MAX: Final = 9_000
"""An agent may have a second connection beside each stream, and a process 20,000 files."""
_POLL_S: Final = 0.05


class Start(NamedTuple):
    agent: int
    at_s: float


class AgentFleet:
    def __init__(self, size: int) -> None:
        self.size = size
        self._simulators: list[Simulator] = []

    async def start(self, stack: AsyncExitStack, masters: Masters, *options: str) -> None:
        """Register all agents."""
        share_max = STREAMS_PER_PROCESS_MAX // len(masters.cluster.masters)
        for first in range(0, self.size, share_max):
            share = (f"--first={first}", f"--agents={min(share_max, self.size - first)}")
            simulator = Simulator("agents", *options, *masters.agent_options, *share)
            self._simulators.append(await stack.enter_async_context(simulator))
        timeout_s = START_WITHIN_S * len(self._simulators)
        for simulator in self._simulators:
            if not await simulator.until(lambda f: f["complete_s"] is not None, timeout_s):
                raise TimeoutError(f"the agents did not register: {simulator.figures}")

    async def watch(self, prefix: str, doomed: str | None = None) -> None:
        """Record the starts of the jobs with this prefix.

        Args:
            doomed: The address of a master that is killed next; see `defer_closing`.
        """
        for simulator in self._simulators:
            simulator.tell(sample=prefix, doomed=doomed)
        await self.until(lambda: set(self.figures("sample")) == {prefix}, START_WITHIN_S)

    def finish_tasks(self, agents: list[int]) -> None:
        """Let one task exit on each of these agents."""
        for simulator in self._simulators:
            simulator.tell(exits=agents)

    async def until(self, is_reached: Callable[[], bool], timeout_s: float) -> bool:
        """Wait for a condition. Return False after the timeout."""
        end_s = time.monotonic() + timeout_s
        while not is_reached():
            if time.monotonic() >= end_s:
                return False
            for simulator in self._simulators:
                simulator.fail_if_exited()
            await asyncio.sleep(_POLL_S)
        return True

    def figures(self, name: str) -> list[Any]:
        """Return one figure of every process; see `Totals` in agents.py."""
        return [simulator.figures[name] for simulator in self._simulators]

    def total(self, name: str) -> int:
        return int(sum(self.figures(name)))

    def starts(self, attempt: int = 0) -> list[Start]:
        """Return where and when the watched jobs have begun this attempt, counted from 0."""
        # The numbers in task ids do not begin with 0 in a restored cluster.
        by_instance: dict[str, list[Start]] = {}
        for starts in self.figures("sample_starts"):
            for task_id, start in starts.items():
                instance, _, _ = task_id.rpartition(".")
                by_instance.setdefault(instance, []).append(Start(*start))
        return [
            sorted(starts, key=lambda start: start.at_s)[attempt]
            for starts in by_instance.values()
            if len(starts) > attempt
        ]

    def count_linked(self, epoch: int) -> int:
        return sum(int(linked.get(str(epoch), 0)) for linked in self.figures("linked"))

    def linked_s(self, since_s: float) -> float | None:
        """Return when the last agent registered, or None unless all have since that time."""
        times_s: list[float] = [at_s or 0.0 for at_s in self.figures("complete_s")]
        return max(times_s) if min(times_s) > since_s else None

    def links_lost(self) -> Counter[str]:
        return sum(map(Counter, self.figures("links_lost")), Counter[str]())

    def cpu_s(self) -> float:
        return sum(cpu_s(simulator.pid) for simulator in self._simulators)
