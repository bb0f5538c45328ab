"""Walks finished sandboxes in threads, so that a large one delays no small one and no other user.

This is a multilevel feedback queue (Arpaci-Dusseau, "Operating Systems: Three Easy Pieces",
chapter 8): a walk that exceeds the limit of its level begins again on the next one.
"""

import asyncio
import math
import sys
import time
from collections.abc import Callable, Container, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from enum import IntEnum
from itertools import islice
from typing import Final, NamedTuple

from trimast.agent.sandbox import contents
from trimast.agent.sandbox.collector.sandbox_set import SandboxSet
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import NO_FOOTPRINT, Footprint, Grid, Sampler
from trimast.agent.sandbox.recent_files import OwnLinkSampler, RecentFileCounter, RecentFiles
from trimast.agent.sandbox.sandboxes import SandboxRecord
from trimast.process.tree_walk import TreeEntry

WAIT_MAX_S: Final = 1.0
"""The time after which walks continue in the background."""
WALKED_TOGETHER_MAX: Final = 20
"""This bounds the memory of footprints, and the time for adding them on the event loop."""


class Level(IntEnum):
    """The size class of a sandbox. Each has its own threads."""

    SMALL = 0
    MEDIUM = 1
    LARGE = 2


ENTRIES_MAX: Final = {Level.SMALL: 2_000, Level.MEDIUM: 40_000, Level.LARGE: sys.maxsize}
"""The files and directories of a sandbox on each level. On XFS, 2,000 take about 0.1 s."""
_THREADS: Final = {Level.SMALL: 1, Level.MEDIUM: 2, Level.LARGE: 2}


class Measurement(NamedTuple):
    """The size of a sandbox, and the part that is input or scratch.

    Attributes:
        recent: The files that are new since the disk last had room.
        changed: The part that may have arrived since the sandbox got its previous size.
        began_s: The Unix time at which the walk began.
        own_links: The footprint of its hard links to files that its task may have created.
    """

    total: Size
    prunable: Size
    footprint: Footprint
    recent: RecentFiles
    changed: Size = Size()
    began_s: float = 0.0
    own_links: Footprint = NO_FOOTPRINT


Results = Mapping[SandboxRecord, Measurement | OSError]
_Outcomes = dict[SandboxRecord, Measurement | OSError | None]
"""None stands for a walk that was given up."""


class Lane(NamedTuple):
    """The sandboxes that may have to wait for each other."""

    owner: str
    level: Level


class _Batch(NamedTuple):
    """The walks of one thread. It gives up a sandbox that is removed from `wanted`."""

    wanted: set[SandboxRecord]
    outcomes: Future[_Outcomes]


class _WalkAbandoned(Exception):
    pass


class _ChangeCounter:
    """Adds up the entries of a walk that may have arrived in their tree since a Unix time.

    That includes all below a changed directory, since moving it keeps the ctime of its files.
    """

    def __init__(self, since_s: float) -> None:
        self._since_s = since_s
        self._unchanged_by_depth: dict[int, Size] = {}
        self.changed = Size()

    def add_entry(self, entry: TreeEntry, size: Size) -> None:
        unchanged = self._unchanged_by_depth
        depth = entry.path.count("/")
        if depth + 1 in unchanged:  # A directory directly follows its contents.
            size = size.plus(unchanged.pop(depth + 1))
        if entry.info.st_ctime >= self._since_s:
            self.changed = self.changed.plus(size)
        else:
            unchanged[depth] = size.plus(unchanged.get(depth, Size()))


def choose_lane(sandbox: SandboxRecord) -> Lane:
    """Return the lane for the last known size of a sandbox."""
    level = min(level for level in Level if sandbox.size.files <= ENTRIES_MAX[level])
    return Lane(sandbox.owner, level)


