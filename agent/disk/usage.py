"""Measures the disk usage of tasks, volumes and caches."""

import asyncio
from collections.abc import Awaitable, Callable, Container, Hashable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import Struct

from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import Phase
from trimast.agent.disk.policy import Delete, FileGroup, Kind
from trimast.agent.disk.trees import Trees
from trimast.agent.environments.caches import UserCache, UserCaches
from trimast.agent.sandbox.contents import FILE_BYTES_MIN, UNMEASURABLE_BYTES, Size, sum_sizes
from trimast.agent.sandbox.disk_usage import DiskLimits
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.sandbox.volumes import Volumes
from trimast.model.disk_use import VolumeDiskUse
from trimast.model.ids import LaunchId
from trimast.model.jobs.volumes import VOLUME_ROLE
from trimast.model.resource_kind import volumes_in
from trimast.process.clock import monotonic_ms
from trimast.process.fatal import start_critical_task

SHRINK_AGAIN_MS: Final = 10_000
"""For this long, a cache that had nothing more to give counts as pinned."""

Shrink = Callable[[int, bool], Awaitable[bool]]
"""Frees about this many bytes of a cache, with True also of what was used recently. It returns
whether another call may free more."""


class Sources(Struct, frozen=True):
    """The components that keep files for users.

    Attributes:
        find_layers: Returns the directories in podman's store to which a task can write.
        measure_images: Returns the size of each user's images, if they are on a given device.
        free_images: Removes the images that nothing uses.
        list_downloads: Returns the size of each user's files.
        shrink_downloads: Deletes about this many bytes from the fetcher's cache.
    """

    state: AgentState
    sandboxes: Sandboxes
    volumes: Volumes
    caches: UserCaches
    shrink_cache: Callable[[UserCache, int, bool], Awaitable[bool]]
    find_layers: Callable[[LaunchId], Awaitable[tuple[Path, ...]]]
    measure_images: Callable[[int], Awaitable[Mapping[str, Size]]]
    free_images: Callable[[], Awaitable[None]]
    list_downloads: Callable[[], Mapping[str, Size]]
    shrink_downloads: Callable[[int], bool]


class _Launch(NamedTuple):
    """The trees to which a launch can write.

    Attributes:
        private: Its sandbox and the layers of its container.
        shared: Its volumes and its user's cache, which have groups of their own.
        excess: The environment that counts toward its limit; see `UserCaches.find_excess`.
    """

    owner: str
    private: list[Path]
    shared: list[Path]
    excess: tuple[Path, ...]


class _Cache(NamedTuple):
    owner: str
    size: Size
    shrink: Shrink


