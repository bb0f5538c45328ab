"""A framework that keeps launching short tasks, which record their own start and exit."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from trimast.framework import (
    Offer,
    Scheduler,
    SchedulerDriver,
    StatusUpdate,
    TaskInfo,
    TaskState,
    command_task,
)
from trimast.local.cluster_file import ClusterFile
from trimast.model.status_update import StatusReason

SCRIPT = (
    'echo "start $NAME" >> "$LEDGER"; sleep $LASTS_S; echo "end $NAME" >> "$LEDGER"; exit $CODE'
)
AT_ONCE_MAX = 20
CPUS, MEM_MIB = 0.01, 8
EACH = command_task("any", SCRIPT, cpus=CPUS, mem_mib=MEM_MIB).resources
FOR_EVER = "3600"
ORDER = [TaskState.STARTING, TaskState.RUNNING]


@dataclass(slots=True)
class Run:
    """One launched task, with its expected result and its status updates.

    Attributes:
        code: Exit code of the task; None for one that is killed instead.
        updates: Received updates in order, without repetitions.
    """

    code: int | None
    updates: list[StatusUpdate] = field(default_factory=list)

    @property
    def end(self) -> StatusUpdate | None:
        return next((update for update in self.updates if update.state.is_terminal), None)


class Writer(Scheduler):
    """A scheduler that keeps launching tasks which write to the ledger.

    Attributes:
        runs: Every launched task, by name.
        is_enough: Launch no more tasks.
    """

    def __init__(self, ledger: Path, random: Random, *, lasts_s: float = 0.4) -> None:
        self.runs: dict[str, Run] = {}
        self.is_enough = False
        self._ledger = ledger
        self._random = random
        self._lasts_s = lasts_s
        self._changed = asyncio.Event()

    @property
    def going(self) -> set[str]:
        return {name for name, run in self.runs.items() if run.end is None}

    async def until_over(self) -> None:
        """Wait until every task has finished."""
        while self.going:
            self._changed.clear()
            await self._changed.wait()

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        for offer in offers:
            tasks, left = [], offer.resources
            while not self.is_enough and len(self.going) < AT_ONCE_MAX and left.covers(EACH):
                left -= EACH
                tasks.append(self._next_task())
            if tasks:
                driver.launch(offer, tasks, refuse_ms=100)
            else:
                driver.decline(offer, refuse_ms=100)

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        run = self.runs[update.task_id]
        is_new = update.uuid not in {seen.uuid for seen in run.updates}
        # Updates without a uuid come from a master, about tasks that no agent has received.
        if is_new and (update.uuid or update.state is TaskState.DROPPED):
            run.updates.append(update)
        if update.state is TaskState.RUNNING and run.code is None:
            driver.kill(update.task_id)
        self._changed.set()

    def _next_task(self) -> TaskInfo:
        name = f"w{len(self.runs)}"
        code = self._random.choice([0, 0, 0, 1, 7, None])
        self.runs[name] = Run(code)
        lasts_s = self._random.uniform(0, self._lasts_s)
        variables = {
            "NAME": name,
            "LEDGER": str(self._ledger),
            "CODE": str(code or 0),
            "LASTS_S": FOR_EVER if code is None else f"{lasts_s:.3f}",
        }
        return command_task(name, SCRIPT, cpus=CPUS, mem_mib=MEM_MIB, environment=variables)


def ledger_of(path: Path) -> dict[str, list[str]]:
    """Return the records of each task."""
    found: dict[str, list[str]] = {}
    for line in path.read_text().splitlines() if path.exists() else ():
        what, name = line.split()
        found.setdefault(name, []).append(what)
    return found


def check(name: str, run: Run, did: list[str]) -> str:
    """Check a task's updates against its ledger records, and return its result in one word."""
    end = run.end
    assert end is not None
    states = [update.state for update in run.updates]
    sequences = [update.sequence for update in run.updates]
    assert sequences == sorted(sequences), (name, run)
    assert states[:-1] == ORDER[: len(states) - 1], (name, states)
    assert did.count("start") <= 1, (name, did)
    if end.state is TaskState.DROPPED:
        assert did == [], (name, did)
        return "dropped"
    assert end.reason is not StatusReason.EXECUTOR_TERMINATED, (name, did, end)
    if run.code is None:
        assert end.state is TaskState.KILLED, (name, end)
        return "killed"
    assert did == ["start", "end"], (name, did, end)
    assert end.exit_code == run.code, (name, end)
    assert end.state is (TaskState.FAILED if run.code else TaskState.FINISHED)
    return "as_it_did"


def driver_for(writer: Writer, cluster: ClusterFile) -> SchedulerDriver:
    return SchedulerDriver(writer, "writer", cluster.master_addresses)