class WalkQueue:
    """The sandboxes that wait for a measurement. Lanes take turns, with one batch at a time.

    Args:
        record: Receives results. Only `advance` calls it, so no size changes during a decision.
        find_since_s: Returns the Unix time from which the files of a sandbox count as changed.
            With None, that is the start of the walk.
        read_recent_s: See `RecentFileCounter`.
    """

    def __init__(
        self,
        name: str,
        grid: Grid,
        record: Callable[[Results], None],
        find_since_s: Callable[[SandboxRecord], float | None],
        read_recent_s: Callable[[], float],
    ) -> None:
        self._read_recent_s = read_recent_s
        self._find_since_s = find_since_s
        self._grid = grid
        self._record = record
        self._pools = {level: ThreadPoolExecutor(_THREADS[level], name) for level in Level}
        self._lane_of: dict[SandboxRecord, Lane] = {}
        self._queues: dict[Lane, dict[SandboxRecord, None]] = {}
        self._batches: dict[Lane, _Batch] = {}
        self.sandboxes: Final = SandboxSet()

    @property
    def has_small(self) -> bool:
        return any(lane.level is Level.SMALL for lane in self._queues)

    def add(self, sandbox: SandboxRecord) -> None:
        """Add a sandbox, unless it is waiting or being walked."""
        if sandbox not in self._lane_of:
            self._enqueue(sandbox, choose_lane(sandbox))

    def discard(self, sandbox: SandboxRecord) -> None:
        """Remove a sandbox if it is present, and end its walk."""
        lane = self._lane_of.pop(sandbox, None)
        if lane is None:
            return
        self.sandboxes.discard(sandbox)
        del self._queues[lane][sandbox]
        if not self._queues[lane]:
            del self._queues[lane]
        if lane in self._batches:
            self._batches[lane].wanted.discard(sandbox)

    async def advance(self, count_max: float = math.inf) -> None:
        """Measure about `count_max` sandboxes, but return after `WAIT_MAX_S`.

        This does not wait again for a walk that has outlasted an earlier call.
        """
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + WAIT_MAX_S
        count = 0
        awaited: set[asyncio.Future[_Outcomes]] = set()
        while True:
            count += await self._finish_batches()
            if count < count_max:
                idle = [lane for lane in self._queues if lane not in self._batches]
                awaited.update(map(self._start_batch, idle))
            left_s = deadline_s - loop.time()
            if not awaited or left_s <= 0:
                return
            _, awaited = await asyncio.wait(
                awaited, timeout=left_s, return_when=asyncio.FIRST_COMPLETED
            )

    def close(self) -> None:
        for batch in self._batches.values():
            batch.wanted.clear()
        for pool in self._pools.values():
            pool.shutdown(wait=False)

    def _enqueue(self, sandbox: SandboxRecord, lane: Lane) -> None:
        self.sandboxes.add(sandbox)
        self._lane_of[sandbox] = lane
        self._queues.setdefault(lane, {})[sandbox] = None

    def _start_batch(self, lane: Lane) -> asyncio.Future[_Outcomes]:
        pool = self._pools[lane.level]
        count = WALKED_TOGETHER_MAX if lane.level is Level.SMALL else 1
        since_s = {
            sandbox: self._find_since_s(sandbox) or time.time()
            for sandbox in islice(self._queues[lane], count)
        }
        wanted = set(since_s)
        entries_max = ENTRIES_MAX[lane.level]
        outcomes = pool.submit(
            _measure_batch, since_s, wanted, self._grid, entries_max, self._read_recent_s
        )
        self._batches[lane] = _Batch(wanted, outcomes)
        return asyncio.wrap_future(outcomes)

    async def _finish_batches(self) -> int:
        """Record the batches that are done, and return the number of their results."""
        count = 0
        for lane in [lane for lane, batch in self._batches.items() if batch.outcomes.done()]:
            batch = self._batches.pop(lane)
            results: dict[SandboxRecord, Measurement | OSError] = {}
            for sandbox, outcome in batch.outcomes.result().items():
                if sandbox not in batch.wanted:
                    continue
                self.discard(sandbox)
                if outcome is None:
                    self._enqueue(sandbox, Lane(lane.owner, Level(lane.level + 1)))
                else:
                    results[sandbox] = outcome
            self._record(results)
            count += len(results)
            await asyncio.sleep(0)
        return count


def _measure_batch(
    since_s: Mapping[SandboxRecord, float],
    wanted: Container[SandboxRecord],
    grid: Grid,
    entries_max: int,
    read_recent_s: Callable[[], float],
) -> _Outcomes:
    """Measure sandboxes in a worker thread, and leave the rest once `entries_max` is used up."""
    outcomes: _Outcomes = {}
    entry_count = 0
    for sandbox, new_from_s in since_s.items():
        recent = RecentFileCounter(read_recent_s)
        outcome = _measure(sandbox, new_from_s, wanted, grid, entries_max, recent=recent)
        outcomes[sandbox] = outcome
        if not isinstance(outcome, Measurement):
            break
        entry_count += outcome.total.files
        if entry_count >= entries_max:
            break
    return outcomes


def _measure(
    sandbox: SandboxRecord,
    since_s: float,
    wanted: Container[SandboxRecord],
    grid: Grid,
    entries_max: int,
    *,
    recent: RecentFileCounter,
) -> Measurement | OSError | None:
    began_s = time.time()
    sampler = Sampler(grid)
    entry_count = 0
    own_links = OwnLinkSampler(sandbox.path, grid)
    changes = _ChangeCounter(since_s)

    def add_entry(entry: TreeEntry, size: Size) -> None:
        nonlocal entry_count
        entry_count += 1
        if entry_count > entries_max or sandbox not in wanted:
            raise _WalkAbandoned
        sampler.add_entry(entry, size)
        changes.add_entry(entry, size)
        recent.add_entry(entry, size)
        own_links.add_entry(entry, size)

    try:
        total, prunable = contents.measure(sandbox.path, add_entry)
    except _WalkAbandoned:
        return None
    except FileNotFoundError:
        return Measurement(Size(0, 1), Size(), NO_FOOTPRINT, recent.files)
    except OSError as error:
        return error
    return Measurement(
        total, prunable, sampler.build(), recent.files, changes.changed, began_s, own_links.build()
    )
