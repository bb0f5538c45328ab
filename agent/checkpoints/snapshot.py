"""Copies a directory as it was at one moment, while its program runs. All calls block.

The directory is listed before and after that moment. A file with the same size and times in both
listings had the same contents at the moment, and keeps them for as long as these do not change. A
log may have grown: its beginning is read before and after the moment, and must be the same.

Whatever contradicts this raises StillChanging. See docs/decisions/0152-checkpoints.md.
"""

import hashlib
import os
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from heapq import nlargest
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import IO, Final

from trimast.agent.checkpoints.archive import Baseline, pack
from trimast.agent.checkpoints.listing import FileStatus, Listing, list_directory, name_segment
from trimast.agent.packs.segments import (
    COPIED_BYTES_MAX,
    NAME_BYTES,
    Segment,
    SegmentWriter,
    StillChanging,
    read_prefix,
)
from trimast.agent.sandbox.fetcher.transfer import StopFlag, try_clone

PINNED_MAX: Final = 128
"""How many of the newest files, and how many logs, are kept open. They may be deleted meanwhile."""
LOG_READS_MAX: Final = 100
LOG_MEMORY_S: Final = 30.0
"""A file counts as a log for this long after it was seen to grow."""
QUIET_GROWTH_BYTES: Final = 1 << 20
"""A file that grows by more between two listings is being saved, which ends the quiet."""
_TICK_S: Final = 0.02
_COARSE_TICK_S: Final = 2.02
"""Changes within one tick get the same time. Some file systems have only whole or even seconds."""


class DirectoryWatch:
    """Learns from repeated listings which files of a directory are logs. Raises OSError."""

    def __init__(self, sandbox: Path, directory: str) -> None:
        self.listing = Listing(sandbox, directory, {})
        self._growth: dict[str, tuple[float, int]] = {}
        """When each log was last seen to grow, and by how many bytes."""

    @property
    def logs(self) -> Collection[str]:
        return self._growth.keys()

    def refresh(self) -> Listing:
        listing = list_directory(self.listing.sandbox, self.listing.directory)
        now_s = time.monotonic()
        growth: dict[str, tuple[float, int]] = {}
        for path, entry in listing.entries.items():
            before = self.listing.entries.get(path)
            if before is None or before.inode != entry.inode or not entry.has_contents:
                continue
            if entry.size_bytes > before.size_bytes:
                growth[path] = now_s, entry.size_bytes - before.size_bytes
            elif entry == before and path in self._growth:
                grown_s, _ = self._growth[path]
                if now_s < grown_s + LOG_MEMORY_S:
                    growth[path] = self._growth[path]
        self._growth = growth
        self.listing = listing
        return listing

    def measure_quiet_s(self) -> float:
        """Return for how long nothing but the slow growth of logs was seen."""
        slow = {path for path, (_, size) in self._growth.items() if size <= QUIET_GROWTH_BYTES}
        return (time.time_ns() - _find_last_change_ns(self.listing, slow)) / 10**9


def _find_last_change_ns(listing: Listing, ignored: Collection[str]) -> int:
    times_ns = (entry.ctime_ns for path, entry in listing.entries.items() if path not in ignored)
    return max(listing.ctime_ns, max(times_ns, default=0))


class _Log:
    """An open file that may grow, and the digest of the part that was read before the moment."""

    def __init__(self, file: int) -> None:
        self.file = file
        self.info = os.fstat(file)
        self.size_bytes = 0
        self.digest = hashlib.sha256()

    def read_new_part(self, stop: StopFlag) -> bool:
        """Return whether there was one."""
        self.info = os.fstat(self.file)
        if self.info.st_size < self.size_bytes:
            raise StillChanging
        has_grown = self.info.st_size > self.size_bytes
        for chunk in read_prefix(self.file, self.info.st_size, self.size_bytes):
            stop.check()
            self.digest.update(chunk)
        self.size_bytes = self.info.st_size
        return has_grown


