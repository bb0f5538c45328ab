"""Other programs are blamed for their own data alone, whatever users do to trees between walks."""

import random
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from trimast.agent.sandbox.collector.capacity import (
    READINGS_MAX,
    UNSAVED_S_MAX,
    AccountSum,
    Reading,
    UsualCapacity,
)
from trimast.agent.sandbox.collector.ceiling import PERIOD_MAX_MS
from trimast.agent.sandbox.collector.ledger import TreeKind, TreeSize
from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import NO_FOOTPRINT, NO_GRID
from trimast.agent.sandbox.recent_files import RecentFiles

DISK_BYTES = 900
"""This is so little that `NEGLIGIBLE_CHANGE` hides no change."""
STEP_BYTES_MAX = 20


@dataclass
class File:
    size: int
    created_s: int
    changed_s: int


@dataclass
class Tree:
    """A slow tree. `counted` is its size in the accounts since `counted_s`."""

    name: str
    files: list[File] = field(default_factory=list)
    counted: int = 0
    counted_s: int = 0

    @property
    def size(self) -> int:
        return sum(file.size for file in self.files)

    def find_recent(self, since_s: float) -> RecentFiles:
        created = sum(file.size for file in self.files if file.created_s >= since_s)
        changed = sum(file.size for file in self.files if file.changed_s >= since_s)
        return RecentFiles(since_s, Size(created), Size(changed))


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
        self.now_s = 0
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
        tree.files.append(File(size, self.now_s, self.now_s))

    def extend(self, tree: Tree, size: int) -> None:
        if not tree.files:
            self.write(tree, 0)
        tree.files[-1].size += size
        tree.files[-1].changed_s = self.now_s

    def touch(self, tree: Tree) -> None:
        for file in tree.files:
            file.changed_s = self.now_s

    def release(self, tree: Tree) -> None:
        self.running.remove(tree)
        self.released.append(tree)
        estimate = Size(tree.counted)
        self._count(tree, 0)
        self.capacity.assume([(tree.name, estimate)], self._read(has_room=True))

    def measure(self, tree: Tree) -> None:
        unchanged = Size(tree.size).minus(tree.find_recent(tree.counted_s).changed)
        if tree in self.released:
            self.released.remove(tree)
            self.capacity.end_assumption(tree.name, unchanged)
        elif tree in self.finished:
            self.capacity.record_vanished(Size(tree.counted).minus(unchanged))
        self._walk(tree, self._describe(tree))

    def continue_audit(self) -> None:
        if not self.unaudited:
            self.capacity.begin_audit(1000 * self.now_s)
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
        self.unaudited = []
        self.capacity = UsualCapacity(self._path, SharedBlocks(NO_GRID))
        self.capacity.load()
        for tree in self.finished + self.running:
            created = tree.find_recent(self.capacity.ledger.read_began_s()).created
            self._walk(tree, TreeSize(Size(tree.size).minus(created)))
        estimates = [(tree.name, Size()) for tree in self.released]
        self.capacity.assume(estimates, self._read(has_room=True))

    def find_loss(self) -> int:
        """Finish all walks on a disk without room, and return the blame of other programs."""
        for tree in self.trees:
            self.measure(tree)
        self._record(has_room=False)
        return self.capacity.loss.bytes

    def _walk(self, tree: Tree, default: TreeSize) -> None:
        ledger = self.capacity.ledger
        recent = tree.find_recent(ledger.read_began_s())
        ledger.record_walk(
            tree.name,
            Size(tree.size),
            NO_FOOTPRINT,
            recent,
            default=default,
            kind=TreeKind.OLD_SANDBOX,
        )
        self._count(tree, tree.size)

    def _count(self, tree: Tree, size: int) -> None:
        self.now_s += 1
        tree.counted = size
        tree.counted_s = self.now_s

    def _describe(self, tree: Tree) -> TreeSize:
        assumption = self.capacity.assumptions.get(tree.name)
        return TreeSize(assumption.size if assumption else Size(tree.counted), is_outdated=True)

    def _record(self, *, has_room: bool) -> None:
        self.now_s += 1
        self.capacity.record_late_growth()
        unmeasured = [(tree.name, self._describe(tree)) for tree in self.released]
        self.capacity.update(self._read(has_room=has_room), unmeasured)
        self._save()

    def _save(self) -> None:
        if not self.capacity.is_saved:
            self.capacity.save(self.capacity.take_snapshot())
        assert self.capacity.is_saved

    def _read(self, *, has_room: bool) -> Reading:
        now_ms = 1000 * self.now_s
        since_ms = min((1000 * tree.counted_s for tree in self.running), default=None)
        trees = {tree.name: self._describe(tree) for tree in self.running}
        counted = sum(tree.counted for tree in self.trees)
        return Reading(
            Size(self.free + counted).plus(self.capacity.assumed),
            Size(self.free),
            has_room=has_room,
            is_full=not has_room,
            accounts=AccountSum(Size(), {}, {}, outdated_since_ms=since_ms, trees=trees),
            time_ms=now_ms,
            accounts_ms=now_ms if since_ms is None else since_ms,
            time_s=self.now_s,
            unwalked=Size(),
            disk_size=Size(DISK_BYTES),
        )


