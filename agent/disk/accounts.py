"""Measures all that each user keeps on the disk of the work directory."""

import asyncio
import os
import threading
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Container, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

import structlog

from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.sandbox_lookup import sandboxes_in_use
from trimast.agent.core.tasks.task import Phase
from trimast.agent.disk.deleted_files import (
    DeletedFiles,
    find_deleted_file_writers,
    measure_deleted_files,
)
from trimast.agent.disk.hidden_files import HiddenFiles
from trimast.agent.disk.kernel_quotas import limit_growth
from trimast.agent.disk.remainder import Remainder
from trimast.agent.disk.shares import Account, TaskUse
from trimast.agent.environments.caches import UserCaches
from trimast.agent.runtime.uids import has_account
from trimast.agent.sandbox.collector.capacity import NOBODY, AccountSum
from trimast.agent.sandbox.collector.ledger import GrowthLedger, TreeKind, TreeSize
from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.contents import Size, sum_by_user, sum_sizes
from trimast.agent.sandbox.disk_usage import LOAD_MAX, find_requested_bytes, measure_tree
from trimast.agent.sandbox.footprints import NO_FOOTPRINT, Footprint, Grid, Sampler, TreeId
from trimast.agent.sandbox.recent_files import RecentFileCounter
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.sandbox.volumes import Volumes
from trimast.auth.principal import current_user, working_for
from trimast.model.disk_use import VolumeDiskUse
from trimast.model.ids import LaunchId, TaskKey
from trimast.model.jobs.volumes import VOLUME_ROLE
from trimast.model.resource_kind import volumes_in
from trimast.process.clock import monotonic_ms
from trimast.process.fair_threads import FairThreads
from trimast.process.fatal import start_critical_task
from trimast.process.tree_walk import TreeTooLarge

log = structlog.get_logger()

OUTDATED_MS: Final = 1_000
"""A review leaves a tree outdated whose last complete walk began this much earlier."""


@dataclass(frozen=True, slots=True)
class Sources:
    """The components that keep files for users.

    Attributes:
        find_layers: Returns the directories in podman's store to which a task can write.
        measure_images: Returns the size of each user's images, if they are on a given device.
        list_pulls: Returns the size of each user's images that are incomplete.
        list_finished, list_fetched: Return each user's finished sandboxes and cached downloads.
        shared: The footprints of all trees. The garbage collector adds the finished sandboxes.
        ledger: Receives the size of each tree that counts for a user.
        list_checkpoints: Returns the size of each user's checkpoints.
        fetched_directory: Holds the cached downloads, from which input may be cloned.
    """

    state: AgentState
    sandboxes: Sandboxes
    volumes: Volumes
    caches: UserCaches
    find_layers: Callable[[LaunchId], Awaitable[tuple[Path, ...]]]
    find_main_pids: Callable[[Mapping[LaunchId, int]], Awaitable[dict[LaunchId, int]]]
    measure_images: Callable[[int], Awaitable[Mapping[str, Size]]]
    list_pulls: Callable[[], Mapping[str, Size]]
    list_finished: Callable[[], Mapping[str, Size]]
    shared: SharedBlocks
    ledger: GrowthLedger
    list_fetched: Callable[[], Mapping[str, Size]]
    list_checkpoints: Callable[[], Mapping[str, Size]]
    list_checkpoint_footprints: Callable[[], Mapping[TreeId, Footprint]]
    fetched_directory: Path
    grid: Grid


@dataclass(slots=True, eq=False)
class _Item:
    """A directory tree, or the deleted files of a task.

    Attributes:
        settled: The size from which growth is counted.
        measured_ms: When the last walk of a tree began.
        due_ms: When to measure it again while the disk has room.
        is_too_large: Whether the reason why it is not measured is its number of files or levels.
        is_elsewhere: Whether it is on another disk than the work directory.
        is_slow: Whether its last walk has had to continue in the background.
        is_wanted: False once it has left the accounts, which ends its walk.
        hidden: See `DeletedFiles`.
    """

    size: Size = field(default_factory=Size)
    footprint: Footprint = NO_FOOTPRINT
    settled: Size = field(default_factory=Size)
    measured_ms: int | None = None
    due_ms: int = 0
    is_measured: bool = True
    is_too_large: bool = False
    is_elsewhere: bool = False
    is_slow: bool = False
    is_wanted: bool = True
    hidden: HiddenFiles | None = None

    @property
    def growth(self) -> Size:
        return self.size.minus(self.settled)

    def is_outdated(self, review_ms: int) -> bool:
        return not self.is_elsewhere and (self.measured_ms or 0) < review_ms - OUTDATED_MS