class Usage:
    """The disk usage of all users, as of the last walks."""

    def __init__(self, work_dir: Path, sources: Sources, limits: DiskLimits, every_ms: int) -> None:
        self._sources = sources
        self._limits = limits
        self._device = work_dir.stat().st_dev
        self.trees: Final = Trees(self._device, every_ms)
        self._launches: dict[LaunchId, _Launch] = {}
        self._writers: dict[Path, LaunchId] = {}
        self._volume_users: dict[Path, str] = {}
        self._volume_groups: dict[Path, FileGroup] = {}
        self._layers: dict[LaunchId, tuple[Path, ...]] = {}
        self._images: Mapping[str, Size] = {}
        self._podman_query: asyncio.Task[None] | None = None
        self._shrinking: dict[Hashable, asyncio.Task[None]] = {}
        self._shrunk_ms: dict[Hashable, int] = {}

    async def measure(self, *, is_urgent: bool) -> list[asyncio.Task[None]]:
        """List the trees, start the walks that are due, and return those worth waiting for."""
        volumes = await asyncio.to_thread(self._sources.volumes.list_users)
        self._launches = self._list_launches()
        self._choose_writers()
        # The volume of a framework counts for the user who has last attached it.
        owners = {path: user or self._volume_users.get(path, "") for path, user in volumes.items()}
        for launch in self._launches.values():
            owners.update({path: launch.owner for path in launch.shared if path in volumes})
        self._volume_users = dict(owners)
        for launch in self._launches.values():
            owners.update(dict.fromkeys((*launch.private, *launch.excess), launch.owner))
        for cache in self._sources.caches:
            owners.update(dict.fromkeys(_list_trees(cache), cache.owner[0]))
        if self._podman_query is None or self._podman_query.done():
            self._podman_query = start_critical_task(self._ask_podman())
        layers = set[Path]().union(*self._layers.values())
        return self.trees.update(owners, is_urgent=is_urgent, found_late=layers)

    def list_groups(self) -> list[FileGroup]:
        self._update_volume_groups()
        groups = [*self._list_task_groups(), *self._volume_groups.values()]
        for key, cache in self._list_caches().items():
            if any(cache.size):
                groups.append(FileGroup(key, cache.owner, self._classify_cache(key), cache.size))
        return groups

    def list_running_users(self) -> set[str]:
        return {launch.owner for launch in self._launches.values()}

    def list_volumes(self) -> list[VolumeDiskUse]:
        """Return the size of each named volume that could be measured."""
        return [
            VolumeDiskUse(path.name, *self.trees[path].size)
            for path in self._volume_users
            if path.parent.name == VOLUME_ROLE and self.trees[path].is_measured
        ]

    def shrink(
        self, deletions: list[Delete], urgent_users: Container[str]
    ) -> list[asyncio.Task[None]]:
        """Start to shrink the caches among some deletions, and return that work.

        Args:
            urgent_users: Those who also lose what they have used recently.
        """
        caches = self._list_caches()
        started: list[asyncio.Task[None]] = []
        for group, _reason, amount in deletions:
            if group.kind is Kind.CACHE and group.key in caches:
                amount_bytes = max(amount.bytes, amount.files * FILE_BYTES_MIN)
                work = partial(caches[group.key].shrink, amount_bytes, group.owner in urgent_users)
                self._shrinking[group.key] = start_critical_task(self._shrink(group.key, work))
                started.append(self._shrinking[group.key])
        return started

    def close(self) -> None:
        self.trees.close()
        for task in (self._podman_query, *self._shrinking.values()):
            if task is not None:
                task.cancel()

    def _list_launches(self) -> dict[LaunchId, _Launch]:
        sources = self._sources
        shared = self._list_attached_volumes()
        live = sources.sandboxes.live()
        for cache in sources.caches:
            for holder in live.keys() & list(cache.holders):
                shared.setdefault(live[holder], []).append(cache.home)
        launches: dict[LaunchId, _Launch] = {}
        for (key, fence), sandbox in live.items():
            launch = LaunchId(key, fence)
            launches[launch] = _Launch(
                owner=sources.sandboxes.owner_at(sandbox),
                private=[sandbox, *self._layers.get(launch, ())],
                shared=shared.get(sandbox, []),
                excess=sources.caches.find_excess(launch),
            )
        return launches

    def _choose_writers(self) -> None:
        """Charge each shared tree to its newest task, which is the likeliest and loses least."""
        launches = sorted(self._launches, key=lambda launch: launch.fence)
        writers = {path: launch for launch in launches for path in self._launches[launch].shared}
        for path, launch in writers.items():
            if self._writers.get(path) != launch:
                self.trees[path].forget_growth()
        self._writers = writers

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

    def _update_volume_groups(self) -> None:
        groups = {
            path: FileGroup(path, user, Kind.PINNED, self.trees[path].local_size)
            for path, user in self._volume_users.items()
        }
        # No walk finds a volume in the trash. Without its last group, other users would pay for it.
        for path in self._sources.volumes.list_doomed() & self._volume_groups.keys():
            groups[path] = self._volume_groups[path]
        self._volume_groups = groups

    def _list_task_groups(self) -> Iterator[FileGroup]:
        live = self._sources.sandboxes.live()
        for launch, paths in self._launches.items():
            if launch not in live:
                continue
            shared = {path for path in paths.shared if self._writers[path] == launch}
            private = [self.trees[path] for path in paths.private]
            limited = private + [self.trees[path] for path in paths.excess]
            writable = private + [self.trees[path] for path in shared]
            used_bytes = sum(tree.size.bytes for tree in limited)
            task = self._sources.state.tasks.get(launch.key)
            limit_bytes = None
            if task is not None and task.fence == launch.fence:
                limit_bytes = self._limits.of(task)
            if any(tree.is_too_large for tree in limited):
                used_bytes = UNMEASURABLE_BYTES + (limit_bytes or 0)
            yield FileGroup(
                key=launch,
                owner=paths.owner,
                kind=Kind.TASK,
                size=sum_sizes(tree.local_size for tree in private),
                growth=sum_sizes(tree.growth for tree in writable),
                shared_growth=sum_sizes(
                    self.trees[path].growth for path in {*paths.shared} - shared
                ),
                grown=sum_sizes(tree.grown for tree in writable),
                used_bytes=used_bytes,
                limit_bytes=limit_bytes,
            )

    def _list_caches(self) -> dict[Hashable, _Cache]:
        caches: dict[Hashable, _Cache] = {}
        for user, size in self._sources.list_downloads().items():
            caches["downloads", user] = _Cache(user, size, self._shrink_downloads)
        for cache in self._sources.caches:
            size = sum_sizes(self.trees[path].local_size for path in _list_trees(cache))
            caches[cache] = _Cache(cache.owner[0], size, partial(self._shrink_user_cache, cache))
        for user, size in self._images.items():
            caches["images", user] = _Cache(user, size, self._shrink_images)
        return caches

    def _classify_cache(self, key: Hashable) -> Kind:
        if key in self._shrinking:
            return Kind.TRASH
        if key in self._shrunk_ms and monotonic_ms() - self._shrunk_ms[key] < SHRINK_AGAIN_MS:
            return Kind.PINNED
        self._shrunk_ms.pop(key, None)
        return Kind.CACHE

    async def _shrink(self, key: Hashable, work: Callable[[], Awaitable[bool]]) -> None:
        if not await work():
            self._shrunk_ms[key] = monotonic_ms()
        del self._shrinking[key]

    async def _shrink_downloads(self, amount_bytes: int, _is_urgent: bool) -> bool:
        return self._sources.shrink_downloads(amount_bytes)

    async def _shrink_user_cache(
        self, cache: UserCache, amount_bytes: int, is_urgent: bool
    ) -> bool:
        has_freed = await self._sources.shrink_cache(cache, amount_bytes, is_urgent)
        if has_freed:
            for path in _list_trees(cache):
                self.trees.expire(path)
        return has_freed

    async def _shrink_images(self, _amount_bytes: int, _is_urgent: bool) -> bool:
        await self._sources.free_images()
        self._images = await self._sources.measure_images(self._device)
        return False  # All unused images are gone.

    async def _ask_podman(self) -> None:
        """Update the layers and the images. No round waits for this, since podman may be busy."""
        layers: dict[LaunchId, tuple[Path, ...]] = {}
        for launch in self._launches:
            task = self._sources.state.tasks.get(launch.key)
            if task is not None and task.phase is Phase.RUNNING:
                layers[launch] = await self._sources.find_layers(launch)
        self._layers = layers
        self._images = await self._sources.measure_images(self._device)


def _list_trees(cache: UserCache) -> tuple[Path, ...]:
    return cache.home, cache.builds, cache.environments
