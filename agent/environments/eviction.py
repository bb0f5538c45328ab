"""Keeps the cache of each user within its bound, and shrinks a cache on request."""

import asyncio
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from enum import IntEnum, auto
from pathlib import Path
from typing import Final

import structlog
from msgspec import Struct, field
from prometheus_client import CollectorRegistry, Gauge

from trimast.agent.environments.caches import UserCache, UserCaches
from trimast.agent.sandbox.contents import EntryUsage, measure_entries
from trimast.agent.sandbox.file_clock import FileClock
from trimast.auth.principal import current_user, working_for
from trimast.model.units import DAY_MS
from trimast.process.clock import monotonic_ms
from trimast.process.fair_threads import FairThreads

log = structlog.get_logger()

INTERVAL_S: Final = 60.0
RECENT_MS: Final = 600_000
"""A cache or environment used within this time is likely to be needed again soon.

It is evicted only if the need is urgent, or its user exceeds the size limit.
"""
ABANDONED_MS: Final = 30 * DAY_MS
"""The directory of a user who has had no task here for this long is deleted."""
OVERFULL_FACTOR: Final = 2
"""A build needs room beside the downloads of earlier builds, which may fill the whole bound."""
_ROUNDS_MAX: Final = 8
"""Ends an eviction although a task keeps filling its cache."""


class _Rank(IntEnum):
    """The order of eviction."""

    DOWNLOADS = auto()
    """These come first, because no task needs them."""
    OLD_ENVIRONMENT = auto()
    CACHE_ENTRY = auto()
    RECENT_ENVIRONMENT = auto()


