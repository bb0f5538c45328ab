"""A framework with long tasks, which record their own process when they start."""

import asyncio
import math
from collections.abc import Sequence
from pathlib import Path
from typing import Final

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
from trimast.local.processes import ProcessIdentity, is_alive

TASK_SCRIPT: Final = (
    # Fields of /proc/self/stat: 22 is the start time. `exec` keeps both numbers.
    'set -- $(cat /proc/$$/stat); echo "$TASK_NAME $$ ${22}" >> "$TASK_LEDGER"; exec sleep 86400'
)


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


HOUR_MS: Final = 3_600_000


class TaskHolder(Scheduler):
    """A scheduler that launches long-running tasks and observes them.

    Attributes:
        ended: Terminal states reported by the masters, by task.
        running: Tasks reported as running.
        offers_seen: The ids of all offers.
        updates: All status updates.
        again: Set when the framework has resubscribed.
    """

    def __init__(self, count: int, ledger: Path) -> None:
        self.names = [f"long-{number}" for number in range(count)]
        self.ended: dict[str, str] = {}
        self.running: set[str] = set()
        self.ledger = ledger
        self.offers_seen: list[str] = []
        self.updates: list[StatusUpdate] = []
        self.again = asyncio.Event()
        self._waiting = list(self.names)
        self._all_running = asyncio.Event()

    async def all_running(self) -> None:
        await self._all_running.wait()

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        self.offers_seen += [offer.offer_id for offer in offers]
        # Spread tasks evenly, so that every agent has tasks to lose.
        share = math.ceil(len(self._waiting) / len(offers))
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
                        "TASK_LEDGER": str(self.ledger),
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

    def resubscribed(self, driver: SchedulerDriver) -> None:
        super().resubscribed(driver)
        self.again.set()

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        self.updates.append(update)
        if update.state in NEVER_RAN and not self._all_running.is_set():
            self._waiting.append(update.task_id)
            driver.revive()
        elif update.state.is_terminal or update.state is TaskState.UNKNOWN:
            self.ended[update.task_id] = f"{update.state.value} {update.message}"
        elif update.state is TaskState.RUNNING:
            self.running.add(update.task_id)
            if len(self.running) == len(self.names):
                self._all_running.set()

    def processes(self) -> dict[str, list[ProcessIdentity]]:
        return read_ledger(self.ledger)

    def assert_untouched(self, since: dict[str, list[ProcessIdentity]]) -> None:
        """Assert that each task started once, kept its process, and has no terminal status."""
        assert self.processes() == since
        assert all(len(starts) == 1 and is_alive(starts[0]) for starts in since.values())
        assert self.ended == {}


async def all_started(holder: TaskHolder) -> dict[str, list[ProcessIdentity]]:
    await holder.all_running()
    while len(holder.processes()) < len(holder.names):  # noqa: ASYNC110 - tasks write that file
        await asyncio.sleep(0.02)
    return holder.processes()


def driver_for(holder: TaskHolder, cluster: ClusterFile) -> SchedulerDriver:
    return SchedulerDriver(holder, "long", cluster.master_addresses)
