"""Runs frameworks on the SDK in one process: `python -m tests.bench.scale.frameworks --masters …`.

Without tasks to launch they decline every offer. Otherwise each launches its share of the tasks,
`--window` at a time, or all at once with `--burst`.
"""

import argparse
import asyncio
import math
import os
import time
from collections import Counter, deque
from collections.abc import Sequence
from typing import Any, Final

from tests.bench.crowded import framework_id_of, framework_info
from tests.bench.scale.figures import publish
from trimast.framework import (
    NEVER_RAN,
    Offer,
    Scheduler,
    SchedulerDriver,
    StatusUpdate,
    TaskInfo,
    command_task,
)
from trimast.model.ids import OfferId, TaskId
from trimast.model.task_lifecycle import TaskState

TASKS_AN_OFFER: Final = 10
TIMES_KEPT: Final = 1_000
_POLL_S: Final = 0.02


class Totals:
    """Totals of all frameworks of this process.

    Attributes:
        first_offers_s: time of the first offer of each subscription, monotonic.
        ends: number of finished tasks by their terminal state and its reason.
        running: tasks that were reported as running.
        first_launch_s, all_run_s: when the first task was launched, and the last one reported as
            running.
        peak_waiting: highest number of launches without an update.
    """

    def __init__(self) -> None:
        self.first_offers_s: deque[float] = deque(maxlen=TIMES_KEPT)
        self.offers = 0
        self.disconnects = 0
        self.ends: Counter[str] = Counter()
        self.running = 0
        self.first_launch_s: float | None = None
        self.last_answer_s: float | None = None


class DecliningScheduler(Scheduler):
    """Has no tasks, and declines every offer."""

    def __init__(self, totals: Totals, refuse_ms: int) -> None:
        self._totals = totals
        self._refuse_ms = refuse_ms
        self._has_offers = False

    def disconnected(self, driver: SchedulerDriver) -> None:
        self._totals.disconnects += 1
        self._has_offers = False

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        self._count(offers)
        driver.decline(offers, refuse_ms=self._refuse_ms)

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        if update.state.is_terminal or update.state in NEVER_RAN:
            self._totals.ends[f"{update.state.value} {update.reason}"] += 1

    def _count(self, offers: Sequence[Offer]) -> None:
        self._totals.offers += len(offers)
        if not self._has_offers:
            self._has_offers = True
            self._totals.first_offers_s.append(time.monotonic())


class LaunchingScheduler(DecliningScheduler):
    """Launches tasks on its offers, ten on each.

    Args:
        tasks: number of tasks; each is launched only once.
        window: limit for launches without an update.
        offers_min: wait for this many offers before the first launch.
    """

    def __init__(
        self,
        totals: Totals,
        refuse_ms: int,
        tasks: Sequence[TaskInfo],
        window: int,
        offers_min: int,
    ) -> None:
        super().__init__(totals, refuse_ms)
        self._left = deque(tasks)
        self._window = window
        self._offers_min = offers_min
        self._waiting: set[TaskId] = set()
        self._held: dict[OfferId, Offer] = {}

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        self._count(offers)
        if not self._left:
            driver.decline(offers, refuse_ms=self._refuse_ms)
            return
        self._held.update((offer.offer_id, offer) for offer in offers)
        self._launch(driver)

    def rescinded(self, driver: SchedulerDriver, offer_id: OfferId) -> None:
        self._held.pop(offer_id, None)

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        super().status_update(driver, update)
        if update.state in {TaskState.STAGING, TaskState.STARTING}:
            return
        if update.task_id in self._waiting:
            self._waiting.discard(update.task_id)
            self._totals.running += update.state is TaskState.RUNNING
            self._totals.last_answer_s = time.monotonic()
            self._launch(driver)

    def _launch(self, driver: SchedulerDriver) -> None:
        if len(self._held) < self._offers_min:
            return
        while self._left and self._held and self._room >= min(TASKS_AN_OFFER, len(self._left)):
            self._offers_min = 0
            if self._totals.first_launch_s is None:
                self._totals.first_launch_s = time.monotonic()
            offer = self._held.pop(next(iter(self._held)))
            number = min(TASKS_AN_OFFER, len(self._left))
            tasks = [self._left.popleft() for _ in range(number)]
            self._waiting.update(task.task_id for task in tasks)
            driver.launch(offer, tasks, refuse_ms=0)
        if not self._left and self._held:
            driver.decline(list(self._held.values()), refuse_ms=self._refuse_ms)
            self._held.clear()

    @property
    def _room(self) -> int:
        return self._window - len(self._waiting)


