"""Collects the figures that an agent reports with each pong: counts of calls, and CPU use."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Container, Mapping
from contextlib import suppress
from itertools import islice
from typing import Final

from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import Task
from trimast.agent.runtime.usage import FindMainPids, TaskUsage
from trimast.agent.sandbox.call_counts import read_call_counts
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.agent_link import TaskSample
from trimast.model.ids import LaunchId
from trimast.model.status_update import NO_CALLS

SAMPLES_MAX: Final = 1_000
INTERVAL_S: Final = 10.0


class TaskSampler:
    """Measures the CPU use of the tasks of services periodically, and reads counts on request."""

    def __init__(self, state: AgentState, sandboxes: Sandboxes) -> None:
        self._state = state
        self._sandboxes = sandboxes
        self._totals: dict[LaunchId, tuple[float, float] | None] = {}
        self._cpu_milli: dict[LaunchId, int] = {}

    def sample(
        self,
        starved: Container[LaunchId] = (),
        find_copy_problem: Callable[[LaunchId], str] = lambda _launch: "",
    ) -> tuple[TaskSample, ...]:
        def is_wanted(task: Task) -> bool:
            if task.metadata.counts_calls or task.metadata.is_service:
                return True
            return bool(find_copy_problem(LaunchId(task.key, task.fence)))

        wanted = (task for task in self._state.tasks.values() if task.is_live and is_wanted(task))
        samples: list[TaskSample] = []
        for task in islice(wanted, SAMPLES_MAX):
            calls = NO_CALLS
            if task.metadata.counts_calls:
                sandbox = self._sandboxes.find(task.key, task.fence)
                if sandbox is not None:
                    calls = read_call_counts(sandbox)
            launch = LaunchId(task.key, task.fence)
            cpu_milli = self._cpu_milli.get(launch)
            is_starved = launch in starved
            problem = find_copy_problem(launch)
            samples.append(TaskSample(task.key.task_id, calls, cpu_milli, is_starved, problem))
        return tuple(samples)

    async def keep_measuring(
        self,
        usage: Callable[[], Awaitable[Mapping[LaunchId, TaskUsage]]],
        has_cgroups: Callable[[], bool],
        find_main_pids: FindMainPids,
    ) -> None:
        while True:
            await asyncio.sleep(INTERVAL_S)
            tasks = (
                task
                for task in self._state.tasks.values()
                if task.metadata.is_service and task.is_live
            )
            pids = {LaunchId(task.key, task.fence): task.pid for task in tasks if task.pid}
            if pids and has_cgroups():
                used = await usage()
                cpu_s = {
                    launch: sample.cpu_user_s + sample.cpu_system_s
                    for launch, sample in used.items()
                    if launch in pids
                }
            elif pids:
                pids = await find_main_pids(pids)
                cpu_s = await asyncio.to_thread(_read_process_trees, pids)
            else:
                cpu_s = {}
            self.record(cpu_s, time.monotonic())

    def record(self, cpu_s: Mapping[LaunchId, float], now_s: float) -> None:
        """Derive rates from total CPU times, without the interval in which a task starts up."""
        self._cpu_milli = {
            key: max(0, round(1000 * (total_s - before[0]) / (now_s - before[1])))
            for key, total_s in cpu_s.items()
            if (before := self._totals.get(key))
        }
        known = self._totals
        self._totals = {}
        for key, total_s in cpu_s.items():
            if key in known:
                self._totals[key] = (total_s, now_s)
            else:
                self._totals[key] = None  # The first sample of a task is not used as a baseline.


def _read_process_trees(pids: Mapping[LaunchId, int]) -> dict[LaunchId, float]:
    """Return the CPU time of each process and its descendants, for tasks without cgroups."""
    import psutil

    found: dict[LaunchId, float] = {}
    for key, pid in pids.items():
        with suppress(psutil.Error):
            main = psutil.Process(pid)
            found[key] = 0.0
            for process in (main, *main.children(recursive=True)):
                with suppress(psutil.Error):
                    # The four times include those of children that have exited.
                    found[key] += sum(process.cpu_times()[:4])
    return found
