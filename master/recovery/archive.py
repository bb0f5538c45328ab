"""The contents of a backup, and their order in its file.

The chunks in the file (`replication/recovery/backup_file.py`) are those of the registry's snapshot,
followed by attachments: the key that unseals the certificate authority and the secrets, the audit
log, the files of jobs, and a code that authenticates all of that. If the cluster has a recovery
key, the whole file is encrypted.
"""

import hashlib
import hmac
import math
import zlib
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import suppress
from itertools import batched
from pathlib import Path
from typing import Final

from msgspec import msgpack

from trimast.master.content.references import find_references_blocking
from trimast.master.content.store import is_name_of
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.state import JobsState
from trimast.master.registry.snapshot import RegistrySnapshot
from trimast.master.server.registry_codec import snapshot_chunks
from trimast.model.ids import JobName
from trimast.model.releases import FeatureGate
from trimast.model.value import Value
from trimast.replication.recovery.backup_file import BackupHeader, BackupRefused, backup_parts

CONTENT_DIRECTORY: Final = "content"
"""The directory in a master's data directory that has the files of jobs."""
NO_SECRETS_KEY: Final = (
    "the backup has secrets but not their key: give the restored masters the same key file"
    " (--secrets-key), or set the secrets again"
)
_PIECE_BYTES: Final = 1024 * 1024
_LINES_PER_PIECE: Final = 1_000
_NAMED_MAX: Final = 20


class SealKey(Value, tag=True):
    key: bytes


class FilePiece(Value, tag=True):
    """A piece of the file with this name. The pieces of one file are consecutive."""

    name: str
    data: bytes


class AuditPiece(Value, tag=True):
    """Consecutive lines of the audit log, compressed with zlib."""

    data: bytes


class AuthenticationCode(Value, tag=True):
    """The last chunk, which is the result of `begin_authentication` after all other chunks."""

    code: bytes


decode_attachment: Final = msgpack.Decoder(
    SealKey | FilePiece | AuditPiece | AuthenticationCode
).decode


def begin_authentication(key: bytes, header: BackupHeader) -> hmac.HMAC:
    """Return the HMAC of a header. Each chunk is one MessagePack value, and so needs no length."""
    position = (header.index, header.term, header.configuration.number)
    origin = (header.cluster_id, header.made_at_ms, header.made_by)
    return hmac.new(key, msgpack.encode((position, origin)), "sha256")