class WatchedDriver(SchedulerDriver):
    """A driver that shows how many of its tasks are still to be reconciled."""

    @property
    def in_doubt(self) -> int:
        return len(self._tasks.unanswered())


class Fleet:
    """All frameworks of this process.

    Attributes:
        settled_s: since when all are subscribed and have reconciled their tasks, monotonic.
    """

    def __init__(self, drivers: Sequence[WatchedDriver], totals: Totals) -> None:
        self._drivers = drivers
        self._totals = totals
        self.settled_s: float | None = None

    async def watch(self) -> None:
        while True:
            await asyncio.sleep(_POLL_S)
            if not all(driver.is_subscribed and not driver.in_doubt for driver in self._drivers):
                self.settled_s = None
            elif self.settled_s is None:
                self.settled_s = time.monotonic()

    def figures(self) -> dict[str, Any]:
        return {
            "subscribed": sum(driver.is_subscribed for driver in self._drivers),
            "settled_s": self.settled_s,
            "open_tasks": sum(len(driver.open_tasks) for driver in self._drivers),
            "first_offers_s": list(self._totals.first_offers_s),
            "offers": self._totals.offers,
            "disconnects": self._totals.disconnects,
            "ends": self._totals.ends,
            "running": self._totals.running,
            "first_launch_s": self._totals.first_launch_s,
            "last_answer_s": self._totals.last_answer_s,
        }


def new_scheduler(options: argparse.Namespace, number: int, totals: Totals) -> Scheduler:
    if not options.tasks:
        return DecliningScheduler(totals, options.refuse_ms)
    share = range(number, options.tasks, options.frameworks)
    tasks = [command_task(f"t-{n}", "sleep 60", cpus=0.01, mem_mib=16) for n in share]
    window = len(tasks) if options.burst else max(TASKS_AN_OFFER, options.window)
    offers_min = math.ceil(len(tasks) / TASKS_AN_OFFER) if options.burst else 0
    return LaunchingScheduler(totals, options.refuse_ms, tasks, window, offers_min)


async def run(options: argparse.Namespace) -> None:
    totals = Totals()
    drivers = [
        WatchedDriver(
            new_scheduler(options, number, totals),
            framework_info(number),
            options.masters,
            framework_id=framework_id_of(number) if options.resume else None,
        )
        for number in range(options.first, options.first + options.frameworks)
    ]
    fleet = Fleet(drivers, totals)
    living = [asyncio.create_task(driver.run()) for driver in drivers]
    living.append(asyncio.create_task(fleet.watch()))
    publishing = asyncio.create_task(publish(fleet.figures))
    await asyncio.wait([publishing, *living], return_when=asyncio.FIRST_COMPLETED)
    for task in living:
        if task.done():
            task.result()
    os._exit(0)  # The masters are stopped next, so there is no need to unsubscribe.


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--masters", required=True, help="host:port,…")
    parser.add_argument("--frameworks", type=int, required=True)
    parser.add_argument("--first", type=int, default=0, help="number of the first framework")
    parser.add_argument("--resume", action="store_true", help="as the frameworks of the backup")
    parser.add_argument("--refuse-ms", type=int, default=5_000)
    parser.add_argument("--tasks", type=int, default=0, help="to launch, together")
    parser.add_argument("--window", type=int, default=500, help="launches unanswered at a time")
    parser.add_argument("--burst", action="store_true")
    asyncio.run(run(parser.parse_args()))


if __name__ == "__main__":
    main()
