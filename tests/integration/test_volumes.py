"""A volume survives its tasks and a killed agent, and is deleted when it is destroyed."""

import asyncio
import os
from collections.abc import Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.harness import conditions
from tests.harness.cluster.local_cluster import StartCluster
from trimast.examples.run_by_executor import ECHO
from trimast.framework import (
    FrameworkInfo,
    Offer,
    Operation,
    Scheduler,
    SchedulerDriver,
    StatusUpdate,
    TaskState,
    command_task,
    create_volume,
    destroy_volumes,
    executor_task,
    reserve,
    reserved_in,
    unreserve,
    volume_ids,
    volumes_in,
)
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import cluster_in, kill_member, revive

DATABASE = FrameworkInfo("database", roles=("db",), failover_timeout_ms=60_000)
MAKE = (
    reserve("db", disk_mib=64),
    create_volume("db", "files", "data", disk_mib=64),
)


class Database(Scheduler):
    def __init__(self) -> None:
        self.offered: dict[str, Offer] = {}
        self.ends: asyncio.Queue[StatusUpdate] = asyncio.Queue()
        self.running: set[str] = set()

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        self.offered.update((offer.offer_id, offer) for offer in offers)

    def rescinded(self, driver: SchedulerDriver, offer_id: str) -> None:
        self.offered.pop(offer_id, None)

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        self.running.add(update.task_id)
        if update.state.is_terminal:
            self.ends.put_nowait(update)

    async def runs(self, task_id: str) -> None:
        await conditions.until(lambda: task_id in self.running)

    async def offer(self, *, ids: list[str]) -> Offer:
        """The next offer with these volumes."""

        def fits() -> list[Offer]:
            return [o for o in self.offered.values() if volume_ids(o.resources) == ids]

        await conditions.until(lambda: bool(fits()))
        return self.offered.pop(fits()[0].offer_id)

    async def run(
        self,
        driver: SchedulerDriver,
        name: str,
        line: str,
        *operations: Operation,
        ids: list[str],
    ) -> StatusUpdate:
        offer = await self.offer(ids=ids)
        volumes = volumes_in(offer.resources)
        for operation in operations:
            volumes += volumes_in(operation.resources)
        task = command_task(name, line)
        task = replace(task, resources=task.resources + volumes)
        driver.launch(offer, [task], refuse_ms=0, operations=operations)
        return await self.ends.get()

    async def release(self, driver: SchedulerDriver, place: Path) -> None:
        """Destroy the volume at `place` and its reservation, and check that nothing is left."""
        offer = await self.offer(ids=["files"])
        destroyed = destroy_volumes(volumes_in(offer.resources))
        # An offer of the remaining resources; the others come in a new one.
        self.offered.clear()
        driver.launch(offer, [], refuse_ms=0, operations=[destroyed])
        offer = await self.offer(ids=[])
        assert str(reserved_in(offer.resources)) == "disk(db):64"
        await conditions.until(lambda: not place.exists())
        trash = place.parent.parent.parent / "trash"
        await conditions.until(lambda: os.listdir(trash) == [])
        freed = [unreserve(reserved_in(offer.resources))]
        self.offered.clear()
        driver.launch(offer, [], refuse_ms=0, operations=freed)
        offer = await self.offer(ids=[])
        assert reserved_in(offer.resources).is_empty


def volume_of(cluster: ClusterFile) -> Path:
    return next(iter(cluster.directory.rglob("volumes"))) / "roles" / "db" / "files"


def test_a_task_finds_the_files_of_an_earlier_one_in_a_volume(small_cluster: ClusterFile) -> None:
    async def story() -> None:
        database = Database()
        driver = SchedulerDriver(database, DATABASE, small_cluster.master_addresses)
        async with asyncio.timeout(100), driver:
            line = "echo kept > data/file"
            end = await database.run(driver, "writes", line, *MAKE, ids=[])
            assert (end.state, end.message) == (TaskState.FINISHED, end.message)
            kill_member(cluster_in(small_cluster.directory), "a1")
            await revive(small_cluster.directory)
            line = "grep -q kept data/file && test ! -e file"
            end = await database.run(driver, "reads", line, ids=["files"])
            assert (end.state, end.message) == (TaskState.FINISHED, end.message)
            place = volume_of(small_cluster)
            assert (place / "file").read_text() == "kept\n"
            await database.release(driver, place)

    asyncio.run(story())


@pytest.mark.long
def test_a_task_whose_volume_was_deleted_fails(
    start_cluster: StartCluster,
) -> None:
    cluster = start_cluster(masters=1, agents=1)

    async def story() -> None:
        database = Database()
        driver = SchedulerDriver(database, DATABASE, cluster.master_addresses)
        async with asyncio.timeout(100), driver:
            end = await database.run(driver, "makes", "true", *MAKE, ids=[])
            assert end.state is TaskState.FINISHED
            place = volume_of(cluster)
            place.rmdir()
            kill_member(cluster_in(cluster.directory), "a1")
            await revive(cluster.directory)
            end = await database.run(driver, "misses", "true", ids=["files"])
            assert end.state is TaskState.FAILED
            assert "persistent volume 'files' of role 'db' does not exist" in end.message
            assert not place.exists()

    asyncio.run(story())


def test_an_executor_finds_the_volume_of_its_task(small_cluster: ClusterFile) -> None:
    async def story() -> None:
        database = Database()
        driver = SchedulerDriver(database, DATABASE, small_cluster.master_addresses)
        async with asyncio.timeout(100), driver:
            for fresh, name in ((True, "first"), (False, "second")):
                offer = await database.offer(ids=[] if fresh else ["files"])
                task = executor_task(name, ECHO, data=b"wait")
                volume = MAKE[1].resources if fresh else volumes_in(offer.resources)
                task = replace(task, resources=task.resources + volume)
                # An offer of the remaining resources; the others come in a new one.
                database.offered.clear()
                operations = MAKE if fresh else ()
                driver.launch(offer, [task], refuse_ms=0, operations=operations)
                await database.runs(name)
                links = small_cluster.directory.rglob("executors/echo/runs/*/data")
                assert {link.resolve() for link in links} == {volume_of(small_cluster)}
                driver.kill(name)
                end = await database.ends.get()
                assert (end.task_id, end.state) == (name, TaskState.KILLED), end.message
            await database.release(driver, volume_of(small_cluster))

    asyncio.run(story())