class Snapshot:
    """One try. Call `pin`, `confirm`, `pack` and `close`, in this order. Raises OSError, Stopped.

    Attributes:
        listing: The directory at the moment, once it is pinned.
    """

    def __init__(self, watch: DirectoryWatch, stop: StopFlag) -> None:
        self.listing = watch.listing
        self._watch = watch
        self._stop = stop
        self._open_files = ExitStack()
        self._pinned: dict[str, int] = {}
        self._logs: dict[str, _Log] = {}

    def pin(self) -> None:
        """List the directory. The moment is the end of this call."""
        for path in self._find_newest(self._watch.logs):
            self._logs[path] = _Log(self._pin(path))
            self._logs[path].read_new_part(self._stop)
        self.listing = self._watch.refresh()
        for path in self._find_newest(self.listing.entries.keys() - self._logs.keys()):
            self._pin(path)
        self._wait_for_tick()
        # One log may refer to another, so all must have their lengths at the same time.
        for _ in range(LOG_READS_MAX):
            if not sum(log.read_new_part(self._stop) for log in self._logs.values()):
                break
        else:
            raise StillChanging
        entries = dict(self.listing.entries)
        for path, log in self._logs.items():
            if path not in entries or entries[path].inode != log.info.st_ino:
                raise StillChanging
            entries[path] = entries[path]._replace(
                size_bytes=log.size_bytes,
                mtime_ns=log.info.st_mtime_ns,
                ctime_ns=log.info.st_ctime_ns,
            )
        self.listing = self.listing._replace(entries=entries)

    def confirm(self) -> None:
        """Check that nothing has changed since `pin`, except that logs may have grown."""
        later = self._watch.refresh()
        entries = self.listing.entries
        if later.ctime_ns != self.listing.ctime_ns or later.entries.keys() != entries.keys():
            raise StillChanging
        for path, entry in later.entries.items():
            is_same_log = path in self._logs and entry.inode == entries[path].inode
            if entry != entries[path] and not is_same_log:
                raise StillChanging

    def pack(self, baseline: Baseline, archive: SegmentWriter, known: Mapping[bytes, Path]) -> int:
        """Add the directory to an archive, like `archive.pack`.

        Args:
            known: The segments of earlier checkpoints by name, which need no further copy.
        """
        files = {path: entry for path, entry in self.listing.entries.items() if entry.has_contents}
        with (
            TemporaryDirectory(dir=archive.directory) as staging,
            open(f"{staging}/small", "w+b") as spool,
        ):
            offsets: dict[str, int] = {}
            # The files that are most likely to change go first, whatever their place in an archive.
            for path in sorted(files, key=lambda path: _rank(files[path], path in self._logs)):
                self._stop.check()
                if files[path].size_bytes <= COPIED_BYTES_MAX:
                    offsets[path] = spool.tell()
                    self._copy(path, spool, archive)
                else:
                    self._stage(path, Path(staging), archive, known)

            def add_contents(path: str) -> None:
                self._stop.check()
                if path in offsets:
                    spool.seek(offsets[path])
                    archive.write(spool.read(files[path].size_bytes))
                else:
                    segment = self._describe_segment(path)
                    archive.link(Path(staging, segment.name.hex()), segment)

            return pack(self.listing, baseline, archive, add_contents)

    def close(self) -> None:
        self._open_files.close()

    def _find_newest(self, paths: Collection[str]) -> list[str]:
        entries = self.listing.entries
        files = (path for path in paths if entries[path].has_contents)
        return nlargest(PINNED_MAX, files, key=lambda path: entries[path].ctime_ns)

    def _pin(self, path: str) -> int:
        file = self._pinned[path] = self.listing.open(path)
        self._open_files.callback(os.close, file)
        return file

    def _wait_for_tick(self) -> None:
        """Wait until a further change of a listed file would give it another time."""
        changed_ns = _find_last_change_ns(self.listing, self._logs)
        tick_s = _TICK_S if changed_ns % 10**9 else _COARSE_TICK_S
        age_s = (time.time_ns() - changed_ns) / 10**9
        time.sleep(min(tick_s, max(0.0, tick_s - age_s)))

    def _describe_segment(self, path: str) -> Segment:
        entry = self.listing.entries[path]
        if path in self._logs:
            return Segment(self._logs[path].digest.digest()[:NAME_BYTES], entry.size_bytes)
        return Segment(name_segment(self.listing.sandbox, entry), entry.size_bytes)

    def _stage(
        self, path: str, staging: Path, archive: SegmentWriter, known: Mapping[bytes, Path]
    ) -> None:
        name = self._describe_segment(path).name
        staged = staging / name.hex()
        is_log = path in self._logs  # It needs its second read, even if its name is known.
        if name in known and not is_log:
            with suppress(OSError):  # Its checkpoint has just been deleted.
                os.link(known[name], staged)
        if is_log or not staged.exists():
            with staged.open("wb") as target:
                self._copy(path, target, archive)

    def _copy(self, path: str, target: IO[bytes], archive: SegmentWriter) -> None:
        entry = self.listing.entries[path]
        archive.require_room(entry.size_bytes)
        if log := self._logs.get(path):
            digest = hashlib.sha256()
            for chunk in read_prefix(log.file, entry.size_bytes):
                self._stop.check()
                digest.update(chunk)
                target.write(chunk)
            if digest.digest() != log.digest.digest():
                raise StillChanging
            return
        with self._open(path) as file:
            # A write sets the time when it begins. This call waits until such a write has ended.
            with suppress(OSError):
                os.lseek(file, 0, os.SEEK_HOLE)
            is_large = entry.size_bytes > COPIED_BYTES_MAX
            if is_large:
                os.fdatasync(file)  # A write to a mapped page sets the time only if that is clean.
            if not (is_large and try_clone(file, target.fileno())):
                for chunk in read_prefix(file, entry.size_bytes):
                    self._stop.check()
                    _check_same(file, entry)
                    target.write(chunk)
            _check_same(file, entry)

    @contextmanager
    def _open(self, path: str) -> Iterator[int]:
        if path in self._pinned:
            yield self._pinned[path]
            return
        file = self.listing.open(path)
        try:
            yield file
        finally:
            os.close(file)


def _rank(entry: FileStatus, is_log: bool) -> tuple[bool, bool, int]:
    return entry.size_bytes > COPIED_BYTES_MAX, not is_log, -entry.ctime_ns


def _check_same(file: int, entry: FileStatus) -> None:
    # A rename or a deletion changes `ctime`, but leaves the contents of the open file alone.
    info = os.fstat(file)
    if (info.st_size, info.st_mtime_ns) != (entry.size_bytes, entry.mtime_ns):
        raise StillChanging
