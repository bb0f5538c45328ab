"""The packs and the checkpoints of an agent, in `WORK_DIR/packs/`.

    JOB/NAME.pack            a pack
    JOB/NAME.blobs/          a pack with its blobs
    .checkpoints/NAME/       the segments of a checkpoint, and their record
    .trash/                  drafts, and what is being deleted

Everything is built in the trash, renamed once it is durable, and never changed. So a crash leaves
it whole or absent. Packs are found by the name of their job, and only the jobs that were read
lately are in memory. Any thread may call the methods, which block and raise OSError.
"""

import asyncio
import errno
import os
import struct
import threading
import time
from collections import deque
from collections.abc import Generator, Hashable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

import structlog
from msgspec import DecodeError, Struct, field, json

from trimast.agent.packs.format import ENTRY, INNER_NAME, Entry, PackKind, Table, read_table
from trimast.agent.packs.segments import HeldCheckpoint, read_segments
from trimast.agent.packs.writer import PackWriter
from trimast.agent.sandbox.contents import FILE_BYTES_MIN, Size
from trimast.agent.sandbox.sandboxes import PRIVATE
from trimast.agent.sandbox.trash import TRASH, empty_trash, move_tree_to_trash, remove_trees
from trimast.model.ids import JobName
from trimast.model.jobs.checkpoints import CheckpointId
from trimast.process.durable_files import DISK_FULL_ERRNOS, replace_file, sync_directory

log = structlog.get_logger()

CHECKPOINTS: Final = ".checkpoints"
CATALOGS_MAX: Final = 1_000
CATALOGED_MAX: Final = 500_000
"""The most attempts in the catalogs of all jobs but the latest. Each takes 48 bytes."""
DAMAGE_ERRNOS: Final = {errno.ENOENT, errno.EIO, errno.EACCES, errno.EBADMSG, errno.EUCLEAN}
_CHECKPOINT_RECORD: Final = "record.v1"
_FILE_SUFFIX: Final = ".pack"
_DIRECTORY_SUFFIX: Final = ".blobs"
_NUMBERS_PER_BUCKET: Final = 32
_LISTED: Final = struct.Struct(f"{ENTRY.format}I")
"""An entry, and the position of its pack in the catalog."""


class Pack(Struct, eq=False):
    """A published pack.

    Attributes:
        name: Its time of creation, a random part and `fence`, with a suffix.
        fence: The highest fence among its attempts.
        is_damaged: Whether its table cannot be read, so that its attempts are unknown.
    """

    job: JobName
    name: str
    fence: int
    owner: str = ""
    kind: PackKind = PackKind.RESULTS
    is_copy: bool = False
    size: Size = Size()
    is_damaged: bool = False
    is_deleted: bool = False

    @property
    def created_s(self) -> float:
        return int(self.name.partition("-")[0], 16) / 10**9


class Sealed(NamedTuple):
    """The record of an attempt."""

    pack: Pack
    entry: Entry


