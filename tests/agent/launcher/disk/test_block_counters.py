"""A disk that was full between two readings is noticed, and one that had room fails no task."""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from random import Random

import pytest

from tests.harness.conditions import eventually
from tests.harness.faults.loop_disk import loop_disk, needs_file_system
from tests.harness.faults.small_disks import preallocate_all
from trimast.agent.launcher.disk.block_counters import BlockTotals, open_counters
from trimast.agent.launcher.disk.sampler import DiskSampler, Floors
from trimast.agent.launcher.messages import Shortage
from trimast.model.units import MIB

DISK_MIB = 512
FLOORS = Floors(MIB, 0)
Sample = Callable[[], Shortage | None]


@pytest.fixture(
    params=[
        pytest.param(kind, marks=needs_file_system(kind.partition("-")[0]))
        for kind in ("ext4", "ext4-bigalloc", "xfs")
    ]
)
def disk(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Path]:
    with loop_disk(tmp_path / "disk", DISK_MIB, request.param):
        yield tmp_path / "disk"


@pytest.fixture
def sample(disk: Path) -> Iterator[Sample]:
    """Takes a reading, and returns the shortage since the last one."""
    with ExitStack() as stack, (disk / "journal").open("wb") as file:
        sampler = DiskSampler(open_counters(str(disk), stack))
        assert sampler.sample(file.fileno(), FLOORS) is None
        yield lambda: sampler.sample(file.fileno(), FLOORS)


def preallocate(path: Path, size_bytes: int, piece_count: int = 1) -> None:
    piece_bytes = size_bytes // piece_count
    with path.open("ab") as file:
        for piece in range(piece_count):
            os.posix_fallocate(file.fileno(), piece * piece_bytes, piece_bytes)


def test_no_generated_burst_goes_unnoticed(disk: Path, sample: Sample) -> None:
    random = Random(0)
    room = shutil.disk_usage(disk).free
    for _ in range(20):
        (disk / "buffered").write_bytes(bytes(random.choice([0, 4 * MIB, 30 * MIB])))
        gap_bytes = random.choice([MIB // 2, 3 * MIB, 20 * MIB])
        preallocate(
            disk / "part", shutil.disk_usage(disk).free - gap_bytes, random.choice([1, 7, 500])
        )
        (disk / "buffered").unlink()
        (disk / "part").unlink()
        assert eventually(lambda: shutil.disk_usage(disk).free > room - MIB)
        assert sample() is not None


def test_preallocations_that_fit_give_at_most_a_warning(disk: Path, sample: Sample) -> None:
    size_bytes = shutil.disk_usage(disk).free // 3
    for _ in range(5):
        preallocate(disk / "file", size_bytes)
        os.truncate(disk / "file", 0)
    shortage = sample()
    assert shortage is not None
    assert shortage.is_warning


def test_a_preallocation_of_the_same_blocks_counts_once(disk: Path, sample: Sample) -> None:
    size_bytes = shutil.disk_usage(disk).free // 3
    for _ in range(5):
        preallocate(disk / "file", size_bytes)
    assert sample() is None


@needs_file_system("ext4")
def test_another_disk_does_not_count(sample: Sample, tmp_path: Path) -> None:
    other = tmp_path / "other"
    with loop_disk(other, 2 * DISK_MIB, "ext4"):
        preallocate_all(other / "file")
        (other / "file").unlink()
    assert sample() is None


def test_totals_may_wrap_around() -> None:
    assert BlockTotals(3, 7).since(BlockTotals(2**32 - 1, 5)) == BlockTotals(4, 2)
