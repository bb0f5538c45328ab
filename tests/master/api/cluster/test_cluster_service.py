"""Clients watch for a new leader."""

import asyncio

import pytest

from trimast.master.api.cluster import cluster_service
from trimast.master.api.cluster.cluster_service import BATCH, LeaderWatch, TooManyWatchers


class Registry:
    def __init__(self) -> None:
        self.epoch = 3
        self.watch = LeaderWatch(lambda: self.epoch)

    def begin(self, epoch: int) -> None:
        self.epoch = epoch
        self.watch.epoch_begun()

    async def watching(self, count: int, *, epoch: int = 3) -> list[asyncio.Task[int]]:
        tasks = [asyncio.create_task(self.watch.wait_for_epoch_after(epoch)) for _ in range(count)]
        await asyncio.sleep(0)
        return tasks


def test_clients_with_an_older_epoch_are_answered_at_once() -> None:
    assert asyncio.run(Registry().watch.wait_for_epoch_after(2)) == 3


def test_waiting_clients_are_notified_in_batches() -> None:
    async def story() -> None:
        registry = Registry()
        tasks = await registry.watching(3 * BATCH)
        registry.begin(4)
        told: list[int] = []
        while not told or told[-1] < len(tasks):
            await asyncio.sleep(0)
            told.append(sum(task.done() for task in tasks))
        steps = [after - before for before, after in zip([0, *told], told, strict=False)]
        assert max(steps) <= BATCH
        assert {task.result() for task in tasks} == {4}

    asyncio.run(asyncio.wait_for(story(), 10))


def test_an_epoch_that_begins_during_notification_is_reported() -> None:
    async def story() -> None:
        registry = Registry()
        early = await registry.watching(2 * BATCH)
        registry.begin(4)
        await asyncio.sleep(0)
        late = await registry.watching(1, epoch=4)
        registry.begin(5)
        assert await late[0] == 5
        await asyncio.gather(*early)

    asyncio.run(asyncio.wait_for(story(), 10))


def test_disconnected_clients_free_their_place(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_service, "WATCHERS_MAX", 2)

    async def story() -> None:
        registry = Registry()
        tasks = await registry.watching(2)
        with pytest.raises(TooManyWatchers):
            await registry.watch.wait_for_epoch_after(3)
        tasks[0].cancel()
        await asyncio.wait([tasks[0]])
        [third] = await registry.watching(1)
        registry.begin(4)
        assert await third == 4

    asyncio.run(asyncio.wait_for(story(), 10))