class ArchiveWriter:
    """Produces the bytes of one backup.

    Args:
        seal_key: The key that unseals the authority and the secrets, or None if there is none.
        read_audit_log: See `AuditLog.lines_until`.

    Attributes:
        recipient: The key for which the backup is encrypted, or "".
        incomplete_jobs: The jobs whose files the backup lacks, known once all parts are read.
        corrupt_files: The files that do not have their digest, known then too.

    Raises:
        BackupRefused: A backup of this cluster could not be restored.
    """

    def __init__(
        self,
        header: BackupHeader,
        snapshot: RegistrySnapshot,
        seal_key: bytes | None,
        data_dir: Path,
        read_audit_log: Callable[[int], Iterable[bytes]],
    ) -> None:
        self._read_audit_log = read_audit_log
        self._header = header
        self._snapshot = snapshot
        is_needed = snapshot.header.authorities or snapshot.secrets or snapshot.variables
        # In a backup that is not encrypted, the key would reveal the secrets.
        self._seal_key: bytes | None = None
        if is_needed and snapshot.backups.recipient:
            self._seal_key = seal_key
        self._content = data_dir / CONTENT_DIRECTORY
        self.recipient: Final = snapshot.backups.recipient
        self.incomplete_jobs: list[JobName] = []
        self.corrupt_files: list[Path] = []
        if snapshot.header.authorities and not self.recipient:
            raise BackupRefused(
                "the cluster has no recovery key to encrypt backups for; create one: "
                "trimast backup --new-key"
            )
        if snapshot.header.authorities and seal_key is None:
            raise BackupRefused(
                "the backup needs registry.key from the identity directory of a master"
            )

    def count_file_bytes(self) -> int:
        """Return the size of the files of jobs in a complete backup. This blocks."""
        return sum(self._measure(self._find_needed()).values())

    def parts(self, file_bytes_max: float = math.inf) -> Iterator[bytes]:
        """Return the bytes of the file. Read them in a thread, since that blocks.

        Args:
            file_bytes_max: Above this total, leave the largest files out; see `incomplete_jobs`.
        """
        chunks = self._chunks(file_bytes_max)
        if key := self._snapshot.agent_backups.find_key(self.recipient):
            chunks = _authenticate(chunks, begin_authentication(key, self._header))
        parts = backup_parts(self._header, chunks)
        if not self.recipient:
            return parts
        from trimast.master.recovery.encryption import (
            encrypt_parts,  # Most local clusters never need it.
        )

        return encrypt_parts(parts, self.recipient)

    def _chunks(self, file_bytes_max: float) -> Iterator[bytes]:
        lacking = self._find_needed()
        yield from snapshot_chunks(self._snapshot)
        if self._seal_key is not None:
            yield msgpack.encode(SealKey(self._seal_key))
        # Until then, the cluster may be rolled back to a release that cannot read this attachment.
        if self._snapshot.header.rules_version >= FeatureGate.BACKUPS_ON_AGENTS:
            lines = self._read_audit_log(self._header.index)
            for batch in batched(lines, _LINES_PER_PIECE, strict=False):
                yield msgpack.encode(AuditPiece(zlib.compress(b"".join(batch), zlib.Z_BEST_SPEED)))
        sizes = self._measure(lacking)
        total_bytes = 0
        for name in sorted(sizes, key=lambda name: sizes[name]):
            total_bytes += sizes[name]
            if total_bytes > file_bytes_max:
                break
            is_intact = yield from self._attach(name)
            if is_intact:
                del lacking[name]
        self.incomplete_jobs = sorted({job for jobs in lacking.values() for job in jobs})

    def _find_needed(self) -> dict[str, list[JobName]]:
        return files_needed_by(self._snapshot.jobs)

    def _measure(self, names: Iterable[str]) -> dict[str, int]:
        """Return the size of each of these files that this master has."""
        sizes = {}
        for name in names:
            with suppress(FileNotFoundError):
                sizes[name] = (self._content / name).stat().st_size
        return sizes

    def _attach(self, name: str) -> Generator[bytes, None, bool]:
        """Yield the chunks of a file, and return whether it exists and has its digest."""
        try:
            file = (self._content / name).open("rb")
        except FileNotFoundError:
            return False
        digest = hashlib.sha256()
        with file:
            while True:
                data = file.read(_PIECE_BYTES)
                digest.update(data)
                yield msgpack.encode(FilePiece(name, data))  # An empty file needs a piece too.
                if len(data) < _PIECE_BYTES:
                    break
        is_intact = is_name_of(name, digest.hexdigest())
        if not is_intact:
            self.corrupt_files.append(self._content / name)
        return is_intact


def _authenticate(chunks: Iterator[bytes], code: hmac.HMAC) -> Iterator[bytes]:
    for chunk in chunks:
        code.update(chunk)
        yield chunk
    yield msgpack.encode(AuthenticationCode(code.digest()))


def files_needed_by(jobs: Iterable[JobRecord]) -> dict[str, list[JobName]]:
    """Return each needed file by its name, with the unfinished jobs that depend on it."""
    state = JobsState()
    for job in jobs:
        state.restore(job)
    references = find_references_blocking(state)
    return {name: references.list_jobs(state, name) for name in references.owners}


def format_incomplete(jobs: list[JobName]) -> str:
    """Return the sentence that names the jobs whose files a backup lacks."""
    more = ""
    if len(jobs) > _NAMED_MAX:
        more = f" and {len(jobs) - _NAMED_MAX} more"
    return (
        "the backup lacks the files of these jobs, which would have to be submitted again after a "
        f"restore: {', '.join(jobs[:_NAMED_MAX])}{more}"
    )