class _Account(Struct):
    """What the collector knows about one cache.

    Attributes:
        change_count: That of the cache at its last review.
        found_used_ms: Its last use according to the disk, at the first review; on the monotonic
            clock.
        lock: Held while a thread works on the cache.
    """

    size_bytes: int = 0
    change_count: int = -1
    found_used_ms: int | None = None
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class CacheCollector:
    """Measures, evicts and syncs the caches of users.

    Args:
        bytes_max: The bound for the cache and the environments of one user together.
        now_ms: Returns the monotonic time.
    """

    def __init__(
        self,
        caches: UserCaches,
        registry: CollectorRegistry,
        *,
        bytes_max: int,
        now_ms: Callable[[], int] = monotonic_ms,
    ) -> None:
        self._caches = caches
        self._bytes_max = bytes_max
        self._now_ms = now_ms
        self._clock_path = caches.root / ".clock"
        self._clock = FileClock()
        self._clock.load(self._clock_path)
        self._accounts = defaultdict[UserCache, _Account](_Account)
        self._threads = FairThreads("caches", 2, current_user=current_user)
        Gauge(
            "trimast_agent_user_caches_bytes",
            "Caches and environments of all users. The agent frees unused ones if it needs space.",
            registry=registry,
        ).set_function(self._sum_sizes)

    async def keep_collecting(self) -> None:
        """Review the caches periodically, until cancelled. A slow one delays no other."""
        async with asyncio.TaskGroup() as reviews:
            while True:
                await asyncio.sleep(INTERVAL_S)
                for cache in self._caches:
                    reviews.create_task(self.review(cache))
                await asyncio.to_thread(self._clock.save, self._clock_path)

    async def review(self, cache: UserCache) -> None:
        """Enforce the bound of a cache and sync it, if it may have changed, or else expire it."""
        account = self._accounts[cache]
        has_changed = cache.is_active or cache.change_count != account.change_count
        if account.lock.locked():
            return
        if has_changed:
            account.change_count = cache.change_count
            await self._run(cache, lambda: self._review(cache, account))
            return
        used_ms = cache.used_ms or account.found_used_ms
        is_abandoned = used_ms is not None and self._now_ms() >= used_ms + ABANDONED_MS
        if is_abandoned and await self._run(cache, lambda: self._delete(cache, account)):
            log.info("cache_expired", cache=cache.path.name)
            del self._accounts[cache]

    async def shrink(self, cache: UserCache, amount_bytes: int, is_urgent: bool) -> bool:
        """Free about this much of a cache, and return whether anything was freed.

        Args:
            is_urgent: Also evict what was used recently, and from the cache of running tasks.
        """
        account = self._accounts[cache]

        def work() -> int:
            cache.sweep()
            if not self._rank_candidates(cache, is_urgent=is_urgent):
                return 0
            usage = _measure(cache)
            target_bytes = _total(usage) - amount_bytes
            account.size_bytes = self._shrink(cache, usage, target_bytes, is_urgent=is_urgent)
            return max(0, _total(usage) - account.size_bytes)

        return bool(await self._run(cache, work))

    async def _run(self, cache: UserCache, work: Callable[[], int | None]) -> int | None:
        async with self._accounts[cache].lock:
            try:
                with working_for(cache.path.name):
                    return await self._threads.run(work)
            except FileNotFoundError:  # An operator has deleted the cache.
                self._accounts[cache].size_bytes = 0
            except OSError as error:
                log.warning("cache_not_collected", path=str(cache.path), error=str(error))
        return None

    def _sum_sizes(self) -> int:
        return sum(account.size_bytes for account in list(self._accounts.values()))

    # These methods run in worker threads.

    def _delete(self, cache: UserCache, account: _Account) -> bool:
        with suppress(FileNotFoundError):  # An operator has deleted the cache.
            cache.delete(account.change_count)
        return self._caches.forget(cache)

    def _review(self, cache: UserCache, account: _Account) -> None:
        if account.found_used_ms is None:
            # Each use ends with the removal of the marker `dirty`, which stamps the directory.
            self._clock.observe()
            account.found_used_ms = self._clock.to_monotonic(cache.path.stat().st_mtime)
        cache.sweep()
        account.size_bytes = self._shrink(cache, _measure(cache), self._bytes_max, is_urgent=True)
        cache.is_overfull = account.size_bytes > OVERFULL_FACTOR * self._bytes_max
        cache.sync()

    def _shrink(
        self, cache: UserCache, usage: dict[Path, EntryUsage], target_bytes: int, *, is_urgent: bool
    ) -> int:
        """Evict down to a size if possible, and return the size that remains."""
        # With hard links, only another measurement shows how much an eviction has freed.
        for _ in range(_ROUNDS_MAX):
            if not self._evict(cache, usage, _total(usage) - target_bytes, is_urgent=is_urgent):
                break
            cache.sweep()
            usage = _measure(cache)
        return _total(usage)

    def _evict(
        self, cache: UserCache, usage: dict[Path, EntryUsage], excess_bytes: int, *, is_urgent: bool
    ) -> bool:
        """Evict whole entries, since programs do not expect partial ones. Return False if none."""
        ranks = self._rank_candidates(cache, is_urgent=is_urgent)
        measured = ranks.keys() & usage.keys()
        used_ms = {path: self._clock.to_monotonic(usage[path].used_s) for path in measured}
        evicted: list[str] = []
        for path in sorted(measured, key=lambda path: (ranks[path], used_ms[path])):
            if excess_bytes <= 0:
                break
            with suppress(OSError):  # A task has replaced the entry, or closed it to the agent.
                if cache.evict(path, only_if_idle=not is_urgent):
                    excess_bytes -= usage[path].size_bytes
                    evicted.append(path.name)
        if evicted:
            log.info("cache_evicted", cache=cache.path.name, count=len(evicted), first=evicted[0])
        return bool(evicted)

    def _rank_candidates(self, cache: UserCache, *, is_urgent: bool) -> dict[Path, _Rank]:
        unused = cache.list_unused()
        self._clock.observe()
        recent_ms = self._now_ms() - RECENT_MS
        is_recent = cache.used_ms is not None and cache.used_ms >= recent_ms
        is_idle = not cache.is_active and not is_recent
        ranks = {path: _rank(cache, path, recent_ms, self._clock) for path in unused}
        if is_urgent or is_idle:
            return ranks
        return {path: rank for path, rank in ranks.items() if rank is _Rank.OLD_ENVIRONMENT}


def _rank(cache: UserCache, path: Path, recent_ms: int, clock: FileClock) -> _Rank:
    if path == cache.downloads:
        return _Rank.DOWNLOADS
    if path.parent == cache.home:
        return _Rank.CACHE_ENTRY
    if clock.to_monotonic(cache.last_use_of(path.name)) < recent_ms:
        return _Rank.OLD_ENVIRONMENT
    return _Rank.RECENT_ENVIRONMENT


def _measure(cache: UserCache) -> dict[Path, EntryUsage]:
    usage = measure_entries(cache.environments)
    for path, entry in usage.items():
        entry.used_s = cache.last_use_of(path.name)
    for directory in (cache.home, cache.builds):
        with suppress(FileNotFoundError):  # It was discarded after a power cut, or never needed.
            usage |= measure_entries(directory)
    return usage


def _total(usage: dict[Path, EntryUsage]) -> int:
    return sum(entry.size_bytes for entry in usage.values())
