"""Stores the input files of jobs by their SHA-256 digest and uploader, within a budget per user."""

import asyncio
import errno
import hashlib
import math
import os
import re
import shutil
import time
import uuid
from collections import Counter
from collections.abc import AsyncIterable, AsyncIterator, Callable, Collection, Iterable, Iterator
from contextlib import suppress
from enum import IntEnum, auto
from itertools import islice
from pathlib import Path
from threading import Lock
from typing import Final, NamedTuple

import structlog
from msgspec import Struct

from trimast.auth.principal import Principal, current_user
from trimast.master.content.references import ITEMS_PER_BATCH, ContentReferences, find_references
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.jobs.state import JobsState
from trimast.model.command import content_name
from trimast.model.policy import ClusterPolicy
from trimast.model.units import MIB, format_mib
from trimast.net.grpc.content import PIECE_BYTES
from trimast.net.server.call_limits import is_limited, usable_limit
from trimast.process.background_tasks import BackgroundTasks
from trimast.process.durable_files import sync_directory, write_all
from trimast.process.fair_slots import FairSlots
from trimast.process.fair_threads import FairThreads

log = structlog.get_logger()

_BYTES_DEFAULT: Final = ClusterPolicy().content_bytes_max
USER_SHARES: Final = 4
"""One user, and so one job, may fill one of this many parts of the store."""
EVICTED_AHEAD_BYTES: Final = 64 * MIB
HEADROOM_BYTES_MAX: Final = 1024 * MIB
"""The store leaves as much of the disk free as it uses, up to this, so that the log can grow."""
UNSYNCED_BYTES_MAX: Final = 16 * MIB
"""Flushing a large file at once would stall the log, which shares the disk."""
FILE_BYTES_MIN: Final = 16 * 1024
"""What a smaller file counts as, so that the limits also bound the number of files."""


class ContentBudget(Struct, frozen=True):
    """The storage limits that apply to an upload.

    Attributes:
        user: The user who owns the jobs that the files are for.
        user_bytes: The limit for that user's files.
        bytes: The limit for the files of all users together, as it applies to this user.
    """

    user: str
    user_bytes: int
    bytes: int


UNUSED_MAX_S: Final = 3600.0
"""The retention time of a file that no unfinished or failed job needs. A job with this file
may still be submitted or retried.
"""
SUBMITTED_WITHIN_S: Final = 60.0
"""How long a new file is protected from eviction while its job has not been submitted."""
VERIFIED_AHEAD_BYTES_MAX: Final = 16 * MIB
"""A file up to this size is verified before it is served, so that no reader gets damaged data.
A larger one would keep its reader waiting, and is verified while it is served.
"""
_DAMAGE_ERRNOS: Final = frozenset({errno.EIO, errno.EBADMSG})
THREADS: Final = 4
"""The number of threads that read files, and of those that write files."""
_NAME: Final = re.compile(r"[0-9a-f]{64}(\.[A-Za-z0-9_.~%-]{1,190})?")


def is_name_of(name: str, sha256: str) -> bool:
    """Return whether this is a valid name for a file with this digest."""
    return _NAME.fullmatch(name) is not None and name.startswith(sha256)


class NoSpace(Exception):
    """A file does not fit. The message names the limit, and the usage or the remedy."""


class _Claim(IntEnum):
    """The use for a file that no job needs now. Files with lower claims are evicted first."""

    NONE = auto()
    RETRY_BEYOND_LIMIT = auto()
    """Its job has failed, but the needed and the newer files of its user fill that user's share."""
    ROLLBACK = auto()
    RETRY = auto()


class _Evictable(NamedTuple):
    """A file, in the order of eviction. Times are comparable only within one claim."""

    claim: _Claim
    used_at: float
    name: str
    size: int


class _PartialFile:
    """The file of an unfinished upload. Its methods block, and raise OSError."""

    def __init__(self, directory: Path) -> None:
        self.digest: Final = hashlib.sha256()
        self.name: Final = f".{uuid.uuid4().hex}"
        self._path = directory / self.name
        # The operation of a cancelled upload may still run, and must not create the file again.
        self._lock = Lock()
        self._is_discarded = False
        self._create_flag = os.O_CREAT
        self._unsynced_bytes = 0

    def append(self, chunk: bytes, *, sync: bool = False) -> None:
        self.digest.update(chunk)
        with self._lock:
            if self._is_discarded:
                return
            flags = os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC | self._create_flag
            file = os.open(self._path, flags, 0o600)
            # If `collect` removes the file of an idle upload, the next write must fail.
            self._create_flag = 0
            try:
                write_all(file, chunk)
                self._unsynced_bytes += len(chunk)
                if sync or self._unsynced_bytes >= UNSYNCED_BYTES_MAX:
                    os.fsync(file)
                    self._unsynced_bytes = 0
            finally:
                os.close(file)

    def publish(self, name: str) -> None:
        self._path.rename(self._path.with_name(name))

    def discard(self) -> None:
        with self._lock, suppress(OSError):  # `collect` removes a file that is left behind.
            self._is_discarded = True
            self._path.unlink()


