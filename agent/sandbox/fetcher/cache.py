"""Caches fetched files. Tasks that want the same file at the same time share one download.

Each reader has its file open, so an entry can be removed while it is read.
"""

import asyncio
import hashlib
import os
import shutil
import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct, field

from trimast.agent.sandbox.contents import Size, sum_by_user
from trimast.agent.sandbox.fetcher.metrics import FetchMetrics
from trimast.process.shared_calls import SharedCalls

FILES_MAX: Final = 10_000
UNUSED_MAX_S: Final = 30 * 24 * 3_600
EXPIRED_MAX: Final = 10
"""The most unused files that one new file displaces, since they are deleted on the event loop."""
Fill = Callable[[int], Awaitable[None]]
"""A function that downloads to an open file descriptor."""


class _Share(Struct):
    """The cached files of one user, beginning with the least recently used one."""

    bytes_by_name: OrderedDict[str, int] = field(default_factory=OrderedDict)
    ctime_ns_by_name: dict[str, int] = field(default_factory=dict)
    used_s_by_name: dict[str, float] = field(default_factory=dict)
    total_bytes: int = 0


class FetchCache(Struct):
    """An LRU cache of fetched files for each user. The user who has the most gives way first.

    Args:
        directory: Emptied by `open`, because it may contain incomplete files from before a restart.
    """

    directory: Path
    bytes_max: int
    metrics: FetchMetrics
    now_s: Callable[[], float] = time.monotonic
    _shares: dict[str, _Share] = field(default_factory=dict)
    _downloads: SharedCalls[Path] = field(default_factory=SharedCalls)
    _download_count: int = 0
    _users_by_partial: dict[Path, str] = field(default_factory=dict)

    def open(self) -> None:
        """Create an empty cache directory. Raises OSError."""
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir(mode=0o700, parents=True)

    async def get(self, user: str, key: str, fill: Fill) -> int:
        """Return an open file, which the caller must close. Raises OSError and errors of `fill`."""
        name = _name_of(user, key)
        if self._has(user, name) and not self._is_unchanged(user, name):
            self.evict(user, key)
        if self._has(user, name):
            self._shares[user].bytes_by_name.move_to_end(name)
            self._shares[user].used_s_by_name[name] = self.now_s()
            self.metrics.cache_hits.inc()
            return os.open(self.directory / name, os.O_RDONLY | os.O_CLOEXEC)
        if name in self._downloads:
            self.metrics.cache_hits.inc()
        else:
            self.metrics.cache_misses.inc()
        download = self._downloads.start(name, lambda: self._download(user, name, fill))
        try:
            partial = await self._downloads.wait(name)
            # Only the last reader moves the file, so it still exists.
            return os.open(partial, os.O_RDONLY | os.O_CLOEXEC)
        finally:
            if name not in self._downloads:
                await self._finish(user, name, download)

    async def _download(self, user: str, name: str, fill: Fill) -> Path:
        """Fill a temporary file, and return its path."""
        self._download_count += 1
        partial = self.directory / f"{name}.{self._download_count}"
        self._users_by_partial[partial] = user
        try:
            await _fill(partial, fill)
        except BaseException:
            partial.unlink(missing_ok=True)
            raise
        finally:
            del self._users_by_partial[partial]
        return partial

    async def _finish(self, user: str, name: str, download: asyncio.Task[Path]) -> None:
        """Keep the file or wait for the cancellation, after the last reader has left."""
        if not download.done():
            await asyncio.wait([download])
        if download.cancelled() or download.exception() is not None:
            return
        if self._has(user, name):
            download.result().unlink(missing_ok=True)
        else:
            self._keep(user, name, download.result())

    def _has(self, user: str, name: str) -> bool:
        return user in self._shares and name in self._shares[user].bytes_by_name

    def _is_unchanged(self, user: str, name: str) -> bool:
        """Return False if a task with the agent's Unix user has changed or deleted a file."""
        try:
            info = (self.directory / name).lstat()
        except FileNotFoundError:
            return False
        return info.st_ctime_ns == self._shares[user].ctime_ns_by_name[name]

    def _keep(self, user: str, name: str, partial: Path) -> None:
        size = partial.stat().st_size
        if size > self.bytes_max:
            partial.unlink()
            return
        partial.rename(self.directory / name)
        ctime_ns = (self.directory / name).lstat().st_ctime_ns
        share = self._shares.setdefault(user, _Share())
        share.bytes_by_name[name] = size
        share.ctime_ns_by_name[name] = ctime_ns
        share.used_s_by_name[name] = self.now_s()
        share.total_bytes += size
        self._evict_unused()
        if sum(map(self._files_of, self._shares)) > FILES_MAX:
            self._evict_oldest(max(self._shares, key=self._files_of))
        self.shrink(self._total_bytes() - self.bytes_max)

    def _evict_unused(self) -> None:
        for _ in range(EXPIRED_MAX):
            user = min(self._shares, key=self._oldest_use_s)
            if self.now_s() - self._oldest_use_s(user) < UNUSED_MAX_S:
                return
            self._evict_oldest(user)

    def _oldest_use_s(self, user: str) -> float:
        share = self._shares[user]
        return share.used_s_by_name[next(iter(share.bytes_by_name))]

    def shrink(self, amount_bytes: int) -> bool:
        """Evict files with at least this size in total. Return False if none was evicted."""
        has_evicted = False
        while self._shares and amount_bytes > 0:
            amount_bytes -= self._evict_oldest(max(self._shares, key=self._bytes_of))
            has_evicted = True
        self.metrics.cache_bytes.set(self._total_bytes())
        return has_evicted

    def evict(self, user: str, key: str) -> None:
        """Evict one file, if it is cached."""
        name = _name_of(user, key)
        if self._has(user, name):
            self._shares[user].bytes_by_name.move_to_end(name, last=False)
            self._evict_oldest(user)
            self.metrics.cache_bytes.set(self._total_bytes())

    def list_sizes(self) -> dict[str, Size]:
        """Return the size of each user's files, including the downloads in progress."""
        sizes = [(user, Size(self._bytes_of(user), self._files_of(user))) for user in self._shares]
        for partial, user in self._users_by_partial.items():
            with suppress(OSError):
                sizes.append((user, Size(partial.stat().st_size, 1)))
        return sum_by_user(sizes)

    def _files_of(self, user: str) -> int:
        return len(self._shares[user].bytes_by_name)

    def _bytes_of(self, user: str) -> int:
        return self._shares[user].total_bytes

    def _total_bytes(self) -> int:
        return sum(map(self._bytes_of, self._shares))

    def _evict_oldest(self, user: str) -> int:
        share = self._shares[user]
        oldest, size = share.bytes_by_name.popitem(last=False)
        del share.ctime_ns_by_name[oldest]
        del share.used_s_by_name[oldest]
        share.total_bytes -= size
        if not share.bytes_by_name:
            del self._shares[user]
        (self.directory / oldest).unlink(missing_ok=True)
        self.metrics.cache_evictions.inc()
        return size


def _name_of(user: str, key: str) -> str:
    # Users share no entries: one of them could fill an entry, or stall its download.
    return hashlib.sha256(f"{user}\n{key}".encode()).hexdigest()


async def _fill(partial: Path, fill: Fill) -> None:
    file = os.open(partial, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        await fill(file)
    finally:
        os.close(file)
