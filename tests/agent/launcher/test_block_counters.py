"""A disk that was full between two readings is noticed, and one that had room is not."""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from random import Random

import pytest

from tests.harness.conditions import eventually
from tests.harness.faults.small_disks import block_disk, needs_block_disk, reserve_all
from trimast.agent.launcher.block_counters import BlockTotals, open_counters
from trimast.agent.launcher.disk_sampler import DiskSampler, Floors
from trimast.model.units import MIB

DISK_MIB = 512
FLOORS = Floors(MIB, 0)
WasFull = Callable[[], bool]


@pytest.fixture(
    params=[pytest.param(kind, marks=needs_block_disk(kind)) for kind in ("ext4", "xfs")]
)
def disk(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Path]:
    with block_disk(tmp_path / "disk", DISK_MIB, request.param):
        yield tmp_path / "disk"


@pytest.fixture
def was_full(disk: Path) -> Iterator[WasFull]:
    """Takes a reading, and returns whether the disk has been full since the last one."""
    with ExitStack() as stack, (disk / "journal").open("wb") as file:
        sampler = DiskSampler(open_counters(str(disk), stack))
        assert sampler.sample(file.fileno(), FLOORS) is None
        yield lambda: sampler.sample(file.fileno(), FLOORS) is not None


def reserve(path: Path, size_bytes: int, piece_count: int = 1) -> None:
    piece_bytes = size_bytes // piece_count
    with path.open("ab") as file:
        for piece in range(piece_count):
            os.posix_fallocate(file.fileno(), piece * piece_bytes, piece_bytes)


def test_only_generated_reservations_that_fill_the_disk_are_noticed(
    disk: Path, was_full: WasFull
) -> None:
    random = Random(0)
    room = shutil.disk_usage(disk).free
    for _ in range(20):
        reserve(disk / "part", int(room * random.uniform(0.1, 0.9)), random.choice([1, 7, 500]))
        fills = random.choice([True, False])
        if fills:
            reserve_all(disk / "rest")
            os.truncate(disk / "rest", 0)
        (disk / "part").unlink()
        assert eventually(lambda: shutil.disk_usage(disk).free > room - MIB)
        assert was_full() == fills


def test_a_reservation_that_stays_or_is_repeated_is_harmless(disk: Path, was_full: WasFull) -> None:
    size_bytes = shutil.disk_usage(disk).free * 4 // 10
    for _ in range(5):
        reserve(disk / "kept", size_bytes)
    reserve(disk / "other", size_bytes)
    assert not was_full()


@needs_block_disk("ext4")
def test_another_disk_does_not_count(was_full: WasFull, tmp_path: Path) -> None:
    other = tmp_path / "other"
    with block_disk(other, 2 * DISK_MIB, "ext4"):
        reserve_all(other / "file")
        (other / "file").unlink()
    assert not was_full()


def test_totals_may_wrap_around() -> None:
    assert BlockTotals(3, 7).since(BlockTotals(2**32 - 1, 5)) == BlockTotals(4, 2)
