"""A framework that launches tasks for a test, one after the other."""

import asyncio
from collections.abc import Sequence

from trimast.framework import Offer, Scheduler, SchedulerDriver, StatusUpdate, Uri, command_task


class Launches(Scheduler):
    """Records all updates."""

    def __init__(self) -> None:
        self._offers: asyncio.Queue[tuple[SchedulerDriver, Offer]] = asyncio.Queue()
        self.updates: asyncio.Queue[StatusUpdate] = asyncio.Queue()

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self._offers.put_nowait((driver, offer))

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        self.updates.put_nowait(update)

    async def run(self, name: str, command: str, *uris: Uri, disk_mib: float = 0) -> None:
        task = command_task(name, command, uris=uris, disk_mib=disk_mib)
        driver, offer = await self._offers.get()
        while not offer.resources.covers(task.resources):
            driver.decline(offer)
            driver, offer = await self._offers.get()
        driver.launch(offer, [task], refuse_ms=0)

    async def end(self) -> StatusUpdate:
        while not (update := await self.updates.get()).state.is_terminal:
            pass
        return update
