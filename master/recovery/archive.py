"""The contents of a backup, and their order in its file.

The chunks in the file (`replication/recovery/backup_file.py`) are those of the registry's snapshot,
followed by attachments: the key that unseals the certificate authority and the secrets, and the
files of jobs. If the cluster has a recovery key, the whole file is encrypted.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import msgpack

from trimast.master.content.store import content_of
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.snapshot import RegistrySnapshot
from trimast.master.server.registry_codec import snapshot_chunks
from trimast.model.ids import JobName
from trimast.model.value import Value
from trimast.replication.recovery.backup_file import BackupHeader, BackupRefused, backup_parts

CONTENT_DIRECTORY: Final = "content"
"""The directory in a master's data directory that has the files of jobs."""
NO_SECRETS_KEY: Final = (
    "the backup has secrets but not their key: give the restored masters the same key file"
    " (--secrets-key), or set the secrets again"
)
_PIECE_BYTES: Final = 1024 * 1024
SCHEDULED_JOB_BYTES_MAX: Final = 128 * 1024 * 1024
SCHEDULED_BYTES_MAX: Final = 1024 * 1024 * 1024
"""The limits for files in scheduled backups, of which many are kept on the disk of the log."""
_NAMED_MAX: Final = 20


class SealKey(Value, tag=True):
    key: bytes


class FilePiece(Value, tag=True):
    """A piece of the file with this name. The pieces of one file are consecutive."""

    name: str
    data: bytes


decode_attachment: Final = msgpack.Decoder(SealKey | FilePiece).decode


class ArchiveWriter:
    """Produces the bytes of one backup.

    Args:
        seal_key: The key that unseals the authority and the secrets, or None if there is none.

    Attributes:
        recipient: The key for which the backup is encrypted, or "".
        incomplete_jobs: The jobs whose files this master lacks, known once all parts are read.
        omitted_jobs: The jobs whose files are too large for a scheduled backup, known then too.

    Raises:
        BackupRefused: A backup of this cluster could not be restored.
    """

    def __init__(
        self,
        header: BackupHeader,
        snapshot: RegistrySnapshot,
        seal_key: bytes | None,
        data_dir: Path,
    ) -> None:
        self._header = header
        self._snapshot = snapshot
        is_needed = snapshot.access.has_authority or snapshot.secrets
        # In a backup that is not encrypted, the key would reveal the secrets.
        self._seal_key: bytes | None = None
        if is_needed and snapshot.backups.recipient:
            self._seal_key = seal_key
        self._content = data_dir / CONTENT_DIRECTORY
        self.recipient: Final = snapshot.backups.recipient
        self.incomplete_jobs: list[JobName] = []
        self.omitted_jobs: list[JobName] = []
        if snapshot.access.has_authority and not self.recipient:
            raise BackupRefused(
                "the cluster has no recovery key to encrypt backups for; create one: "
                "trimast backup --new-key"
            )
        if snapshot.access.has_authority and seal_key is None:
            raise BackupRefused(
                "the backup needs registry.key from the identity directory of a master"
            )

    def parts(self, *, is_scheduled: bool = False) -> Iterator[bytes]:
        """Return the bytes of the file. Read them in a thread, since that blocks."""
        parts = backup_parts(self._header, self._chunks(is_scheduled=is_scheduled))
        if not self.recipient:
            return parts
        from trimast.master.recovery.encryption import (
            encrypt_parts,  # Most local clusters never need it.
        )

        return encrypt_parts(parts, self.recipient)

    def _chunks(self, *, is_scheduled: bool) -> Iterator[bytes]:
        needed = files_needed_by(job for job, _ in self._snapshot.jobs)
        if is_scheduled:
            needed = self._omit_large_jobs(needed)
        yield from snapshot_chunks(self._snapshot)
        if self._seal_key is not None:
            yield msgpack.encode(SealKey(self._seal_key))
        lacking: set[JobName] = set()
        for name, jobs in needed.items():
            try:
                file = (self._content / name).open("rb")
            except FileNotFoundError:
                lacking.update(jobs)
                continue
            with file:
                yield msgpack.encode(FilePiece(name, file.read(_PIECE_BYTES)))  # It may be empty.
                while data := file.read(_PIECE_BYTES):
                    yield msgpack.encode(FilePiece(name, data))
        self.incomplete_jobs = sorted(lacking)

    def _omit_large_jobs(self, needed: dict[str, list[JobName]]) -> dict[str, list[JobName]]:
        """Return the files of the jobs that fit into the limits, beginning with the smallest."""
        sizes_by_job: dict[JobName, dict[str, int]] = {}
        for name, jobs in needed.items():
            size = 0
            with suppress(FileNotFoundError):
                size = (self._content / name).stat().st_size
            for job in jobs:
                sizes_by_job.setdefault(job, {})[name] = size
        kept: dict[str, list[JobName]] = {}
        left_bytes = SCHEDULED_BYTES_MAX
        for job, sizes in sorted(sizes_by_job.items(), key=lambda item: sum(item[1].values())):
            added_bytes = sum(size for name, size in sizes.items() if name not in kept)
            if added_bytes > min(left_bytes, SCHEDULED_JOB_BYTES_MAX):
                self.omitted_jobs.append(job)
            else:
                left_bytes -= added_bytes
                kept.update((name, needed[name]) for name in sizes)
        return kept


def files_needed_by(jobs: Iterable[JobRecord]) -> dict[str, list[JobName]]:
    """Return the unfinished jobs that need each file, by the file's name."""
    needed: dict[str, list[JobName]] = {}
    for job in jobs:
        if job.ended_at_ms is not None:
            continue
        for name in content_of(job):
            needed.setdefault(name, []).append(job.info.name)
    return needed


def format_incomplete(jobs: list[JobName]) -> str:
    """Return the sentence that names the jobs whose files a backup lacks."""
    more = ""
    if len(jobs) > _NAMED_MAX:
        more = f" and {len(jobs) - _NAMED_MAX} more"
    return (
        "the backup lacks the files of these jobs, which would have to be submitted again after a "
        f"restore: {', '.join(jobs[:_NAMED_MAX])}{more}"
    )