def play_history(disk: Disk, rng: random.Random, *, has_neighbor: bool = False) -> None:
    """Change, release and measure trees in any order, with restarts in between."""
    for _ in range(rng.randrange(40)):
        tree = rng.choice([*disk.trees, None]) or disk.start()
        match rng.choice(
            ["write", "extend", "touch", "empty", "end", "measure", "audit", "restart"]
        ):
            case "write":
                disk.write(tree, rng.randrange(STEP_BYTES_MAX))
            case "extend":
                disk.extend(tree, rng.randrange(STEP_BYTES_MAX))
            case "touch":
                disk.touch(tree)
                disk.now_s += UNSAVED_S_MAX  # Otherwise it can look new after a restart.
            case "end" if tree in disk.running:
                disk.release(tree)
            case "end" | "empty":
                tree.files.clear()
            case "measure":
                disk.measure(tree)
            case "audit":
                disk.continue_audit()
            case _:
                disk.restart()
        if has_neighbor and rng.random() < 0.3:
            disk.foreign = rng.randrange(5 * STEP_BYTES_MAX)
        disk.record_room(rng.randint(1, READINGS_MAX))


@pytest.fixture(params=[100, pytest.param(1000, marks=pytest.mark.long)])
def seeds(request: pytest.FixtureRequest) -> range:
    return range(request.param)


@pytest.mark.parametrize("filled_by", ["user", "neighbor"])
def test_whoever_fills_the_disk_gets_the_blame(
    tmp_path: Path, filled_by: str, seeds: range
) -> None:
    for seed in seeds:
        rng = random.Random(seed)
        disk = Disk(tmp_path)
        play_history(disk, rng)
        if filled_by == "user":
            disk.write(rng.choice([disk.start(), *disk.trees]), disk.free)
        else:
            disk.foreign = disk.free
        if rng.random() < 0.5:
            disk.restart()
        assert disk.find_loss() == disk.foreign, f"seed {seed}"


def test_a_neighbor_that_comes_and_goes_is_blamed_for_all_that_it_takes_last(
    tmp_path: Path, seeds: range
) -> None:
    for seed in seeds:
        rng = random.Random(seed)
        disk = Disk(tmp_path)
        play_history(disk, rng, has_neighbor=True)
        for tree in disk.trees:
            if tree.size <= tree.counted:
                disk.touch(tree)
        disk.write(disk.start(), rng.randrange(STEP_BYTES_MAX))
        taken = disk.free
        disk.foreign += taken
        if rng.random() < 0.5:
            disk.restart()
        assert disk.find_loss() >= taken, f"seed {seed}"


def test_a_file_that_grows_until_the_disk_is_full_is_no_neighbor(
    tmp_path: Path, seeds: range
) -> None:
    for seed in seeds:
        rng = random.Random(seed)
        disk = Disk(tmp_path)
        play_history(disk, rng)
        tree = rng.choice([disk.start(), *disk.running])
        disk.extend(tree, disk.free // 2)
        disk.record_room()
        disk.extend(tree, disk.free)
        if rng.random() < 0.5:
            disk.restart()
        assert disk.find_loss() == 0, f"seed {seed}"


def test_a_tree_that_is_emptied_and_filled_again_counts_once(tmp_path: Path) -> None:
    disk = Disk(tmp_path)
    tree = disk.start()
    disk.write(tree, 400)
    disk.measure(tree)
    disk.release(tree)
    tree.files.clear()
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
        disk.now_s += PERIOD_MAX_MS // 1000
    disk.write(tree, disk.free)
    assert disk.find_loss() == 0
