"""Generated files, links and clones are compared with what the kernel says that they occupy."""

import os
import subprocess
from pathlib import Path
from random import Random

import pytest

from tests.harness.faults.small_disks import needs_small_disks, small_disk
from trimast.agent.sandbox import contents, footprints
from trimast.agent.sandbox.collector import shared_blocks
from trimast.agent.sandbox.collector.collector import read_disk
from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.disk_usage import measure_tree
from trimast.agent.sandbox.footprints import (
    Footprint,
    PackedPoints,
    Sample,
    Sampler,
    TreeId,
    read_grid,
)
from trimast.model.units import MIB


def measure_occupied(disk: Path) -> Size:
    grid = read_grid(disk)._replace(seed=1)
    shared = SharedBlocks(grid)
    total = Size()
    for tree in filter(Path.is_dir, disk.iterdir()):
        sampler = Sampler(grid)
        if tree.name == "finished":
            size, _prunable = contents.measure(tree, sampler.add_entry)
        else:
            size = measure_tree(tree, sampler=sampler)
        total = total.plus(size)
        shared.put(TreeId("ann", tree), sampler.build())
    return total.minus(shared.measure_excess())


def write_range(path: Path, random: Random) -> None:
    path.touch()
    with path.open("r+b", buffering=0) as file:
        file.seek(random.randrange(4) * MIB)
        file.write(b"x" * random.randint(1, 4) * MIB)
        os.fsync(file)


@pytest.mark.parametrize("seed", range(3))
def test_shared_blocks_count_once(disk: Path, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    random = Random(seed)
    trees = [disk / name for name in ("finished", "running", "volume")]
    for tree in trees:
        tree.mkdir()
    free_before, _total = read_disk(disk)
    files: list[Path] = []
    for number in range(60):
        path = random.choice(trees) / str(number)
        step = random.choice(["write", "link", "clone", "change"]) if files else "write"
        if step == "link":
            os.link(random.choice(files), path)
        elif step != "write":
            subprocess.run(["cp", "--reflink=auto", random.choice(files), path], check=True)
        if step in ("write", "change"):
            write_range(path, random)
        files.append(path)
    taken = free_before.minus(read_disk(disk)[0])
    assert measure_occupied(disk).bytes == pytest.approx(taken.bytes, abs=MIB)
    monkeypatch.setattr(shared_blocks, "PACKED_BYTES_MAX", 10)
    assert measure_occupied(disk).bytes == pytest.approx(taken.bytes, abs=MIB)


@pytest.mark.parametrize("packed_bytes_max", [10, MIB])
def test_clones_count_once_while_their_trees_are_deleted(
    monkeypatch: pytest.MonkeyPatch, packed_bytes_max: int
) -> None:
    monkeypatch.setattr(shared_blocks, "PACKED_BYTES_MAX", packed_bytes_max)
    clone = Footprint(Sample(shared=PackedPoints.pack(range(100)), counted=100))
    shared = SharedBlocks(footprints.NO_GRID)
    for first in range(0, 20, 3):
        trees = [TreeId("ann", number) for number in range(first, 20)]
        shared.replace_unfinished(dict.fromkeys(trees, clone))
        assert shared.measure_excess().bytes == 100 * (len(trees) - 1)


@pytest.mark.parametrize("ranges_max", [3, 100])
def test_new_files_with_several_names_are_new_data(
    disk: Path, monkeypatch: pytest.MonkeyPatch, ranges_max: int
) -> None:
    monkeypatch.setattr(footprints, "LINKED_RANGES_MAX", ranges_max)
    sampler = Sampler(read_grid(disk))
    shared = SharedBlocks(sampler.grid)
    earlier = shared.list_clones()
    for number in range(10):
        (disk / str(number)).write_bytes(bytes(MIB))
        os.link(disk / str(number), disk / f"link-{number}")
    measure_tree(disk, sampler=sampler)
    shared.put(TreeId("ann", disk), sampler.build())
    assert shared.measure_unfreed(earlier) == 0


def test_linked_files_take_one_inode(disk: Path) -> None:
    (disk / "volume").mkdir()
    for number in range(1000):
        (disk / "volume" / str(number)).touch()
    for name in ("finished", "running"):
        subprocess.run(["cp", "-al", disk / "volume", disk / name], check=True)
    assert measure_occupied(disk).files == pytest.approx(1000, abs=50)


@needs_small_disks
def test_each_link_takes_an_inode_of_a_tmpfs(tmp_path: Path) -> None:
    disk = tmp_path / "disk"
    with small_disk(disk, 1, inodes=1000):
        (disk / "running").mkdir()
        free_before, _total = read_disk(disk)
        (disk / "running/file").touch()
        for number in range(100):
            os.link(disk / "running/file", disk / f"running/{number}")
        taken = free_before.minus(read_disk(disk)[0])
        assert measure_occupied(disk).files == taken.files


@pytest.mark.parametrize("limit", ["EXTENTS_PER_TREE", "POINTS_PER_DISK"])
def test_files_beyond_the_limits_are_not_sampled_and_may_be_clones(
    disk: Path, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    grid = read_grid(disk)
    monkeypatch.setattr(footprints, "EXTENTS_PER_FILE", 0)
    monkeypatch.setattr(footprints, limit, 10)
    for number in range(20):
        (disk / str(number)).write_bytes(bytes(MIB))
    sampler = Sampler(grid)
    measure_tree(disk, sampler=sampler)
    shared = SharedBlocks(grid)
    shared.put(TreeId("ann", disk), sampler.build())
    earlier = shared.list_clones()
    assert shared.measure_unfreed(earlier) == 0
    shared.put(TreeId("ann", disk), footprints.NO_FOOTPRINT)
    assert shared.measure_unfreed(earlier) >= 10 * MIB


def test_the_points_are_secret_and_outlast_a_restart(tmp_path: Path) -> None:
    grid = read_grid(tmp_path)
    assert read_grid(tmp_path) == grid
    [seed] = tmp_path.iterdir()
    assert not seed.stat().st_mode & 0o077
    seed.unlink()
    assert read_grid(tmp_path) != grid
