"""Other programs are blamed for their own data alone, whatever users do to trees between walks."""

import random
from dataclasses import dataclass
from pathlib import Path

import pytest

from trimast.agent.sandbox.collector.capacity import (
    READINGS_MAX,
    AccountSum,
    Reading,
    UsualCapacity,
)
from trimast.agent.sandbox.collector.ceiling import PERIOD_MAX_MS
from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import NO_GRID

DISK_BYTES = 900
"""This is so little that `TOLERANCE` hides no change."""
STEP_BYTES_MAX = 20


@dataclass
class Tree:
    """A slow tree. `counted` is its size in the accounts."""

    name: str
    size: int = 0
    counted: int = 0
    changed: int = 0
    measured_ms: int = 0


class Disk:
    """Plays the accounts and the collector, with trees that are measured only on request."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / "capacity"
        self.capacity = UsualCapacity(self._path, SharedBlocks(NO_GRID))
        self.trees: list[Tree] = []
        self.running: list[Tree] = []
        self.released: list[Tree] = []
        self.unaudited: list[Tree] = []
        self.foreign = 0
        self.now_ms = 0
        self._late_growth = 0
        self.record_room()

    @property
    def free(self) -> int:
        return DISK_BYTES - self.foreign - sum(tree.size for tree in self.trees)

    @property
    def finished(self) -> list[Tree]:
        return [tree for tree in self.trees if tree not in self.running + self.released]

    def start(self) -> Tree:
        tree = Tree(str(len(self.trees)))
        self.trees.append(tree)
        self.running.append(tree)
        return tree

    def write(self, tree: Tree, size: int) -> None:
        tree.size += size
        tree.changed += size

    def release(self, tree: Tree) -> None:
        self.running.remove(tree)
        self.released.append(tree)
        estimate = Size(tree.counted)
        tree.counted = tree.changed = 0
        self.capacity.assume([(tree.name, estimate)], self._read(has_room=True), self.now_ms)

    def measure(self, tree: Tree) -> None:
        if tree in self.released:
            self.released.remove(tree)
        elif tree in self.running:
            self._late_growth += max(0, tree.size - tree.counted)
        else:
            self.capacity.record_vanished(Size(tree.counted + tree.changed).minus(Size(tree.size)))
        with self.capacity.correcting(tree.name, self._sum_counted, Size(tree.changed)):
            tree.counted = tree.size
        tree.measured_ms = self.now_ms
        tree.changed = 0

    def continue_audit(self) -> None:
        if not self.unaudited:
            self.capacity.begin_audit()
            self.unaudited = self.finished
        if self.unaudited:
            self.measure(self.unaudited.pop())
        if not self.unaudited:
            self.capacity.finish_audit(skipped=Size())

    def record_room(self, count: int = READINGS_MAX) -> None:
        for _ in range(count):
            self._record(has_room=True)

    def restart(self) -> None:
        self._save()
        self._late_growth = 0
        self.unaudited = []
        for tree in self.finished + self.running:
            tree.counted = tree.size
        self.capacity = UsualCapacity(self._path, SharedBlocks(NO_GRID))
        self.capacity.load({tree.name for tree in self.released})

    def find_loss(self) -> int:
        """Finish all walks on a disk without room, and return the blame of other programs."""
        for tree in self.trees:
            self.measure(tree)
        self._record(has_room=False)
        return self.capacity.loss.bytes

    def _record(self, *, has_room: bool) -> None:
        self.now_ms += 1000
        reading = self._read(has_room=has_room)
        self.capacity.record_late_growth(reading)
        self.capacity.update(reading)
        self._save()

    def _save(self) -> None:
        if not self.capacity.is_saved:
            self.capacity.save()
        assert self.capacity.is_saved

    def _sum_counted(self) -> Size:
        return Size(sum(tree.counted for tree in self.trees))

    def _read(self, *, has_room: bool) -> Reading:
        since_ms = min((tree.measured_ms for tree in self.running), default=None)
        accounts = AccountSum(
            Size(), {}, {}, outdated_since_ms=since_ms, late_growth=Size(self._late_growth)
        )
        free = Size(self.free)
        return Reading(
            free.plus(self._sum_counted()).plus(self.capacity.assumed),
            free,
            has_room=has_room,
            is_full=not has_room,
            accounts=accounts,
            time_ms=self.now_ms,
            accounts_ms=self.now_ms if since_ms is None else since_ms,
        )


def play_users(disk: Disk, rng: random.Random, *, extends_results: bool) -> None:
    """Write, touch, empty, release and measure trees in any order, with restarts in between."""
    for _ in range(rng.randrange(40)):
        tree = rng.choice([*disk.trees, None]) or disk.start()
        match rng.choice(
            ["write", "write", "touch", "empty", "end", "measure", "audit", "restart"]
        ):
            case "write" if tree in disk.finished and not extends_results:
                disk.write(tree, tree.counted - tree.size)
            case "write":
                disk.write(tree, rng.randrange(STEP_BYTES_MAX))
            case "touch":
                tree.changed = tree.size
            case "end" if tree in disk.running:
                disk.release(tree)
            case "end" | "empty":
                tree.size = tree.changed = 0
            case "measure":
                disk.measure(tree)
            case "audit":
                disk.continue_audit()
            case _:
                disk.restart()
        disk.record_room(rng.randint(1, READINGS_MAX))


@pytest.mark.parametrize("count", [100, pytest.param(3000, marks=pytest.mark.long)])
@pytest.mark.parametrize("filled_by", ["user", "neighbor"])
def test_whoever_fills_the_disk_gets_the_blame(tmp_path: Path, filled_by: str, count: int) -> None:
    for seed in range(count):
        rng = random.Random(seed)
        disk = Disk(tmp_path)
        # The growth of a measured result counts as new when an audit finds it; see decision 156.
        play_users(disk, rng, extends_results=filled_by == "user")
        if filled_by == "user":
            disk.write(rng.choice([disk.start(), *disk.trees]), disk.free)
        else:
            disk.foreign = disk.free
        if rng.random() < 0.5:
            disk.restart()
        assert disk.find_loss() == disk.foreign, f"seed {seed}"


def test_a_tree_that_is_emptied_and_filled_again_counts_once(tmp_path: Path) -> None:
    disk = Disk(tmp_path)
    tree = disk.start()
    disk.write(tree, 400)
    disk.measure(tree)
    disk.release(tree)
    tree.size = 0
    disk.record_room()
    disk.write(tree, disk.free)
    assert disk.find_loss() == 0


def test_a_neighbor_beside_a_small_tree_is_no_excuse_after_a_restart(tmp_path: Path) -> None:
    disk = Disk(tmp_path)
    disk.foreign = 200
    disk.release(disk.start())
    disk.record_room()
    disk.write(disk.start(), disk.free)
    disk.restart()
    assert disk.find_loss() == 0


def test_an_endless_walk_does_not_preserve_an_excuse(tmp_path: Path) -> None:
    disk = Disk(tmp_path)
    tree = disk.start()
    disk.release(tree)
    disk.foreign = 200
    for _ in range(3):
        disk.record_room()
        disk.now_ms += PERIOD_MAX_MS
    disk.write(tree, disk.free)
    assert disk.find_loss() == 0