@dataclass(slots=True)
class _Holdings:
    """Where one user has files.

    Attributes:
        private: The sandbox and the layers of each launch that has not been released.
        shared: The volumes and caches to which each launch can write.
        sampled: The trees whose sizes another component reports, but not their footprints.
        requested_bytes: The `disk` that each task has requested.
        items: The measurements. The key of a task's deleted files is its launch.
    """

    private: dict[LaunchId, list[Path]] = field(default_factory=dict)
    shared: dict[LaunchId, list[Path]] = field(default_factory=dict)
    volumes: list[Path] = field(default_factory=list)
    caches: list[Path] = field(default_factory=list)
    environments: list[Path] = field(default_factory=list)
    sampled: list[Path] = field(default_factory=list)
    requested_bytes: dict[LaunchId, int] = field(default_factory=dict)
    items: dict[Path | LaunchId, _Item] = field(default_factory=dict)

    def list_lasting(self) -> list[Path]:
        """Return the trees that belong to no single launch."""
        return [*self.volumes, *self.caches, *self.environments, *self.sampled]

    def list_counted(self, live: Container[tuple[TaskKey, int]]) -> list[Path]:
        """Return the trees that make up the account, given the launches that are not released."""
        private = [path for run, paths in self.private.items() if run in live for path in paths]
        return [*private, *self.volumes, *self.caches, *self.environments]


class _Round(NamedTuple):
    """The arguments of `DiskAccounts.measure`, and whether this is its first call."""

    is_urgent: bool
    timeout_s: float
    is_first: bool


class _Walk(NamedTuple):
    user: str
    path: Path
    is_first: bool
    task: asyncio.Task[None]