class ContentStore:
    """A content-addressed store that evicts unused files, oldest first, to make room for new ones.

    Only the constructor uses the disk on the event loop.

    Args:
        free_bytes_min: The disk space to keep free for the log.
        jobs: Returns the current jobs, whose owners are charged for their files.
        bytes_max: The limit for all files together. It may be changed at any time.
        clock_ms: Returns the cluster time, which unlike that of this process survives a restart.

    Attributes:
        held_bytes: The size of all files, including partial uploads. It is exact after each
            `collect`.
        on_loss: Called when a file turns out to be damaged or deleted.
    """

    def __init__(
        self,
        directory: Path,
        free_bytes_min: int,
        jobs: Callable[[], JobsState] = JobsState,
        *,
        bytes_max: int = _BYTES_DEFAULT,
        clock_ms: Callable[[], ClusterMs] = lambda: ClusterMs(0),
    ) -> None:
        self.bytes_max = bytes_max
        self._directory = directory
        self._free_bytes_min = free_bytes_min
        self._free_bytes = 0  # It is measured before each chunk of an upload.
        self._jobs = jobs
        self._clock_ms = clock_ms
        self._uploading: Counter[str] = Counter()  # Bytes of partial uploads, by user.
        self._uploads: dict[str, tuple[str, float]] = {}  # Uploader and time of each new file.
        self._charged: Counter[str] = Counter()  # Bytes by user; an upper bound between counts.
        self.on_loss: Callable[[], None] = lambda: None
        # All times are monotonic, so a restart counts as a use of every file.
        self._started_s = time.monotonic()
        self._used_s: dict[str, float] = {}
        self._kept_until_s: dict[str, float] = {}
        self._unsynced: set[str] = set()  # New files whose names a power cut could still undo.
        self._eviction_lock = Lock()  # It is never held during I/O.
        self._evicted = ""  # The file that a thread is removing.
        self._counts = 0
        self._counting = FairSlots("recounts", 1)  # No upload completes while this is held.
        # A frozen file system blocks all writes, but its files can still be served.
        self._readers = FairThreads("content-read", THREADS, current_user=current_user)
        self._writers = FairThreads("content-write", THREADS, current_user=current_user)
        self._cleanups = BackgroundTasks()
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        sync_directory(directory.parent)
        for partial_path in directory.glob(".*"):  # Partial uploads left by a crash.
            partial_path.unlink()
        sync_directory(directory)  # The last process may have crashed right after a rename.
        self.held_bytes = self._count_bytes()
        self._names = {name for name, _ in self._files()}

    @property
    def _share_bytes(self) -> int:
        return self.bytes_max // USER_SHARES

    def budget_for(self, principal: Principal) -> ContentBudget:
        user_bytes = self._share_bytes if is_limited(principal) else self.bytes_max
        return ContentBudget(principal.by, user_bytes, usable_limit(principal, self.bytes_max))

    def check_size(self, size_bytes: int) -> None:
        """Raise NoSpace if the files of one job may not have this size."""
        if size_bytes > self._share_bytes:
            raise NoSpace(
                f"the files of a job may have {self._share_bytes // MIB} MiB in all, a quarter of"
                " the masters' content_bytes_max; put larger ones into a directory that the agents"
                " share, or name them with `uris`"
            )

    async def put(
        self,
        chunks: AsyncIterable[bytes],
        budget: ContentBudget | None = None,
        uploader: str = "",
    ) -> str:
        """Store a user's file and return its SHA-256. Raises NoSpace, OSError.

        Args:
            budget: None for the copy of a file that another master has accepted.
        """
        is_copy = budget is None
        budget = budget or ContentBudget("", self.bytes_max, self.bytes_max)
        file = _PartialFile(self._directory)
        user = budget.user
        size = 0
        try:
            received = 0
            async for chunk in chunks:
                received += len(chunk)
                if not is_copy:
                    self.check_size(received)
                more = max(received, FILE_BYTES_MIN) - size
                # Count a chunk only once it is accepted, so that refused uploads do not use up
                # space for others.
                await self._make_room(size, more, budget)
                size += more
                self.held_bytes += more
                self._uploading[user] += more
                self._charged[user] += more
                self._used_s[file.name] = time.monotonic()
                await self._writers.run(file.append, chunk)
            await self._writers.run(file.append, b"", sync=True)
            async with self._counting.hold(user):
                name = content_name(file.digest.hexdigest(), uploader)
                if not self.has(name):
                    self._unsynced.add(name)
                await self._writers.run(file.publish, name)
                self._record_upload(name, user)
        except BaseException as error:
            self.held_bytes -= size
            self._charged[user] -= size
            self._uploading[user] -= size
            if not isinstance(error, asyncio.CancelledError):
                await asyncio.shield(self._discard(file))
            elif size:
                # The user has a limited number of calls, which must not pile up at a hung disk.
                self._discard(file)
            raise
        self._uploading[user] -= size
        await self._writers.run(sync_directory, self._directory)
        self._unsynced.discard(name)
        return file.digest.hexdigest()

    async def renew(self, names: Collection[str], budget: ContentBudget) -> set[str]:
        """Treat those files that are stored as if they were uploaded again, and return them.

        Raises NoSpace, OSError.
        """
        if not any(map(self.has, names)):
            return set()
        user = budget.user
        async with self._counting.hold(user):
            sizes = await self._writers.run(self._measure, names)
            earlier = {name: self._uploads[name] for name in sizes if name in self._uploads}
            for name in sizes:
                self._record_upload(name, user)
            self._charged[user] += sum(sizes.values())
            if self._charged[user] > budget.user_bytes:
                await self._recount()
            if self._charged[user] > budget.user_bytes:
                for name in sizes:
                    self._uploads.pop(name, None)
                self._uploads.update(earlier)
                raise NoSpace(
                    f"the files for this job and the open jobs of {user} take"
                    f" {format_mib(self._charged[user])},"
                    f" and {format_mib(budget.user_bytes)} are allowed"
                )
        # The upload that has created a file may not have made its name durable yet.
        await self._writers.run(sync_directory, self._directory)
        self._unsynced.difference_update(sizes)
        return set(sizes)

    def _measure(self, names: Iterable[str]) -> dict[str, int]:
        present = filter(self._exists, names)
        return {name: _size_of((self._directory / name).stat()) for name in present}

    def _discard(self, file: _PartialFile) -> asyncio.Task[None]:
        return self._cleanups.start(self._writers.run(file.discard))

    def has(self, name: str) -> bool:
        """Return whether the file is stored, without asking the disk."""
        return name in self._names

    async def read(self, name: str, offset: int = 0) -> AsyncIterator[bytes]:
        """Yield the file's chunks from `offset`.

        Raises:
            FileNotFoundError: The file is missing, or was damaged and has been removed.
        """
        if not _NAME.fullmatch(name):
            raise FileNotFoundError(name)
        file_stat = await self._readers.run((self._directory / name).stat)
        is_small = file_stat.st_size <= VERIFIED_AHEAD_BYTES_MAX
        if is_small:
            await self.verify(name)
        async for chunk in self._read_chunks(name, offset, verify=offset == 0 and not is_small):
            yield chunk

    async def verify(self, name: str, bytes_per_s: float = math.inf) -> None:
        """Compare a file with its digest. Raises FileNotFoundError like `read`."""
        async for chunk in self._read_chunks(name, 0, verify=True):
            await asyncio.sleep(max(len(chunk), FILE_BYTES_MIN) / bytes_per_s)

    async def _read_chunks(self, name: str, offset: int, *, verify: bool) -> AsyncIterator[bytes]:
        digest = hashlib.sha256()

        def read_chunk() -> bytes:
            with (self._directory / name).open("rb") as file:
                chunk = os.pread(file.fileno(), PIECE_BYTES, offset)
            if verify:
                digest.update(chunk)
            return chunk

        try:
            while chunk := await self._readers.run(read_chunk):
                offset += len(chunk)
                yield chunk
        except OSError as error:
            if error.errno not in _DAMAGE_ERRNOS:
                raise
        else:
            if not verify or is_name_of(name, digest.hexdigest()):
                return
        # Neither clients nor other masters replace a file that this master seems to have.
        log.error("content_corrupt", remedy="check the disk of this master")
        with suppress(OSError):
            await self._writers.run(self._unlink, name)
        self.on_loss()
        raise FileNotFoundError(name)

    def list_names(self) -> list[str]:
        return list(self._names)

    async def missing(self, names: Collection[str]) -> list[str]:
        """Return those of the files that are not durably on the disk. Raises OSError."""
        lost: list[str] = []

        def is_missing(name: str) -> bool:
            was_stored = self.has(name)
            if self._exists(name):
                return name in self._unsynced
            if was_stored:
                lost.append(name)
            return True

        missing = await self._readers.run(lambda: list(filter(is_missing, names)))
        if lost:
            self.on_loss()
        return missing

    def _exists(self, name: str) -> bool:
        if not _NAME.fullmatch(name) or name == self._evicted:
            return False
        if (self._directory / name).exists():
            self._names.add(name)
            return True
        self._names.discard(name)
        return False

    def keep(self, names: Iterable[str]) -> None:
        """Protect files until their job is submitted. Only a later `missing` proves they exist."""
        until_s = time.monotonic() + SUBMITTED_WITHIN_S
        with self._eviction_lock:
            self._kept_until_s.update(dict.fromkeys(filter(self.has, names), until_s))

    def on_submitted(self, names: Iterable[str]) -> None:
        """Leave the protection of these files to their job, which is now in the registry."""
        now_s = time.monotonic()
        for name in filter(self.has, names):
            self._uploads.pop(name, None)
            self._used_s[name] = now_s
            self._kept_until_s[name] = now_s  # A scan that began earlier has missed the job.

    async def collect(self) -> None:
        """Remove the files that have been unused for too long."""
        async with self._counting.hold(""):  # A file that was just renewed must not be removed.
            scanned_s = time.monotonic()
            references = await find_references(self._jobs(), self._clock_ms())
            await self._writers.run(self._remove_expired, references, scanned_s)
        self.held_bytes = await self._writers.run(self._count_bytes)

    def _remove_expired(self, references: ContentReferences, scanned_s: float) -> None:
        gone = set(self._used_s)
        for name, _ in self._files():
            gone.discard(name)
            if name in references.owners or name in references.earlier or name in references.failed:
                self._used_s[name] = scanned_s
            elif self._used_s.setdefault(name, scanned_s) < scanned_s - UNUSED_MAX_S:
                self._evict(name, scanned_s)
        for name in gone:
            del self._used_s[name]

    def _evict(self, name: str, scanned_s: float) -> bool:
        """Remove a file that no job needed at `scanned_s`, unless it has been claimed since."""
        with self._eviction_lock:
            if self._kept_until_s.get(name, -math.inf) >= scanned_s:
                return False
            self._evicted = name
        try:
            self._unlink(name)
        except FileNotFoundError:
            return False
        finally:
            self._evicted = ""
        return True

    def _unlink(self, name: str) -> None:
        self._names.discard(name)
        self._kept_until_s.pop(name, None)
        (self._directory / name).unlink()

    def _count_bytes(self) -> int:
        return sum(_size_of(file_stat) for _, file_stat in self._files())

    def _files(self) -> Iterator[tuple[str, os.stat_result]]:
        with os.scandir(self._directory) as entries:
            for entry in entries:
                with suppress(FileNotFoundError):  # The upload has completed or failed.
                    yield entry.name, entry.stat()

    def _record_upload(self, name: str, user: str) -> None:
        self._names.add(name)
        now_s = time.monotonic()
        self._used_s[name] = now_s
        self._uploads.pop(name, None)
        self._uploads[name] = user, now_s
        for oldest, (_, sent_s) in list(islice(self._uploads.items(), 2)):
            if sent_s < now_s - SUBMITTED_WITHIN_S:
                del self._uploads[oldest]

    async def _make_room(self, size: int, more: int, budget: ContentBudget) -> None:
        """Evict files to make room for the next chunk of an upload, or raise NoSpace.

        Args:
            size: The size of the upload so far.
            more: The size of its next chunk.
        """
        await self._measure_free_space()
        user = budget.user
        counts = self._counts
        is_exceeded = self._charged[user] + more > budget.user_bytes
        if is_exceeded or self._excess(more, budget) > 0:
            async with self._counting.hold(user):
                # Another upload may have recounted in the meantime.
                if counts == self._counts or self._excess(more, budget) > 0:
                    await self._evict_unused(more, budget)
        if self._charged[user] + more > budget.user_bytes:
            raise NoSpace(
                f"the files for open jobs of {user} take {format_mib(self._charged[user] - size)},"
                f" this one at least {format_mib(size + more)},"
                f" and {format_mib(budget.user_bytes)} are allowed"
                f" (a file counts as at least {FILE_BYTES_MIN // 1024} KiB)"
            )
        if self.held_bytes + more > budget.bytes:
            raise NoSpace(
                "the masters have no space for more files: those for open jobs of all users take"
                f" {format_mib(self.held_bytes - size)}, and {format_mib(budget.bytes)} are allowed"
            )
        if self._excess(more, budget) > 0:
            raise NoSpace("the masters have no space for more files: the log needs the disk")

    async def _measure_free_space(self) -> None:
        usage = await self._writers.run(shutil.disk_usage, self._directory)
        self._free_bytes = usage.free

    def _excess(self, more: int, budget: ContentBudget) -> int:
        """Return the number of bytes that must be evicted."""
        headroom = min(self.held_bytes, HEADROOM_BYTES_MAX)
        short = self._free_bytes_min + headroom + more - self._free_bytes
        return max(self.held_bytes + more - budget.bytes, short)

    async def _evict_unused(self, more: int, budget: ContentBudget) -> None:
        """Recount, and evict unused files if space is short."""
        scanned_s = time.monotonic()
        unused = await self._recount()
        excess = self._excess(more, budget)
        if excess > 0:
            removed_bytes = await self._writers.run(self._remove, unused, excess, scanned_s)
            self.held_bytes -= removed_bytes
            await self._measure_free_space()

    async def _recount(self) -> list[_Evictable]:
        """Recount the bytes of each user, and return the unused files in the order of eviction."""
        self._counts += 1
        references = await find_references(self._jobs(), self._clock_ms())
        files = await self._writers.run(lambda: list(self._files()))
        charged = Counter(self._uploading)
        unused = list[_Evictable]()
        retryable = list[_Evictable]()
        held = charged.total()
        for number, (name, file_stat) in enumerate(files, 1):
            if number % ITEMS_PER_BATCH == 0:
                await asyncio.sleep(0)
            if name.startswith("."):
                continue
            held += _size_of(file_stat)
            users = references.owners.get(name, set()) | self._pending_uploader(name)
            charged.update(dict.fromkeys(users, _size_of(file_stat)))
            if users:
                continue
            size = _size_of(file_stat)
            if job := references.failed.get(name):
                retryable.append(_Evictable(_Claim.RETRY, job.ended_clock_ms, name, size))
            else:
                claim = _Claim.ROLLBACK if name in references.earlier else _Claim.NONE
                unused.append(
                    _Evictable(claim, self._used_s.get(name, self._started_s), name, size)
                )
        self._charged = charged
        self.held_bytes = held
        taken = charged.copy()
        for number, file in enumerate(sorted(retryable, reverse=True), 1):
            if number % ITEMS_PER_BATCH == 0:
                await asyncio.sleep(0)
            owner = references.failed[file.name].owner
            taken[owner] += file.size
            if taken[owner] > self._share_bytes:
                unused.append(file._replace(claim=_Claim.RETRY_BEYOND_LIMIT))
            else:
                unused.append(file)
        return sorted(unused)

    def _pending_uploader(self, name: str) -> set[str]:
        """Return the user who has just uploaded the file and not yet submitted its job, if any."""
        user, sent_s = self._uploads.get(name, ("", -math.inf))
        if time.monotonic() < sent_s + SUBMITTED_WITHIN_S:
            return {user}
        return set()

    def _remove(self, oldest_first: Iterable[_Evictable], excess: int, scanned_s: float) -> int:
        """Remove files until `excess` bytes are freed, and return the number of bytes removed."""
        removed = 0
        # Make room for further chunks too, so that not each of them triggers a scan.
        ample = excess + min(EVICTED_AHEAD_BYTES, self._share_bytes)
        for claim, _, name, size in oldest_first:
            wanted = excess if claim is _Claim.RETRY else ample
            if removed >= wanted:
                break
            if self._evict(name, scanned_s):
                removed += size
        return removed


def _size_of(file_stat: os.stat_result) -> int:
    return max(file_stat.st_size, FILE_BYTES_MIN)
