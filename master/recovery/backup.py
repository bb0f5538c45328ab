"""Reads and verifies backups, and makes one from the data directory of a stopped master."""

import hashlib
import hmac
import os
import sys
import tempfile
import zlib
from collections.abc import Generator, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Final

import click
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from msgspec import DecodeError, Struct, msgpack
from msgspec.structs import replace

from trimast.auth.authority import Authority, NoAuthority, Seal
from trimast.auth.identity_directory import TlsFilesRefused
from trimast.auth.recovery_key import derive_authentication_key, expects_authentication
from trimast.master.auth.audit import AuditLog
from trimast.master.auth.secret_cipher import SecretCipher
from trimast.master.content.store import is_name_of
from trimast.master.migrations.old_data import OLD_BACKUP
from trimast.master.recovery.archive import (
    ArchiveWriter,
    AuditPiece,
    AuthenticationCode,
    FilePiece,
    SealKey,
    begin_authentication,
    decode_attachment,
    files_needed_by,
)
from trimast.master.recovery.backup_stores import download_backup
from trimast.master.recovery.data_directories import (
    Failed,
    InspectedDirectory,
    InvalidUsage,
    count_records,
    registry_after,
)
from trimast.master.recovery.encryption import decrypt_parts, is_encrypted, read_keys
from trimast.master.registry.snapshot import capture
from trimast.master.registry.state import RegistryState
from trimast.master.server.registry_codec import SnapshotDecoder
from trimast.model.access import AuthorityRecord
from trimast.model.ids import JobName
from trimast.model.jobs.results import is_in_store
from trimast.model.releases import OLDEST_DATA_VERSION
from trimast.model.units import format_mib
from trimast.net.grpc.messages import BadMessage
from trimast.process.clock import wall_ms
from trimast.replication.recovery.backup_file import (
    BackupFile,
    BackupHeader,
    BackupInfo,
    BackupRefused,
    write_backup,
)
from trimast.replication.recovery.inspection import READ_ERRORS, Findings

LACKS_AUTHENTICATION: Final = (
    "may be forged: the backups for this recovery key have an authentication code, and it has none"
)
_TEMPORARY_ON_DISK: Final = "/var/tmp"
"""/tmp is often in memory, which may be too small for a backup."""


class VerifiedBackup(Struct, frozen=True):
    """A backup that has passed every test that a restore depends on.

    Attributes:
        authorities: The unsealed authorities of `state`, in the same order.
        files: The digests of the files of jobs that are in the backup and intact.
        incomplete_jobs: The unfinished jobs that need other files.
        registry_chunks: The number of chunks before the attachments.
        seal_key: The key that unseals the secrets of `state`, or b"" if the backup lacks it.
        size_bytes: Its size as it is stored.
        is_authenticated: Whether a recovery key has proven that a master has made it.
        is_suspect: Whether it is not authenticated, although the recovery key says it should be.
    """

    file: BackupFile
    info: BackupInfo
    is_encrypted: bool
    state: RegistryState
    authorities: tuple[Authority, ...]
    files: frozenset[str]
    incomplete_jobs: list[JobName]
    registry_chunks: int
    seal_key: bytes
    size_bytes: int
    is_authenticated: bool = False
    is_suspect: bool = False

    @property
    def ca_fingerprint(self) -> str:
        """The SHA-256 of the signing authority's certificate, as OpenSSL prints it; or ""."""
        if not self.authorities:
            return ""
        certificate = x509.load_pem_x509_certificate(self.authorities[0].certificate_pem)
        return certificate.fingerprint(SHA256()).hex(":").upper()

    def read_audit_log(self) -> bytes:
        """Return the lines of the audit log, or b"" if the backup has none."""
        chunks = islice(self.file.chunks(), self.registry_chunks, None)
        pieces = (
            piece for piece in map(decode_attachment, chunks) if isinstance(piece, AuditPiece)
        )
        return b"".join(zlib.decompress(piece.data) for piece in pieces)

    def read_files(self) -> Generator[FilePiece]:
        """Yield the pieces of the files of jobs. Close the generator, since it may own a thread."""
        for chunk in islice(self.file.chunks(), self.registry_chunks, None):
            piece = decode_attachment(chunk)
            if isinstance(piece, FilePiece) and piece.name in self.files:
                yield piece


