"""Finds the tasks of jobs that wait for a CPU. By their CPU time alone, they would look idle."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.agent.core.state import AgentState
from trimast.agent.launcher.proc_stat import PARENT
from trimast.agent.runtime.usage import FindMainPids
from trimast.model.agent import MachineUsage
from trimast.model.agent_link import STARVED_JOBS_MAX, StarvedJob
from trimast.model.ids import JobName, LaunchId
from trimast.model.jobs.info import JOBS, InstanceId

PAUSE_S: Final = 8.0
WINDOW_S: Final = 2.0
MACHINE_WAIT_RATIO_MIN: Final = 0.1
"""On a machine with less waiting, no process is examined."""
STARVED_RATIO: Final = 0.25
"""A task is starved if its threads together wait for this share of the time."""

Waits = Mapping[LaunchId, Mapping[str, int]]
"""For each task, the nanoseconds that each of its threads has waited for a CPU."""


class StarvationMonitor:
    """Examines tasks from time to time, so that starting and ending one costs nothing.

    Attributes:
        starved: The tasks that were starved at the last examination.
    """

    def __init__(self, state: AgentState) -> None:
        self._state = state
        self._jobs: dict[JobName, StarvedJob] = {}
        self.starved: set[LaunchId] = set()

    @property
    def jobs(self) -> tuple[StarvedJob, ...]:
        """The jobs that have most recently had a starved task, including finished ones."""
        return tuple(self._jobs.values())

    async def keep_examining(
        self, usage: Callable[[], MachineUsage | None], find_main_pids: FindMainPids
    ) -> None:
        while True:
            await asyncio.sleep(PAUSE_S)
            machine = usage()
            if machine is not None and machine.cpu_wait_ratio >= MACHINE_WAIT_RATIO_MIN:
                with suppress(OSError):  # The agent may be out of files for a while.
                    await self.examine(find_main_pids)
            else:
                self.starved = set()

    def record(self, before: Waits, after: Waits, elapsed_s: float) -> None:
        self.starved = set()
        for launch, threads in after.items():
            earlier = before[launch]
            wait_ns = sum(total - earlier.get(thread, 0) for thread, total in threads.items())
            if wait_ns / 1e9 >= STARVED_RATIO * elapsed_s:
                self.starved.add(launch)
                self._remember_job(launch)

    def _remember_job(self, launch: LaunchId) -> None:
        name = InstanceId.parse(launch.key.task_id).job
        self._jobs.pop(name, None)  # Move the job to the end of the order.
        self._jobs[name] = StarvedJob(name, launch.fence)
        if len(self._jobs) > STARVED_JOBS_MAX:
            del self._jobs[next(iter(self._jobs))]

    async def examine(self, find_main_pids: FindMainPids) -> None:
        """Watch the tasks for `WINDOW_S`, and record which are starved. Raises OSError."""
        pids = {
            LaunchId(task.key, task.fence): task.pid
            for task in self._state.tasks.values()
            if task.is_live and task.pid and task.key.framework_id == JOBS
        }
        if not pids:
            self.starved = set()
            return
        pids = await find_main_pids(pids)
        before = await asyncio.to_thread(read_waits, pids)
        started_s = time.monotonic()
        await asyncio.sleep(WINDOW_S)
        after = await asyncio.to_thread(read_waits, pids)
        self.record(before, after, time.monotonic() - started_s)


def read_waits(pids: Mapping[LaunchId, int], proc: Path = Path("/proc")) -> Waits:
    """Return the waits of these processes and their descendants, or raise OSError. This blocks."""
    children = defaultdict[int, list[int]](list)
    for process in proc.glob("[0-9]*"):
        with suppress(OSError, IndexError):  # The process may have exited.
            fields = (process / "stat").read_bytes().rpartition(b")")[2].split()
            children[int(fields[PARENT])].append(int(process.name))
    waits: dict[LaunchId, dict[str, int]] = {}
    for launch, main_pid in pids.items():
        waits[launch] = {}
        unread = [main_pid]
        while unread:
            pid = unread.pop()
            waits[launch].update(_read_threads(proc / str(pid)))
            unread += children.pop(pid, [])
    return waits


def _read_threads(process: Path) -> Iterator[tuple[str, int]]:
    with suppress(OSError):
        for thread in (process / "task").iterdir():
            with suppress(OSError, IndexError):
                yield thread.name, int((thread / "schedstat").read_bytes().split()[1])
