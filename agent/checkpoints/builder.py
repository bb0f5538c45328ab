"""Builds the checkpoints that an agent holds, from a sandbox or from the bytes of another agent."""

import errno
import hashlib
import os
import shutil
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from trimast.agent.checkpoints.archive import (
    Baseline,
    CheckpointLost,
    ChunkReader,
    check_size,
    check_unchanged,
    pack,
    pack_carried,
)
from trimast.agent.checkpoints.carried import Carrier, copy_if_resting
from trimast.agent.checkpoints.listing import FileStatus, Listing, list_directory, name_segment
from trimast.agent.checkpoints.snapshot import Snapshot
from trimast.agent.core.tasks.task import FullDisk
from trimast.agent.packs.segments import (
    COPIED_BYTES_MAX,
    HeldCheckpoint,
    Segment,
    SegmentWriter,
    StillChanging,
    read_segments,
)
from trimast.agent.packs.store import PackStore
from trimast.agent.sandbox.contents import Sidecar, Size, read_sidecar
from trimast.agent.sandbox.fetcher.transfer import StopFlag
from trimast.agent.sandbox.sandboxes import owner_of
from trimast.model.jobs.checkpoints import CheckpointId, CheckpointPlan, CheckpointSource


class RunningCopy(Struct):
    """One try to copy the directory of a running task.

    Attributes:
        bytes_max: The disk limit of the task, or None.
        on_read: Called in a worker thread, once the task may change its files again.
        staged: The files that were copied in advance, by the names of their segments.
    """

    id: CheckpointId
    plan: CheckpointPlan
    owner: str
    stop: StopFlag
    bytes_max: int | None = None
    on_read: Callable[[], object] = lambda: None
    staged: dict[bytes, Path] = field(default_factory=dict)


class CheckpointBuilder:
    """Any thread may call the methods, which block and raise OSError.

    Args:
        find_room: Returns the space that second copies may take.
        reserve_bytes: The free space that the checkpoint of a task that has exited must leave.
    """

    def __init__(
        self, store: PackStore, find_room: Callable[[], Size], reserve_bytes: int = 0
    ) -> None:
        self.store: Final = store
        self._find_room = find_room
        self._reserve_bytes = reserve_bytes

    def take(
        self,
        sandbox: Path,
        plan: CheckpointPlan,
        stop: StopFlag,
        bytes_max: int | None = None,
        full_disk: FullDisk | None = None,
    ) -> HeldCheckpoint:
        """Keep the checkpoint of a task that has exited, unless that was done before a restart."""
        if held := self.store.find_checkpoint(plan.id):
            return held
        listing = list_directory(sandbox, plan.directory)
        check_unchanged(listing, full_disk)
        check_size(listing, bytes_max)

        def fill(baseline: Baseline, archive: SegmentWriter) -> int:
            return pack(listing, baseline, archive, partial(_add_file, listing, archive, stop))

        carrier = _find_carrier(listing, plan, stop, bytes_max)
        return self._build(
            plan.id, owner_of(sandbox), sandbox, fill, carrier, stop, directory=plan.directory
        )

    def take_snapshot(self, copy: RunningCopy, snapshot: Snapshot) -> HeldCheckpoint:
        """Keep a confirmed snapshot. It shares no inode with the directory, which may change."""
        listing = snapshot.listing
        known = self._find_segments(copy.id) | copy.staged
        fill = partial(snapshot.pack, known=known)
        carrier = _find_carrier(listing, copy.plan, copy.stop, copy.bytes_max, known)
        return self._build(
            copy.id, copy.owner, listing.sandbox, fill, carrier, copy.stop, on_read=copy.on_read
        )

    def stage_resting(self, copy: RunningCopy, listing: Listing, staging: Path) -> None:
        """Copy the large files that rest, so that the task need not be frozen for them."""
        known = self._find_segments(copy.id)
        staging.mkdir()

        def require_room(size_bytes: int) -> None:
            if self._find_room().bytes < size_bytes:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

        def stage(status: FileStatus, file: int) -> None:
            name = name_segment(listing.sandbox, status)
            target = staging / name.hex()
            if name not in known and copy_if_resting(file, status, target, require_room, copy.stop):
                copy.staged[name] = target

        for path, status in listing.entries.items():
            if status.size_bytes > COPIED_BYTES_MAX and status.has_contents:
                with suppress(StillChanging), open(listing.open(path), "rb") as opened:
                    stage(status, opened.fileno())
        if carrier := _find_carrier(listing, copy.plan, copy.stop, copy.bytes_max):
            for _path, status, file in carrier.list_files():
                if file is not None:
                    stage(status, file)

    def add_copy(self, source: CheckpointSource, owner: str, chunks: Iterable[bytes]) -> None:
        """Keep the archive of another agent, unless its chunks raise an exception."""
        with self._begin() as archive:
            for chunk in chunks:
                archive.require_room(source.size_bytes - archive.size_bytes)
                archive.write(chunk)
            archive.end_segment()
            archive.sync()
            self.store.publish_checkpoint(
                archive.directory, _describe(source.id, owner, source.digest, archive)
            )

    def add_segments(
        self,
        source: CheckpointSource,
        owner: str,
        segments: Sequence[Segment],
        fetch: Callable[[range], Generator[bytes]],
        stop: StopFlag,
    ) -> None:
        """Keep the archive of another agent, and fetch only the segments that are new here.

        Raises:
            CheckpointLost: The result is wrong, which may be due to a segment of this agent.
        """
        known = self._find_segments(source.id)
        with self._begin() as archive:
            for is_known, group in groupby(segments, lambda segment: segment.name in known):
                run = list(group)
                first = len(archive.segments)
                if is_known:
                    for segment in run:
                        archive.link(known[segment.name], segment)
                    continue
                with closing(fetch(range(first, first + len(run)))) as chunks:
                    reader = ChunkReader(chunks)
                    for segment in run:
                        archive.receive(segment, reader.read(segment.size_bytes))
            digest, _ = _sync_and_hash(archive, 0, stop)
            if digest != source.digest:
                raise CheckpointLost("its segments do not match its checksum")
            self.store.publish_checkpoint(
                archive.directory, _describe(source.id, owner, digest, archive)
            )

    def _find_segments(self, wanted: CheckpointId) -> dict[bytes, Path]:
        """Return the segments of all checkpoints of the same instance, by name."""
        paths: dict[bytes, Path] = {}
        for held in self.store.list_checkpoints():
            if (held.id.job_index, held.id.number) == (wanted.job_index, wanted.number):
                for number, segment in enumerate(held.segments):
                    paths[segment.name] = self.store.path_of_checkpoint(held) / str(number)
        return paths

    def _build(
        self,
        checkpoint_id: CheckpointId,
        owner: str,
        sandbox: Path,
        fill: Callable[[Baseline, SegmentWriter], int],
        carrier: Carrier | None,
        stop: StopFlag,
        *,
        directory: str = "",
        on_read: Callable[[], object] = lambda: None,
    ) -> HeldCheckpoint:
        # Without this note, the changes of the task are unknown.
        recorded = read_sidecar(sandbox, Sidecar.CHECKPOINT, Baseline)
        baseline = recorded or Baseline({})
        with self._begin(is_first_copy=bool(directory)) as archive:
            changes_bytes = fill(baseline, archive)
            directory_bytes = archive.size_bytes
            if carrier is not None:
                pack_carried(carrier, baseline, archive)
            on_read()
            digest, changes_digest = _sync_and_hash(archive, changes_bytes, stop)
            held = replace(
                _describe(checkpoint_id, owner, digest, archive),
                directory=directory,
                changes_digest=b"" if recorded is None else changes_digest,
                changes_bytes=changes_bytes,
                had_conflicts=baseline.had_conflicts,
                carried_bytes=archive.size_bytes - directory_bytes,
            )
            self.store.publish_checkpoint(archive.directory, held)
        return held

    @contextmanager
    def _begin(self, *, is_first_copy: bool = False) -> Iterator[SegmentWriter]:
        def find_free() -> Size:
            return Size(shutil.disk_usage(draft).free - self._reserve_bytes)

        with self.store.draft() as draft:
            draft.mkdir()
            find_room = find_free if is_first_copy else self._find_room
            with closing(SegmentWriter(draft, find_room)) as archive:
                yield archive