class DiskAccounts:
    """The account of each user. A tree that takes long to measure delays no other.

    Args:
        on_task_measured: Receives the bytes that count toward a task's own limit, or None if its
            sandbox cannot be measured.

    Attributes:
        remainder: The use of the disk that is in no user's account.
    """

    def __init__(
        self,
        work_dir: Path,
        sources: Sources,
        on_task_measured: Callable[[LaunchId, int | None], None],
    ) -> None:
        self._work_dir = work_dir
        self._device = work_dir.stat().st_dev
        self._sources = sources
        self._on_task_measured = on_task_measured
        self._threads = FairThreads("disk", 2, current_user=current_user)
        self._slow_threads = FairThreads("disk-slow", 2, current_user=current_user)
        self._walks: dict[_Item, _Walk] = {}
        self._holdings: dict[str, _Holdings] = {}
        self._in_progress: dict[str, asyncio.Task[None]] = {}
        self._volume_users: dict[Path, str] = {}
        self._images: Mapping[str, Size] = {}
        self._is_measuring_images = False
        self._lacks_images = False
        self._kernel_counts: dict[str, Size] = {}
        self.remainder: Final = Remainder(
            work_dir / "foreign-use.json", inherited=frozenset(sandboxes_in_use(sources.state))
        )
        self._counted_paths: set[Path] = set()
        self._outdated: set[_Item] = set()

    @property
    def is_complete(self) -> bool:
        """Whether the initial measurement after startup has finished for all users."""
        return not self._list_incomplete()

    @property
    def outdated_users(self) -> set[str]:
        """The users who are still being measured."""
        return self._in_progress.keys() | {walk.user for walk in self._walks.values()}

    @property
    def recovering_users(self) -> set[str]:
        """The users with files from before the agent's start that are in no account yet."""
        return self._list_incomplete() | self._sources.sandboxes.list_recovering_owners()

    async def measure(self, *, is_urgent: bool, timeout_s: float) -> None:
        """Measure all users. After the timeout, that continues in the background.

        Args:
            is_urgent: Also measure the large trees that are not due.
        """
        began_ms = monotonic_ms()
        volumes = await asyncio.to_thread(self._sources.volumes.list_users)
        holdings = self._list_holdings(volumes)
        for user in self._holdings.keys() - holdings.keys():
            del self._holdings[user]
        has_started = bool(self._holdings or self._in_progress)
        this_round = _Round(is_urgent, timeout_s, is_first=not has_started)
        for user in holdings.keys() - self._in_progress.keys():
            if has_started:  # All files of a user who appears later are new, and so are growth.
                self._holdings.setdefault(user, _Holdings())
            with working_for(user):
                measuring = self._measure_user(user, holdings[user], this_round)
                self._in_progress[user] = start_critical_task(measuring)
        await asyncio.wait(self._in_progress.values(), timeout=timeout_s)
        self._lacks_images = self._is_measuring_images
        self._review_trees(began_ms)
        self._record_removed_trees()
        self.remainder.record_measured(self._list_oldest_ms())

    async def limit_growth(self, room: Size) -> None:
        """Let the kernel hold each user to this much more, if the file system has quotas."""
        owners = [cache.owner for cache in self._sources.caches]
        self._kernel_counts = await asyncio.to_thread(_limit_uids, self._work_dir, owners, room)

    async def find_deleted_file_writers(self, since_s: Mapping[LaunchId, float]) -> set[LaunchId]:
        """Return the launches that may have written to a deleted file since the given times."""
        pids: dict[LaunchId, int] = {}
        for launch in since_s:
            task = self._sources.state.tasks.get(launch.key)
            if task is not None and task.fence == launch.fence and task.pid:
                pids[launch] = task.pid
        main_pids = await self._sources.find_main_pids(pids)
        return await asyncio.to_thread(find_deleted_file_writers, main_pids, self._device, since_s)

    def close(self) -> None:
        for task in self._in_progress.values():
            task.cancel()
        for walk in self._walks.values():
            walk.task.cancel()

    def settle(self, user: str) -> None:
        """Count the growth of a user's files from their present size."""
        for item in self._holdings.get(user, _Holdings()).items.values():
            item.settled = item.size

    def summarize(self, disk_used: Size) -> dict[str, Account]:
        """Return the accounts, given how much of the whole disk is in use."""
        self._publish_footprints(self._sources.sandboxes.live())
        accounts = self._list_measured()
        self.remainder.charge(
            accounts,
            disk_used,
            pulled=sum_sizes(self._sources.list_pulls().values()),
            shared=self._sources.shared.shared_size,
            is_complete=bool(self._holdings) and self.is_complete,
            is_recovering=bool(self.recovering_users),
        )
        return dict(accounts)

    def sum_measured(self) -> AccountSum:
        """Return what all users hold, without the use that no measurement explains."""
        sandboxes = self._sources.sandboxes
        live = sandboxes.live()
        unwalked = self._publish_footprints(live)
        accounts = self._list_measured()
        total = sum_sizes(account.apparent for account in accounts.values())
        occupied = {user: account.total for user, account in accounts.items()}
        running = sum_by_user(
            (sandboxes.owner_at(live[launch]), size)
            for launch, size in self.list_launches().items()
            if launch in live
        )
        oldest_ms = min(self._list_oldest_ms().values(), default=monotonic_ms())
        may_be_too_low = self._lacks_images or self._sources.shared.has_assumed
        cached = sum_sizes(
            holdings.items[path].size
            for holdings in self._holdings.values()
            for path in (*holdings.caches, *holdings.environments)
        )
        return AccountSum(
            total,
            running,
            occupied,
            age_ms=monotonic_ms() - oldest_ms,
            may_be_too_low=may_be_too_low,
            cached=cached,
            outdated_since_ms=min((item.measured_ms or 0 for item in self._outdated), default=None),
            trees=self._list_trees(live),
            unwalked=unwalked,
            stoppable={user: accounts[user].pinned_max for user in accounts.keys() - {NOBODY}},
        )

    def list_launches(self) -> dict[LaunchId, Size]:
        """Return the size of the private files of each launch that has not been released."""
        sizes: dict[LaunchId, Size] = {}
        for holdings in self._holdings.values():
            for launch, paths in holdings.private.items():
                items = [holdings.items[launch], *(holdings.items[path] for path in paths)]
                sizes[launch] = sum_sizes(item.size for item in items if not item.is_elsewhere)
        return sizes

    def list_volumes(self) -> list[VolumeDiskUse]:
        """Return the size of each named volume that could be measured."""
        return [
            VolumeDiskUse(path.name, *holdings.items[path].size)
            for holdings in self._holdings.values()
            for path in holdings.volumes
            if path.parent.name == VOLUME_ROLE and holdings.items[path].is_measured
            if holdings.items[path].measured_ms is not None
        ]

    def _list_oldest_ms(self) -> dict[str, int]:
        """Return when each user's oldest measurement of a tree began, or else the present time."""
        oldest_ms = dict.fromkeys(self._holdings, monotonic_ms())
        for user, holdings in self._holdings.items():
            for item in holdings.items.values():
                if item.measured_ms is not None and not item.is_elsewhere:
                    oldest_ms[user] = min(oldest_ms[user], item.measured_ms)
        return oldest_ms

    def _list_trees(self, live: Mapping[tuple[TaskKey, int], Path]) -> dict[str, TreeSize]:
        """Return the size with which each tree counts, which is nothing before its first walk."""
        trees = dict.fromkeys(live.values(), TreeSize())
        for item, walk in self._walks.items():
            if item.measured_ms is None:
                trees[walk.path] = TreeSize(is_outdated=item in self._outdated)
        for holdings in self._holdings.values():
            for path in holdings.list_counted(live):
                item = holdings.items[path]
                if not item.is_elsewhere:
                    is_outdated = item in self._outdated
                    trees[path] = TreeSize(item.size, item.footprint.shared_size, is_outdated)
        return {str(path): tree for path, tree in trees.items()}

    def _review_trees(self, began_ms: int) -> None:
        """Find the trees that a review has left outdated, and end the walks that nobody needs."""
        trees = {
            item
            for holdings in self._holdings.values()
            for key, item in holdings.items.items()
            if isinstance(key, Path)
        }
        for item, walk in self._walks.items():
            if walk.user in self._in_progress and item.is_wanted:
                trees.add(item)
            item.is_wanted = item in trees
        self._outdated = {item for item in trees if item.is_outdated(began_ms)}

    def _record_removed_trees(self) -> None:
        """Take trees out of the ledger, except the sandboxes that the garbage collector has now."""
        sandboxes = self._sources.sandboxes
        live = sandboxes.live()
        paths = {path for held in self._holdings.values() for path in held.list_counted(live)}
        for path in self._counted_paths - paths:
            if sandboxes.find_record(path) is None:
                self._sources.ledger.record_deletion(str(path), freed=Size())
        self._counted_paths = paths

    def _list_incomplete(self) -> set[str]:
        unlisted = self._in_progress.keys() - self._holdings.keys()
        return unlisted | {walk.user for walk in self._walks.values() if walk.is_first}

    def _publish_footprints(self, live: Container[tuple[TaskKey, int]]) -> list[Footprint]:
        """Update `Sources.shared` with all that is in the accounts, except finished sandboxes.

        Returns:
            The value for `AccountSum.unwalked`.
        """
        footprints = dict(self._sources.list_checkpoint_footprints())
        for user, holdings in self._holdings.items():
            for launch in holdings.private:
                if launch in live:
                    footprints[TreeId(user, launch)] = holdings.items[launch].footprint
        unwalked = list(footprints.values())
        for user, holdings in self._holdings.items():
            for path in (*holdings.list_counted(live), *holdings.sampled):
                footprints[TreeId(user, path)] = holdings.items[path].footprint
        self._sources.shared.replace_unfinished(footprints)
        return unwalked

    def _list_measured(self) -> defaultdict[str, Account]:
        accounts = defaultdict[str, Account](Account)
        live = self._sources.sandboxes.live()
        pids = self._list_pids()
        for user, holdings in self._holdings.items():
            accounts[user] = _sum_holdings(holdings, live, pids)
        for user, size in self._sources.list_finished().items():
            accounts[user].finished = size
        for user, size in self._sources.list_fetched().items():
            accounts[user].cached = accounts[user].cached.plus(size)
        for sizes in (self._images, self._sources.list_pulls(), self._sources.list_checkpoints()):
            for user, size in sizes.items():
                accounts[user].pinned = accounts[user].pinned.plus(size)
        for user, excess in self._sources.shared.list_excess().items():
            if user in accounts and user != NOBODY:
                accounts[user].duplicated = excess
        for user, size in self._kernel_counts.items():
            # The kernel counts each clone in full.
            unseen = size.minus(accounts[user].total.at_least(accounts[user].apparent))
            accounts[user].pinned = accounts[user].pinned.plus(unseen)
            accounts[user].has_quota = True
        return accounts

    def _list_pids(self) -> dict[LaunchId, int]:
        """Return the main process of each launch that can write, or 0 while it is starting."""
        state = self._sources.state
        phases = (Phase.STARTING, Phase.RUNNING)
        pids = {LaunchId(t.key, t.fence): t.pid for t in state.tasks.values() if t.phase in phases}
        for executor in state.executors.values():
            pids[LaunchId(executor.key.process_key, executor.fence)] = executor.pid
        return pids

    def _list_holdings(self, volumes: Mapping[Path, str]) -> dict[str, _Holdings]:
        sources = self._sources
        holdings = defaultdict[str, _Holdings](_Holdings, {NOBODY: _Holdings()})
        if sources.grid.has_clones:
            holdings[NOBODY].sampled.append(sources.fetched_directory)
        volume_users = {
            path: user or self._volume_users.get(path, NOBODY) for path, user in volumes.items()
        }
        volumes_by_sandbox = self._list_attached_volumes()
        for (key, fence), sandbox in sources.sandboxes.live().items():
            user = sources.sandboxes.owner_at(sandbox)
            attached = volumes_by_sandbox.get(sandbox, [])
            holdings[user].private[LaunchId(key, fence)] = [sandbox]
            holdings[user].shared[LaunchId(key, fence)] = attached
            if task := sources.state.tasks.get(key):
                holdings[user].requested_bytes[LaunchId(key, fence)] = find_requested_bytes(task)
            volume_users.update(dict.fromkeys(attached, user))
        self._volume_users = volume_users
        for path, user in volume_users.items():
            holdings[user].volumes.append(path)
        for cache in sources.caches:
            user, _uid = cache.owner
            holdings[user].caches += [cache.home, cache.builds]
            holdings[user].environments.append(cache.environments)
            for launch in holdings[user].shared.keys() & list(cache.holders):
                holdings[user].shared[launch] += [cache.home, cache.builds, cache.environments]
        return holdings

    def _list_attached_volumes(self) -> dict[Path, list[Path]]:
        """Return the volumes that are linked into each sandbox."""
        sources = self._sources
        attached: dict[Path, list[Path]] = {}
        for task in sources.state.tasks.values():
            names = [(VOLUME_ROLE, volume_id) for volume_id in task.metadata.volume_ids]
            if task.info is not None:
                persistent = volumes_in(task.info.resources)
                names += [(role, volume.persistence_id) for role, volume in persistent]
            if names and (sandbox := sources.sandboxes.find(task.key, task.fence)):
                paths = [sources.volumes.path_of(*name) for name in names]
                attached.setdefault(sandbox, []).extend(paths)
        return attached

    async def _measure_user(self, user: str, holdings: _Holdings, this_round: _Round) -> None:
        sources = self._sources
        previous = self._holdings.get(user, _Holdings()).items
        pids = {
            run: pid for run, pid in self._list_pids().items() if pid and run in holdings.private
        }
        deleted: dict[LaunchId, DeletedFiles] = {}
        if pids:
            main_pids = await sources.find_main_pids(pids)
            deleted = await self._threads.run(
                measure_deleted_files, main_pids, self._device, sources.grid
            )

        async def measure(path: Path, *, is_counted: bool = True) -> _Item:
            item = holdings.items[path] = previous.get(path, _Item())
            is_due = this_round.is_urgent or monotonic_ms() >= item.due_ms
            if is_due and item not in self._walks:
                task = start_critical_task(self._walk(item, path, is_counted=is_counted))
                self._walks[item] = _Walk(user, path, this_round.is_first, task)
                await asyncio.wait([task], timeout=this_round.timeout_s)
                item.is_slow = not task.done()
            return item

        for launch, paths in holdings.private.items():
            if launch in pids:
                paths.extend(await sources.find_layers(launch))
            open_files = holdings.items[launch] = previous.get(launch, _Item())
            found = deleted.get(launch, DeletedFiles())
            open_files.size, open_files.footprint, open_files.hidden = found
            items = [await measure(path) for path in paths]
            in_caches = sources.caches.find_excess(launch)
            items += [await measure(path, is_counted=False) for path in in_caches]
            used_bytes: int | None = None
            if not any(item.is_too_large for item in items):
                used_bytes = sum(item.size.bytes for item in (open_files, *items))
            self._on_task_measured(launch, used_bytes)
        for path in holdings.list_lasting():
            await measure(path, is_counted=path not in holdings.sampled)
        self._holdings[user] = holdings
        self._record_estimates(holdings)
        if this_round.is_first:
            # Otherwise all that an idle task wrote before the agent's restart would be growth.
            self.settle(user)
        if user == NOBODY:  # One listing serves all users, and a busy podman delays none of them.
            self._is_measuring_images = True
            self._images = await sources.measure_images(self._device)
            self._is_measuring_images = False
        del self._in_progress[user]

    async def _walk(self, item: _Item, path: Path, *, is_counted: bool) -> None:
        ledger = self._sources.ledger
        recent = RecentFileCounter(ledger.read_began_s)
        threads = self._slow_threads if item.is_slow else self._threads
        began_ms, size, footprint = await threads.run(
            _walk_item, item, path, self._device, self._sources.grid, recent
        )
        # A reading must see these changes together, so the worker thread does not make them.
        if is_counted and item.is_wanted and not item.is_elsewhere:
            is_sandbox = self._sources.sandboxes.find_record(path) is not None
            kind = TreeKind.NEW_SANDBOX if is_sandbox else TreeKind.LASTING
            ledger.record_walk(
                str(path), size, footprint, recent.files, default=TreeSize(), kind=kind
            )
        item.measured_ms = began_ms
        item.size = size
        item.footprint = footprint
        if self._walks.pop(item).is_first:
            item.settled = item.size

    def _record_estimates(self, holdings: _Holdings) -> None:
        """Leave the garbage collector a size for each sandbox, until it has measured that."""
        sandboxes = self._sources.sandboxes
        live = sandboxes.live()
        for launch in holdings.private:
            if launch in live and (record := sandboxes.find_record(live[launch])):
                item = holdings.items[record.path]
                if item.measured_ms is not None:
                    private = item.size.minus(item.footprint.shared_size)
                    sandboxes.mark_measured(record, estimate=private)


