"""A framework that launches given tasks, and records their status updates."""

import asyncio
from collections.abc import Callable, Sequence

from trimast.framework import Offer, Scheduler, SchedulerDriver, StatusUpdate, TaskInfo, TaskState

WAIT_MAX_S = 40


class Recorder(Scheduler):
    def __init__(self, tasks: list[TaskInfo]) -> None:
        self.tasks = tasks
        self.updates: dict[str, list[StatusUpdate]] = {task.task_id: [] for task in tasks}
        self.is_launched = False
        self.changed = asyncio.Condition()

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        for offer in offers:
            if self.is_launched:
                driver.decline(offer)
            else:
                self.is_launched = True
                driver.launch(offer, self.tasks)

    async def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        async with self.changed:
            self.updates[update.task_id].append(update)
            self.changed.notify_all()

    async def until(self, state: TaskState, *names: str) -> None:
        def is_there() -> bool:
            return all(any(u.state is state for u in self.updates[name]) for name in names)

        await self.until_true(is_there)

    async def until_true(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(WAIT_MAX_S), self.changed:
            await self.changed.wait_for(condition)
