"""The checkpoints that an agent holds.

Each is a directory with segments and a record. It is built in the trash, and renamed once all of
it is durable. So a crash leaves a whole checkpoint or none.
"""

import errno
import hashlib
import os
import shutil
from collections.abc import Generator, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import structlog
from msgspec import DecodeError, json

from trimast.agent.checkpoints.archive import Baseline, check_unchanged, pack
from trimast.agent.checkpoints.segments import SegmentWriter, read_segments
from trimast.agent.core.tasks.task import FullDisk
from trimast.agent.sandbox.contents import Note, read_note
from trimast.agent.sandbox.fetcher.transfer import StopFlag
from trimast.agent.sandbox.sandboxes import PRIVATE, owner_of
from trimast.agent.sandbox.trash import TRASH, empty_trash, remove_trees
from trimast.model.jobs.checkpoints import CheckpointId, CheckpointPlan, CheckpointSource
from trimast.model.value import Value
from trimast.process.durable_files import DISK_FULL_ERRNOS, replace_file, sync_directory

log = structlog.get_logger()

_RECORD: Final = "record.v1"
_DAMAGE_ERRNOS: Final = {errno.ENOENT, errno.EIO, errno.EACCES, errno.EBADMSG, errno.EUCLEAN}


class HeldCheckpoint(Value):
    """The record of a checkpoint on this agent.

    Attributes:
        digest, size_bytes: The SHA-256 and the size of its archive.
        directory: Its path in the sandbox from which it was taken, or "" for a copy.
        changes_digest, changes_bytes, had_conflicts: As in `TakenCheckpoint`; unset for a copy.
    """

    id: CheckpointId
    owner: str
    digest: bytes
    size_bytes: int
    segment_count: int
    directory: str = ""
    changes_digest: bytes = b""
    changes_bytes: int = 0
    had_conflicts: bool = False