def _sum_holdings(
    holdings: _Holdings, live: Mapping[tuple[TaskKey, int], Path], pids: Mapping[LaunchId, int]
) -> Account:
    def select(*keys: Path | LaunchId) -> list[_Item]:
        items = (holdings.items[key] for key in keys if key in holdings.items)
        return [item for item in items if not item.is_elsewhere]

    account = Account()
    pinned = select(*holdings.volumes)
    cached = select(*holdings.caches)
    for launch, paths in holdings.private.items():
        if launch not in live:
            continue  # The garbage collector counts it from now on.
        private = select(launch, *paths)
        pinned += private
        if launch in pids:
            writable = private + select(*holdings.shared[launch])
            account.tasks[launch] = TaskUse(
                private=sum_sizes(item.size for item in private),
                growth=sum_sizes(item.growth for item in writable),
                is_measured=all(item.is_measured for item in writable),
                requested_bytes=holdings.requested_bytes.get(launch, 0),
                hidden=holdings.items[launch].hidden,
            )
    refilled = Size()
    if account.tasks:
        pinned += select(*holdings.environments)
        # Evicting what a task is writing frees nothing for long.
        refilled = sum_sizes(item.growth for item in cached)
    else:
        cached += select(*holdings.environments)
    account.pinned = sum_sizes(item.size for item in pinned).plus(refilled)
    account.cached = sum_sizes(item.size for item in cached).minus(refilled)
    account.is_measured = all(item.is_measured for item in (*pinned, *cached))
    return account


