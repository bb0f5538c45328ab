"""Measures the directory trees that tasks can change. A slow tree keeps its last size."""

import asyncio
from collections import deque
from collections.abc import Container, Mapping
from itertools import pairwise
from pathlib import Path
from typing import Final

import structlog
from msgspec import Struct, field

from trimast.agent.disk.policy import BYTES, HORIZON_S, INODES
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.disk_usage import LOAD_MAX, measure_tree
from trimast.auth.principal import current_user, working_for
from trimast.process.clock import monotonic_ms
from trimast.process.fair_threads import FairThreads
from trimast.process.fatal import start_critical_task
from trimast.process.tree_walk import TreeTooLarge

log = structlog.get_logger()

GROWTH_WINDOW_MS: Final = 5_000
"""Growth is the average of at least this time, so that one small write does not look fast."""
QUICK_WALK_MS: Final = 500
"""A round does not wait for a tree whose last walk has taken longer."""
_SAMPLES_MIN: Final = 3
_THREADS_PER_USER: Final = 2


class Tree(Struct, eq=False):
    """The measurements of one directory tree.

    Attributes:
        samples: The times and sizes of the walks that span `GROWTH_WINDOW_MS`, oldest first. A tree
            from before the agent's start has none until its first walk.
        baseline: Its size when the disk last had room, or at its first sample after that.
        walked_ms: When its last walk ended, or else when it appeared.
        is_elsewhere: Whether it is on another disk than the work directory.
        is_too_large: Whether it has too many files or levels to be measured.
    """

    samples: deque[tuple[int, Size]] = field(default_factory=deque)
    baseline: Size = Size()
    walked_ms: int = 0
    took_ms: int = 0
    is_measured: bool = False
    is_elsewhere: bool = False
    is_too_large: bool = False
    is_wanted: bool = True
    walk: asyncio.Task[None] | None = None

    @property
    def size(self) -> Size:
        return self.samples[-1][1] if self.samples else Size()

    @property
    def local_size(self) -> Size:
        """What the tree takes on the disk of the work directory."""
        return Size() if self.is_elsewhere else self.size

    @property
    def growth(self) -> Size:
        """What the tree adds to that disk per second."""
        if len(self.samples) < 2 or self.is_elsewhere:
            return Size()
        return Size(*map(self._measure_growth, (BYTES, INODES)))

    @property
    def grown(self) -> Size:
        return self.local_size.minus(self.baseline)

    def _measure_growth(self, unit: int) -> int:
        amounts = [size[unit] for _, size in self.samples]
        added = max(0, amounts[-1] - amounts[0])
        *earlier, is_growing = (after > before for before, after in pairwise(amounts))
        if not (is_growing and any(earlier)):
            return added // HORIZON_S  # A single write is a danger only if another would not fit.
        return added * 1000 // max(self.samples[-1][0] - self.samples[0][0], GROWTH_WINDOW_MS)

    def forget_growth(self) -> None:
        self.baseline = self.size
        while len(self.samples) > 1:
            self.samples.popleft()

    def add_sample(self, now_ms: int, size: Size) -> None:
        if not self.samples:
            self.baseline = size
        self.samples.append((now_ms, size))
        while len(self.samples) > _SAMPLES_MIN and now_ms - self.samples[1][0] >= GROWTH_WINDOW_MS:
            self.samples.popleft()


class Trees:
    """The trees of running tasks, volumes and caches.

    Args:
        device: That of the work directory.
        every_ms: The interval between the walks of a tree while the disk has room.
    """

    def __init__(self, device: int, every_ms: int) -> None:
        self._device = device
        self._every_ms = every_ms
        self._trees: dict[Path, Tree] = {}
        self._has_started = False
        self._threads = FairThreads("disk", _THREADS_PER_USER, current_user=current_user)

    def __getitem__(self, path: Path) -> Tree:
        """Return a tree, which is empty if `update` has not listed it."""
        return self._trees.get(path) or Tree()

    def set_baselines(self) -> None:
        for tree in self._trees.values():
            tree.baseline = tree.size

    @property
    def is_complete(self) -> bool:
        """Whether all trees from before the agent's start have been walked."""
        return all(tree.samples for tree in self._trees.values())

    def update(
        self, owners: Mapping[Path, str], *, is_urgent: bool, found_late: Container[Path] = ()
    ) -> list[asyncio.Task[None]]:
        """Keep only these trees, start the walks that are due, and return the quick ones.

        Args:
            found_late: The trees that may have had files for long when they are first listed.
        """
        for path in self._trees.keys() - owners.keys():
            self._trees.pop(path).is_wanted = False
        now_ms = monotonic_ms()
        quick_walks: list[asyncio.Task[None]] = []
        for path, owner in owners.items():
            tree = self._trees.get(path) or self._add(path, now_ms, is_old=path in found_late)
            # Even then, a large tree leaves the thread to the other trees for half of the time.
            pause_ms = tree.took_ms
            if not is_urgent:
                pause_ms = max(self._every_ms, LOAD_MAX * tree.took_ms)
            is_due = not tree.samples or now_ms >= tree.walked_ms + pause_ms
            if is_due and tree.walk is None:
                with working_for(owner):
                    tree.walk = start_critical_task(self._walk(path, tree))
                if tree.took_ms <= QUICK_WALK_MS:
                    quick_walks.append(tree.walk)
        self._has_started = True
        return quick_walks

    def expire(self, path: Path) -> None:
        """Have a tree walked in the next round, because the agent has changed it."""
        self[path].walked_ms = -self._every_ms
        self[path].took_ms = 0

    def close(self) -> None:
        for tree in self._trees.values():
            tree.is_wanted = False
            if tree.walk is not None:
                tree.walk.cancel()

    def _add(self, path: Path, now_ms: int, *, is_old: bool) -> Tree:
        tree = Tree(walked_ms=now_ms)
        if self._has_started and not is_old:
            tree.add_sample(now_ms, Size())  # All of its files are new, and so are growth.
        self._trees[path] = tree
        return tree

    async def _walk(self, path: Path, tree: Tree) -> None:
        size = await self._threads.run(self._measure, path, tree)
        tree.walked_ms = monotonic_ms()
        tree.add_sample(tree.walked_ms, size)
        tree.walk = None

    def _measure(self, path: Path, tree: Tree) -> Size:
        """Return the size of a tree, or its last size after an error. This blocks."""
        began_ms = monotonic_ms()
        size = tree.size
        try:
            tree.is_elsewhere = path.lstat().st_dev != self._device
            size = measure_tree(path, is_wanted=lambda: tree.is_wanted)
        except FileNotFoundError:
            size = Size()
        except OSError as error:
            if not tree.is_too_large:
                log.warning("directory_not_measured", path=str(path), error=str(error))
            tree.is_measured = False
            tree.is_too_large = isinstance(error, TreeTooLarge)
        else:
            tree.is_measured = True
            tree.is_too_large = False
        tree.took_ms = monotonic_ms() - began_ms
        return size