@contextmanager
def open_backup(
    location: str, key_file: str, cluster: str | None = None
) -> Iterator[VerifiedBackup]:
    """Decrypt and verify a backup. Each pass decrypts it again, so no plaintext reaches a disk.

    Args:
        location: A path, the URL of a backup, or the URL of a store for its newest backup.
        cluster: The cluster whose newest backup is wanted, if a store has several.

    Raises:
        Failed: The backup cannot be restored.
    """
    with ExitStack() as stack:
        try:
            if is_in_store(location):
                backup = _open_stored(stack, location, key_file, cluster)
            else:
                backup = _open_file(Path(location), key_file, name=location)
        except OSError as error:
            raise Failed(f"{location} cannot be read: {error.strerror}") from error
        except BackupRefused as error:
            raise Failed(str(error)) from error
        yield backup


def _open_stored(stack: ExitStack, url: str, key_file: str, cluster: str | None) -> VerifiedBackup:
    directory = os.environ.get("TMPDIR")
    if not directory and os.access(_TEMPORARY_ON_DISK, os.W_OK):
        directory = _TEMPORARY_ON_DISK
    copy = stack.enter_context(tempfile.TemporaryFile(dir=directory))  # noqa: SIM115
    download = download_backup(url, cluster, copy)
    click.echo(f"downloaded {download.url}", err=True)
    if download.warning:
        click.echo(f"warning: {download.warning}", err=True)
    path = Path(f"/proc/self/fd/{copy.fileno()}")
    try:
        backup = _open_file(path, key_file, name=download.url)
    except BackupRefused as error:
        if not download.alternatives:
            raise
        # The key may be that of another cluster with the same name.
        others = ", ".join(download.alternatives.values())
        raise BackupRefused(f"{error}; the newest backups of other masters: {others}") from error
    download.check_unambiguous(backup.info.header)
    return backup


def _open_file(path: Path, key_file: str, *, name: str) -> VerifiedBackup:
    file = BackupFile(path, name=name)
    is_age = is_encrypted(path)
    keys: list[str] = []
    if is_age:
        keys = read_keys(name, key_file)
        file = BackupFile(path, name=name, read=partial(decrypt_parts, keys=keys, name=name))
    backup = _verify(name, file, is_age=is_age, size_bytes=path.stat().st_size)
    if backup.authorities and not is_age:
        # Masters never write such a file. Either its owner has decrypted it, or it is forged.
        keys = read_keys(name, key_file, is_required=False)
    return _authenticate(name, backup, keys)


def _authenticate(location: str, backup: VerifiedBackup, keys: list[str]) -> VerifiedBackup:
    """Return the backup with the verdict on its origin. Raises BackupRefused if it is forged."""
    if not keys:
        return backup
    header = backup.info.header
    codes = [begin_authentication(derive_authentication_key(key), header) for key in keys]
    last_chunk = b""
    for chunk in backup.file.chunks():
        for code in codes:
            code.update(last_chunk)
        last_chunk = chunk
    try:
        claimed = msgpack.decode(last_chunk, type=AuthenticationCode)
    except DecodeError:
        is_suspect = bool(backup.authorities) and any(map(expects_authentication, keys))
        return replace(backup, is_suspect=is_suspect)
    if not any(hmac.compare_digest(code.digest(), claimed.code) for code in codes):
        raise BackupRefused(
            f"{location} was not made by a master of the cluster with this recovery key: its "
            "authentication code is wrong; use another backup, and distrust the source of this one"
        )
    return replace(backup, is_authenticated=True)