def _walk_item(
    item: _Item, path: Path, device: int, grid: Grid, recent: RecentFileCounter
) -> tuple[int, Size, Footprint]:
    """Measure a tree in a worker thread. Return when that began, its size and its footprint."""
    began_ms = monotonic_ms()
    has_forbidden = threading.Event()
    sampler = Sampler(grid)
    size = item.size
    footprint = item.footprint
    try:
        item.is_elsewhere = path.lstat().st_dev != device
        size = measure_tree(
            path, has_forbidden.set, sampler, lambda: item.is_wanted, recent.add_entry
        )
    except FileNotFoundError:
        size = Size()
        footprint = NO_FOOTPRINT
        item.is_measured = True
    except OSError as error:
        if item.is_measured:
            log.warning("directory_not_measured", path=str(path), error=str(error))
        item.is_measured = False
        item.is_too_large = isinstance(error, TreeTooLarge)
    else:
        footprint = NO_FOOTPRINT if item.is_elsewhere else sampler.build()
        item.is_measured = not has_forbidden.is_set()
        item.is_too_large = False
    item.due_ms = began_ms + LOAD_MAX * (monotonic_ms() - began_ms)
    return began_ms, size, footprint


def _limit_uids(work_dir: Path, owners: list[tuple[str, int]], room: Size) -> dict[str, Size]:
    """Set the quota of each uid that the cluster has given to one user, and return their use."""
    user_counts = Counter(uid for _, uid in owners)
    used: dict[str, Size] = {}
    with suppress(OSError):  # Most file systems have no quotas.
        for user, uid in owners:
            # The quota of a Unix account is the operator's business.
            if user_counts[uid] == 1 and uid != os.geteuid() and not has_account(uid):
                used[user] = used.get(user, Size()).plus(limit_growth(work_dir, uid, room))
    return used
