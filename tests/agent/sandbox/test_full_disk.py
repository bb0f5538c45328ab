"""Freeing space needs no space, on a file system without a free byte or inode."""

import asyncio
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness import conditions
from tests.harness.faults.small_disks import fill_up, needs_small_disks, small_disk, use_up_inodes
from trimast.agent.environments.caches import UserCache
from trimast.agent.environments.fingerprints import Fingerprints
from trimast.agent.sandbox.volumes import DATA, Volumes, list_job_volumes
from trimast.agent.server.journal import JournalWriter
from trimast.model.agent import VolumeRecord
from trimast.model.jobs.volumes import VolumeKey
from trimast.model.units import MIB

pytestmark = needs_small_disks


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    with small_disk(tmp_path, 4):
        yield tmp_path


def test_a_volume_that_fills_the_disk_is_freed_before_it_is_reported(disk: Path) -> None:
    held = VolumeKey("mal", "v", 0).held_since(7)
    free_bytes: list[int] = []
    volumes = Volumes(disk, lambda _event: free_bytes.append(shutil.disk_usage(disk).free))
    volumes.reconcile_now((VolumeRecord(held),))
    [data] = disk.rglob(DATA)
    fill_up(data)
    use_up_inodes(disk)

    async def delete() -> None:
        volumes.reconcile((VolumeRecord(held, is_doomed=True),))
        await conditions.until(lambda: bool(free_bytes))
        volumes.close()

    asyncio.run(delete())
    assert free_bytes == [4 * MIB]
    assert list_job_volumes(disk) == ()


def test_a_cache_that_fills_the_disk_is_evicted(disk: Path) -> None:
    cache = UserCache(disk, "incarnation", Fingerprints())
    entry = cache.home / "models"
    entry.mkdir(parents=True)
    fill_up(entry)
    use_up_inodes(disk)
    assert cache.evict(entry, only_if_idle=True)
    assert shutil.disk_usage(disk).free == 4 * MIB


def test_a_journal_that_is_due_for_compaction_needs_no_inode(disk: Path) -> None:
    written: list[int] = []

    async def write() -> None:
        journal = JournalWriter(
            disk / "journal",
            bytes_max=1,
            all_records=list,
            on_written=lambda batch_id, _took_s: written.append(batch_id),
        )
        use_up_inodes(disk)
        journal.append(1, ())
        await conditions.until(lambda: written == [1])
        journal.append(2, ())
        await conditions.until(lambda: written == [1, 2])
        await journal.close()

    asyncio.run(write())