class _Catalog(Struct):
    """The attempts of the jobs with one name. It is empty until `is_loaded`."""

    lock: threading.Lock = field(default_factory=threading.Lock)
    is_loaded: bool = False
    packs: list[Pack] = field(default_factory=list)
    by_name: dict[str, Pack] = field(default_factory=dict)
    buckets: dict[int, bytearray] = field(default_factory=dict)
    damaged: list[Pack] = field(default_factory=list)
    count: int = 0

    def add(self, pack: Pack, entries: Iterable[Entry]) -> None:
        if self.by_name.setdefault(pack.name, pack) is not pack:
            return
        for entry in entries:
            bucket = self.buckets.setdefault(entry.number // _NUMBERS_PER_BUCKET, bytearray())
            bucket += _LISTED.pack(*entry, len(self.packs))
            self.count += 1
        self.packs.append(pack)
        if pack.is_damaged:
            self.damaged.append(pack)


class PackStore:
    """The store.

    Attributes:
        published: The new packs, which the collector takes from here.
    """

    def __init__(self, root: Path) -> None:
        self.root: Final = root
        self.published: Final = deque[Pack]()
        self._catalogs: dict[JobName, _Catalog] = {}
        self._catalog_lock = threading.Lock()
        self._directory_lock = threading.Lock()
        self._checkpoints: dict[CheckpointId, HeldCheckpoint] = {}
        self._locks = WeakValueDictionary[Hashable, asyncio.Lock]()

    def open(self) -> None:
        """Delete the drafts from before a restart, and find the checkpoints."""
        directory = self.root / CHECKPOINTS
        with suppress(OSError):  # The agent also starts on a full disk.
            self._create_directories()
            sync_directory(directory)  # The last process may have died right after a rename.
        empty_trash(self.root)
        for path in list(directory.glob(f"*/{_CHECKPOINT_RECORD}")):
            try:
                held = json.decode(path.read_bytes(), type=HeldCheckpoint)
            except (OSError, DecodeError) as error:
                log.error("checkpoint_damaged", path=str(path.parent), error=str(error))
                if isinstance(error, DecodeError):
                    # It would be in nobody's disk account, and in the way of an intact copy.
                    remove_trees([str(path.parent)])
            else:
                self._checkpoints[held.id] = held

    def _create_directories(self) -> None:
        self.root.mkdir(PRIVATE, exist_ok=True)
        for name in (CHECKPOINTS, TRASH):
            (self.root / name).mkdir(exist_ok=True)
        sync_directory(self.root)
        sync_directory(self.root.parent)

    def lock(self, subject: JobName | CheckpointId) -> asyncio.Lock:
        """Return the lock of whoever receives or gives up copies. It is for the event loop."""
        return self._locks.setdefault(subject, asyncio.Lock())

    @contextmanager
    def draft(self) -> Iterator[Path]:
        """Yield a free path. Whatever has a name that begins with it is deleted afterwards."""
        if not (self.root / TRASH).exists():
            self._create_directories()
        path = self.root / TRASH / os.urandom(8).hex()
        try:
            yield path
        finally:
            if path.exists() or path.with_suffix(_DIRECTORY_SUFFIX).exists():
                empty_trash(self.root, path.name)

    @contextmanager
    def write(self, owner: str, kind: PackKind, *, is_copy: bool = False) -> Iterator[PackWriter]:
        """Yield a new pack, which is deleted afterwards unless it has been published."""
        with (
            self.draft() as draft,
            closing(PackWriter(draft, owner, kind, is_copy=is_copy)) as writer,
        ):
            yield writer

    def publish(self, job: JobName, writer: PackWriter) -> Pack:
        """Make a pack durable and visible. Its records replace earlier ones of their attempts."""
        draft, table = writer.finish()
        fence = max(entry.fence for entry in writer.entries)
        suffix = _DIRECTORY_SUFFIX if draft.is_dir() else _FILE_SUFFIX
        name = f"{time.time_ns():016x}-{draft.name[:4]}-{fence}{suffix}"
        directory = self.root / job
        with self._directory_lock:
            directory.mkdir(exist_ok=True)
            os.rename(draft, directory / name)
        sync_directory(directory)
        sync_directory(self.root)
        pack = _describe(job, name, table)
        if catalog := self._catalogs.get(job):
            with catalog.lock:
                catalog.add(pack, writer.entries)
        self.published.append(pack)
        return pack

    def path_of(self, pack: Pack) -> str:
        return f"{self.root}/{pack.job}/{pack.name}"

    def open_pack(self, pack: Pack) -> int:
        path = self.path_of(pack)
        if pack.name.endswith(_DIRECTORY_SUFFIX):
            path += f"/{INNER_NAME}"
        return os.open(path, os.O_RDONLY | os.O_CLOEXEC)

    def open_blob(self, sealed: Sealed, blob: int) -> int:
        path = f"{self.path_of(sealed.pack)}/{sealed.entry.name_blob(blob)}"
        return os.open(path, os.O_RDONLY | os.O_CLOEXEC)

    def read_entries(self, pack: Pack) -> list[Entry]:
        return list(self._read_table(pack).list_entries())

    def find(self, job: JobName, numbers: Iterable[int] | None) -> list[Sealed]:
        """Return the sealed attempts of some instances, or with None of all."""
        catalog = self._load(job)
        wanted = None if numbers is None else set(numbers)
        found: dict[tuple[int, int, int], Sealed] = {}
        with catalog.lock:
            keys = (
                set(catalog.buckets)
                if wanted is None
                else {n // _NUMBERS_PER_BUCKET for n in wanted}
            )
            for key in keys:
                for fields in _LISTED.iter_unpack(catalog.buckets.get(key, b"")):
                    pack = catalog.packs[fields[-1]]
                    if (wanted is None or fields[0] in wanted) and not pack.is_deleted:
                        found[fields[:3]] = Sealed(pack, Entry._make(fields[:-1]))
        return list(found.values())

    def find_damaged(self, job: JobName, since: int) -> Pack | None:
        """Return a pack that may have had attempts of the job with this log index."""
        damaged = (pack for pack in self._load(job).damaged if not pack.is_deleted)
        return next((pack for pack in damaged if pack.fence >= since), None)

    def list_jobs(self) -> Iterator[JobName]:
        with suppress(FileNotFoundError), os.scandir(self.root) as entries:
            yield from (JobName(entry.name) for entry in entries if entry.name[0] != ".")

    def list_packs(self, job: JobName) -> Iterator[tuple[Pack, Iterable[Entry]]]:
        """Yield the packs of the jobs with a name from the disk, oldest first."""
        if not job or job.startswith(".") or "/" in job or "\0" in job:
            return  # The name may come from a request.
        try:
            names = sorted(os.listdir(self.root / job))
        except OSError as error:
            if error.errno in (errno.ENOENT, errno.ENAMETOOLONG):
                return
            raise
        for name in names:
            fence = name.rpartition("-")[2].partition(".")[0]
            if not fence.isdecimal():
                continue  # It is not ours.
            unread = Pack(job, name, int(fence), is_damaged=True)
            try:
                table = self._read_table(unread)
            except OSError as error:
                if error.errno not in DAMAGE_ERRNOS:
                    raise
                if os.path.lexists(self.path_of(unread)):
                    log.error("pack_damaged", path=self.path_of(unread))
                    yield unread, ()
            else:
                yield _describe(job, name, table), table.list_entries()

    def delete(self, job: JobName, names: Iterable[str]) -> None:
        """Delete packs. Readers cannot find them from before their first byte is deleted."""
        prefix = os.urandom(8).hex()
        directory = self.root / job
        catalog = self._catalogs.get(job) or _Catalog()
        with catalog.lock:
            for name in names:
                if name in catalog.by_name:
                    catalog.by_name[name].is_deleted = True
                if name.endswith(_DIRECTORY_SUFFIX):
                    move_tree_to_trash(self.root, directory / name, prefix + name)
                else:
                    (directory / name).unlink(missing_ok=True)
        if self._catalogs.get(job, catalog) is not catalog:
            self._catalogs.pop(job, None)  # It was loaded meanwhile.
        with self._directory_lock, suppress(OSError):  # The job has other packs.
            directory.rmdir()
            self._catalogs.pop(job, None)
        empty_trash(self.root, prefix)

    def _read_table(self, pack: Pack) -> Table:
        file = self.open_pack(pack)
        try:
            return read_table(file)
        finally:
            os.close(file)

    def _load(self, job: JobName) -> _Catalog:
        with self._catalog_lock:
            catalog = self._catalogs.pop(job, _Catalog())
            self._catalogs[job] = catalog
        with catalog.lock:
            if catalog.is_loaded:
                return catalog
            for pack, entries in self.list_packs(job):
                catalog.add(pack, entries)
            catalog.is_loaded = True
        with self._catalog_lock:
            older = [item for item in list(self._catalogs.items()) if item[0] != job]
            count = sum(other.count for _, other in older)
            for name, other in older:
                if count <= CATALOGED_MAX and len(self._catalogs) <= CATALOGS_MAX:
                    break
                count -= other.count
                self._catalogs.pop(name, None)
        return catalog

    def find_checkpoint(self, checkpoint_id: CheckpointId) -> HeldCheckpoint | None:
        return self._checkpoints.get(checkpoint_id)

    def list_checkpoints(self) -> list[HeldCheckpoint]:
        return list(self._checkpoints.values())

    def path_of_checkpoint(self, held: HeldCheckpoint) -> Path:
        parts = (held.id.job_index, held.id.number, held.id.attempt, held.id.fence)
        return self.root / CHECKPOINTS / ".".join(map(str, parts))

    def publish_checkpoint(self, draft: Path, held: HeldCheckpoint) -> None:
        """Make a directory of synced segments visible."""
        replace_file(draft / _CHECKPOINT_RECORD, json.encode(held), draft=draft / "new", sync=True)
        os.rename(draft, self.path_of_checkpoint(held))
        sync_directory(self.root / CHECKPOINTS)
        self._checkpoints[held.id] = held

    def read_checkpoint(
        self, held: HeldCheckpoint, numbers: range | None = None
    ) -> Generator[bytes]:
        """Yield an archive, or the segments with these numbers.

        An archive that is damaged is deleted, so that nobody keeps waiting for it.
        """
        size_bytes = held.size_bytes if numbers is None else held.measure(numbers)
        if numbers is None:
            numbers = range(held.segment_count)
        path = self.path_of_checkpoint(held)
        try:
            yield from read_segments(path, numbers, size_bytes)
        except OSError as error:
            if error.errno in DAMAGE_ERRNOS and held.id in self._checkpoints:
                log.error("checkpoint_damaged", path=str(path), error=str(error))
                self.delete_checkpoint(held)
            raise

    def delete_checkpoint(self, held: HeldCheckpoint) -> None:
        if self._checkpoints.pop(held.id, None) is None:
            return
        try:
            with self.draft() as trash:
                os.rename(self.path_of_checkpoint(held), trash)
        except OSError as error:
            if error.errno in DISK_FULL_ERRNOS:
                self._checkpoints[held.id] = held  # It keeps counting, and is deleted later.
            raise


def _describe(job: JobName, name: str, table: Table) -> Pack:
    entries = list(table.list_entries())
    blob_count = sum(entry.blob_count for entry in entries)
    size_bytes = sum(entry.length + entry.blob_bytes for entry in entries)
    return Pack(
        job,
        name,
        fence=max(entry.fence for entry in entries),
        owner=table.owner,
        kind=table.kind,
        is_copy=table.is_copy,
        size=Size(max(size_bytes, FILE_BYTES_MIN), 1 + blob_count + bool(blob_count)),
    )