def _verify(location: str, file: BackupFile, *, is_age: bool, size_bytes: int) -> VerifiedBackup:
    info = file.check()
    decoder = SnapshotDecoder()
    registry_chunks = 0
    seal_key = b""
    digests: dict[str, hashlib._Hash] = {}
    try:
        for chunk in file.chunks():
            if not decoder.is_complete:
                decoder.take(chunk)
                registry_chunks += 1
            elif isinstance(attachment := decode_attachment(chunk), SealKey):
                seal_key = attachment.key
            elif isinstance(attachment, FilePiece):
                digests.setdefault(attachment.name, hashlib.sha256()).update(attachment.data)
        if not decoder.is_complete:
            raise BadMessage("it is incomplete")
    except (BadMessage, ValueError) as error:
        raise BackupRefused(f"{location}: the registry in it cannot be read: {error}") from error
    state = decoder.state
    if state.rules_version < OLDEST_DATA_VERSION:
        raise BackupRefused(f"{location} {OLD_BACKUP}")
    files = frozenset(
        name for name, digest in digests.items() if is_name_of(name, digest.hexdigest())
    )
    needed = files_needed_by(state.jobs.records.values())
    incomplete = sorted({job for name, jobs in needed.items() if name not in files for job in jobs})
    authorities = _unseal(location, state.access.authorities, seal_key)
    return VerifiedBackup(
        file=file,
        info=info,
        is_encrypted=is_age,
        state=state,
        authorities=authorities,
        files=files,
        incomplete_jobs=incomplete,
        registry_chunks=registry_chunks,
        seal_key=seal_key,
        size_bytes=size_bytes,
    )


def _unseal(source: str, records: tuple[AuthorityRecord, ...], key: bytes) -> tuple[Authority, ...]:
    """Return the authorities, which may have expired, or raise BackupRefused."""
    try:
        authorities = tuple(
            Authority.load(record.certificate_pem, Seal(key).open(record.sealed_key))
            for record in records
        )
    except (TlsFilesRefused, NoAuthority, ValueError) as error:
        raise BackupRefused(
            f"{source} lacks the key of the cluster's certificate authority, which a restore needs"
        ) from error
    return authorities


def back_up_directory(
    found: InspectedDirectory, identity: Path, out: Path, *, overwrite: bool
) -> tuple[BackupHeader, list[JobName]]:
    """Write a backup of all entries that this disk knows to be committed.

    Return its header, and the jobs whose files it lacks.

    Args:
        identity: The identity directory of the master, if the cluster has certificates.

    Raises:
        Failed: The directory is damaged, or the backup cannot be written.
        InvalidUsage: The directory is in use, or the file already exists.
    """
    if found.in_use:
        raise InvalidUsage(
            f"{found.path} is in use by a running master; make the backup there: "
            "trimast backup --any --master HOST:PORT --out FILE"
        )
    findings = found.findings
    if not findings.is_sound or findings.log is None or findings.identity is None:
        raise Failed(f"{found.path} is damaged, or holds no log; see: trimast inspect {found.path}")
    header, state = _header_and_state(findings, found.path)
    try:
        if state.access.has_authority:
            seal_key: bytes | None = Seal.in_directory(identity).key
        else:
            seal_key = SecretCipher(lambda: None, None, found.path.absolute().parent).find_key()
        _unseal(str(identity), state.access.authorities, seal_key or b"")
        audit_log = AuditLog(found.path)
        writer = ArchiveWriter(header, capture(state), seal_key, found.path, audit_log.lines_until)
        write_backup(out, writer.parts(), overwrite=overwrite, on_progress=_show_progress)
    except TlsFilesRefused as error:
        raise InvalidUsage(f"{error}; name the master's directory with --identity") from error
    except BackupRefused as error:
        raise InvalidUsage(str(error)) from error
    except OSError as error:
        path = error.filename
        if error.filename in {None, f"{out}.partial"}:
            path = out
        raise Failed(f"{path}: {error.strerror}") from error
    if sys.stderr.isatty():
        click.echo("\r\033[K", err=True, nl=False)
    return header, writer.incomplete_jobs


def _header_and_state(findings: Findings, path: Path) -> tuple[BackupHeader, RegistryState]:
    assert findings.log is not None
    assert findings.identity is not None
    index = findings.log.commit_index
    try:
        state = registry_after(findings, index)
    except READ_ERRORS as error:
        raise Failed(f"{path}: the registry cannot be read: {error}") from error
    header = BackupHeader(
        cluster_id=findings.identity.cluster_id,
        configuration=findings.configuration,
        index=index,
        term=findings.term_at(index) or 0,
        made_at_ms=wall_ms(),
        made_by=findings.identity.replica_id,
        contents=count_records(state).as_fields(),
    )
    return header, state


def _show_progress(size_bytes: int) -> None:
    if sys.stderr.isatty():
        click.echo(f"\r{format_mib(size_bytes)}", err=True, nl=False)
