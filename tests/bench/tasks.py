"""A framework that launches `/bin/true` as fast as it can, for the benchmarks."""

from collections import Counter
from collections.abc import Iterator, Sequence

from trimast.framework import (
    NEVER_RAN,
    Offer,
    Scheduler,
    SchedulerDriver,
    StatusUpdate,
    TaskInfo,
    command_task,
)

COMMAND = ["/bin/true"]
CPUS_A_TASK = 0.05
"""Small enough that the machine is the limit, and not the offered resources."""


class AsFastAsOffered(Scheduler):
    """A scheduler that launches tasks as fast as it receives offers."""

    def __init__(self, count: int) -> None:
        self._tasks = _tasks(count)
        self._next = next(self._tasks, None)
        self._running = 0
        self.ends: Counter[str] = Counter()

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        for offer in offers:
            left, placed = offer.resources, []
            while self._next and left.covers(self._next.resources):
                placed.append(self._next)
                left -= self._next.resources
                self._next = next(self._tasks, None)
            self._running += len(placed)
            if placed:
                driver.launch(offer, placed, refuse_ms=0)
            else:
                driver.decline(offer)

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        # Launches that were lost with their leader count as finished: no master knows them.
        if update.state.is_terminal or update.state in NEVER_RAN:
            self.ends[update.state.value] += 1
            self._running -= 1
            if not self._running and self._next is None:
                driver.stop()


def _tasks(count: int) -> Iterator[TaskInfo]:
    for number in range(count):
        yield command_task(f"true-{number}", COMMAND, cpus=CPUS_A_TASK, mem_mib=1)