class CheckpointStorage:
    """Any thread may call the methods. Those that use the disk block, and raise OSError.

    Args:
        reserve_bytes: The free space that copies must leave.
    """

    def __init__(self, root: Path, reserve_bytes: int = 0) -> None:
        self._root = root
        self._reserve_bytes = reserve_bytes
        self._held: dict[CheckpointId, HeldCheckpoint] = {}

    def load(self) -> None:
        """Find the checkpoints from before a restart, and delete the unfinished ones."""
        if not self._root.exists():
            return
        sync_directory(self._root)  # The last process may have been killed right after a rename.
        empty_trash(self._root)
        for path in list(self._root.glob(f"*/{_RECORD}")):
            try:
                held = json.decode(path.read_bytes(), type=HeldCheckpoint)
            except (OSError, DecodeError) as error:
                log.error("checkpoint_damaged", path=str(path.parent), error=str(error))
                if isinstance(error, DecodeError):
                    # It would be in nobody's disk account, and in the way of an intact copy.
                    remove_trees([str(path.parent)])
            else:
                self._held[held.id] = held

    def find(self, checkpoint_id: CheckpointId) -> HeldCheckpoint | None:
        return self._held.get(checkpoint_id)

    def list_held(self) -> list[HeldCheckpoint]:
        return list(self._held.values())

    def path_of(self, held: HeldCheckpoint) -> Path:
        parts = (held.id.job_index, held.id.number, held.id.attempt, held.id.fence)
        return self._root / ".".join(map(str, parts))

    def read(self, held: HeldCheckpoint) -> Generator[bytes]:
        """Yield an archive. One that is damaged is deleted, so that nobody keeps waiting for it."""
        try:
            yield from read_segments(self.path_of(held), held.segment_count, held.size_bytes)
        except OSError as error:
            if error.errno in _DAMAGE_ERRNOS and held.id in self._held:
                log.error("checkpoint_damaged", path=str(self.path_of(held)), error=str(error))
                self.delete(held)
            raise

    def take(
        self,
        sandbox: Path,
        plan: CheckpointPlan,
        stop: StopFlag,
        bytes_max: int | None = None,
        full_disk: FullDisk | None = None,
    ) -> HeldCheckpoint:
        """Keep the checkpoint of a task that has exited, unless that was done before a restart."""
        if held := self.find(plan.id):
            return held
        if full_disk is not None:
            check_unchanged(sandbox, plan.directory, full_disk)
        if bytes_max is None:
            bytes_max = shutil.disk_usage(sandbox).total  # A sparse file can have any size.
        # Without this note, the changes of the task are unknown.
        recorded = read_note(sandbox, Note.CHECKPOINT, Baseline)
        baseline = recorded or Baseline({})
        with self._begin() as archive:
            changes_bytes = pack(
                sandbox, plan.directory, baseline, archive, stop, bytes_max=bytes_max
            )
            digest, changes_digest = _sync_and_hash(archive, changes_bytes, stop)
            held = HeldCheckpoint(
                id=plan.id,
                owner=owner_of(sandbox),
                digest=digest,
                size_bytes=archive.size_bytes,
                segment_count=archive.count,
                directory=plan.directory,
                changes_digest=b"" if recorded is None else changes_digest,
                changes_bytes=changes_bytes,
                had_conflicts=baseline.had_conflicts,
            )
            self._commit(archive.directory, held)
        return held

    def add_copy(self, source: CheckpointSource, owner: str, chunks: Iterable[bytes]) -> None:
        """Keep the archive of another agent, unless its chunks raise an exception."""
        with self._begin() as archive:
            for chunk in chunks:
                archive.require_room(source.size_bytes - archive.size_bytes)
                archive.write(chunk)
            archive.sync()
            held = HeldCheckpoint(source.id, owner, source.digest, source.size_bytes, archive.count)
            self._commit(archive.directory, held)

    def delete(self, held: HeldCheckpoint) -> None:
        if self._held.pop(held.id, None) is not None:
            path = self._choose_trash_path()
            try:
                os.rename(self.path_of(held), path)
            except OSError as error:
                if error.errno in DISK_FULL_ERRNOS:
                    self._held[held.id] = held  # It keeps counting, and is deleted later.
                raise
            empty_trash(self._root, path.name)

    @contextmanager
    def _begin(self) -> Iterator[SegmentWriter]:
        self._root.mkdir(PRIVATE, exist_ok=True)
        draft = self._choose_trash_path()
        draft.mkdir(parents=True)
        try:
            with closing(SegmentWriter(draft, self._reserve_bytes)) as archive:
                yield archive
        finally:
            empty_trash(self._root, draft.name)

    def _commit(self, draft: Path, held: HeldCheckpoint) -> None:
        replace_file(draft / _RECORD, json.encode(held), draft=draft / "new", sync=True)
        os.rename(draft, self.path_of(held))
        sync_directory(self._root)
        sync_directory(self._root.parent)
        self._held[held.id] = held

    def _choose_trash_path(self) -> Path:
        return self._root / TRASH / os.urandom(8).hex()


def _sync_and_hash(
    archive: SegmentWriter, changes_bytes: int, stop: StopFlag
) -> tuple[bytes, bytes]:
    """Return the digests of an archive and of its first part, while the disk writes the archive."""
    digest = hashlib.sha256()
    with ThreadPoolExecutor(1, thread_name_prefix="checkpoint-sync") as pool:
        synced = pool.submit(archive.sync)
        changes_digest = digest.digest()
        left_bytes = changes_bytes
        for chunk in read_segments(archive.directory, archive.count, archive.size_bytes):
            stop.check()
            changes = chunk[:left_bytes]
            digest.update(changes)
            if changes:
                changes_digest = digest.digest()
                left_bytes -= len(changes)
            digest.update(chunk[len(changes) :])
        synced.result()
    return digest.digest(), changes_digest