def _find_carrier(
    listing: Listing,
    plan: CheckpointPlan,
    stop: StopFlag,
    bytes_max: int | None,
    known: Mapping[bytes, Path] | None = None,
) -> Carrier | None:
    """Return the carrier of the results outside the directory, or None if they stay behind."""
    # Without anything saved, the next attempt begins anew. In a gang, another member may save.
    if not plan.carries_results or not (listing.entries or plan.is_taken_after_success):
        return None
    if bytes_max is None:
        bytes_max = shutil.disk_usage(listing.sandbox).total
    return Carrier(listing.sandbox, plan.directory, stop, bytes_max, known)


def _describe(
    checkpoint_id: CheckpointId, owner: str, digest: bytes, archive: SegmentWriter
) -> HeldCheckpoint:
    segments = tuple(archive.segments)
    return HeldCheckpoint(
        checkpoint_id, owner, digest, archive.size_bytes, len(segments), segments=segments
    )


def _add_file(listing: Listing, archive: SegmentWriter, stop: StopFlag, path: str) -> None:
    stop.check()
    entry = listing.entries[path]
    file = listing.open(path)
    try:
        info = os.fstat(file)
        if info.st_size != entry.size_bytes:
            raise StillChanging
        archive.add_file(file, info, name_segment(listing.sandbox, entry))
    finally:
        os.close(file)


def _sync_and_hash(
    archive: SegmentWriter, changes_bytes: int, stop: StopFlag
) -> tuple[bytes, bytes]:
    """Return the digests of an archive and of its first part, while the disk writes the archive."""
    digest = hashlib.sha256()
    with ThreadPoolExecutor(1, thread_name_prefix="checkpoint-sync") as pool:
        synced = pool.submit(archive.sync)
        changes_digest = digest.digest()
        left_bytes = changes_bytes
        numbers = range(len(archive.segments))
        for chunk in read_segments(archive.directory, numbers, archive.size_bytes):
            stop.check()
            changes = chunk[:left_bytes]
            digest.update(changes)
            if changes:
                changes_digest = digest.digest()
                left_bytes -= len(changes)
            digest.update(chunk[len(changes) :])
        synced.result()
    return digest.digest(), changes_digest
