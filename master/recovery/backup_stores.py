"""Names scheduled backups, and keeps them in directories and buckets.

The location of a backup is a URL if it is in a store, and a path if it is on one machine. Functions
that use a store block. See docs/decisions/0093-backups-in-stores.md.
"""

import hashlib
import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import BinaryIO, Final

import psutil
import structlog

from trimast.model.jobs.results import normalize_store
from trimast.replication.recovery.backup_file import BackupHeader, BackupRefused, write_backup
from trimast.stores.result_store import CHUNK_BYTES, FILE_SCHEME, Bucket, StoreError, open_bucket

log = structlog.get_logger()

_SUFFIX: Final = ".backup"
_MARKER_SUFFIX: Final = ".cluster"
_DRAFT_SUFFIX: Final = ".partial"
_TIME_AND_SUFFIX: Final = re.compile(r"\d{8}T\d{6}Z\.backup")
_NETWORK_FILE_SYSTEMS: Final = frozenset(
    {"beegfs", "ceph", "cifs", "fuse.glusterfs", "gpfs", "lustre", "nfs", "nfs4", "smb3"}
)


class BackupDirectory:
    """A directory with the methods of a `Bucket`. They raise OSError."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def list_keys(self) -> list[str]:
        return os.listdir(self._path)

    def read(self, key: str) -> Iterator[bytes]:
        with (self._path / key).open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                yield chunk

    def write(self, key: str, _size: int, chunks: Iterable[bytes]) -> None:
        # The directory is never created, because its file system may not be mounted.
        write_backup(self._path / key, iter(chunks), overwrite=True, on_progress=lambda _: None)

    def delete(self, key: str) -> None:
        (self._path / key).unlink(missing_ok=True)  # Masters may share the directory.


def name_backup(header: BackupHeader) -> str:
    """Return the name of a scheduled backup. The names of one cluster sort by time."""
    made_at = datetime.fromtimestamp(header.made_at_ms / 1000, UTC)
    return f"{header.cluster_id}-{made_at:%Y%m%dT%H%M%SZ}{_SUFFIX}"


def locate_file(path: Path) -> str:
    """Return the location of a file. A network file system counts as a store."""
    types = {mount.mountpoint: mount.fstype for mount in psutil.disk_partitions(all=True)}
    enclosing = (types[str(parent)] for parent in path.resolve().parents if str(parent) in types)
    if next(enclosing, "") in _NETWORK_FILE_SYSTEMS:
        return f"{FILE_SCHEME}{path}"
    return str(path)


def delete_drafts(store: BackupDirectory | Bucket, cluster: str) -> None:
    """Delete what interrupted backups of this cluster have left. Raises OSError or StoreError."""
    for key in store.list_keys():
        if key.endswith(_DRAFT_SUFFIX) and _cluster_of(key.removesuffix(_DRAFT_SUFFIX)) == cluster:
            store.delete(key)


def delete_oldest(store: BackupDirectory | Bucket, cluster: str, *, latest: str, kept: int) -> None:
    """Delete all but `kept` scheduled backups of a cluster. Raises OSError or StoreError.

    Args:
        latest: The backup that was just written. It stays even if a wrong clock has named others.
    """
    others = [key for key in store.list_keys() if _cluster_of(key) == cluster and key != latest]
    others.sort(reverse=True)
    for key in others[kept - 1 :]:
        store.delete(key)


def upload_backup(path: Path, url: str, cluster: str, *, recipient: str, kept: int) -> str:
    """Copy a backup to a store, delete the oldest there, and return the URL of the copy.

    Args:
        recipient: The public recovery key, which tells apart clusters that have the same name.

    Raises:
        BackupRefused: The store does not have the backup.
    """
    marker = f"{cluster}-{hashlib.sha256(recipient.encode()).hexdigest()[:16]}{_MARKER_SUFFIX}"
    try:
        store = _open_store(url)
        with suppress(StoreError):  # A bucket may forbid overwriting, and then deletion too.
            store.write(marker, len(recipient), [recipient.encode()])
        store.write(path.name, path.stat().st_size, BackupDirectory(path.parent).read(path.name))
    except (StoreError, OSError) as error:
        raise BackupRefused(f"cannot upload to {url}: {error}") from error
    try:
        _check_sole_user(store, cluster, marker)
        delete_drafts(store, cluster)
        delete_oldest(store, cluster, latest=path.name, kept=kept)
    except (StoreError, OSError) as error:
        # Buckets for backups often forbid deletion, and a retry would only add another backup.
        log.warning("old_backups_not_deleted", store=url, error=str(error))
    return f"{url}/{path.name}"


def _check_sole_user(store: BackupDirectory | Bucket, cluster: str, marker: str) -> None:
    """Raise StoreError if the oldest backups with this name may be the last of another cluster."""
    for key in store.list_keys():
        name, _, _ = key.rpartition("-")
        if name == cluster and key.endswith(_MARKER_SUFFIX) and key != marker:
            raise StoreError(
                f"a cluster {cluster} with another recovery key has used it; choose another store, "
                f"or delete {key} if those backups may expire"
            )


def download_backup(url: str, cluster: str | None, copy: BinaryIO) -> str:
    """Write a stored backup to `copy`, and return its URL.

    Args:
        url: That of a backup, or of a store for its newest backup.
        cluster: The cluster whose newest backup is wanted, or None if the store has only one.

    Raises:
        BackupRefused: There is no such backup, or it cannot be read.
    """
    try:
        store_url = normalize_store(url)
    except ValueError as error:
        raise BackupRefused(str(error)) from error
    try:
        parent, _, key = store_url.rpartition("/")
        is_bucket_name = parent.endswith(":/")
        if key.endswith(_SUFFIX) and not is_bucket_name:
            store_url = parent
        else:
            key = _find_newest(store_url, cluster)
        copy.writelines(_open_store(store_url).read(key))
        copy.flush()
    except (StoreError, OSError) as error:
        raise BackupRefused(f"{url} cannot be read: {error}") from error
    return f"{store_url}/{key}"


def _find_newest(url: str, wanted: str | None) -> str:
    newest: dict[str, str] = {}
    for key in sorted(_open_store(url).list_keys()):
        if cluster := _cluster_of(key):
            newest[cluster] = key
    if not newest:
        raise BackupRefused(f"{url} has no scheduled backups; name the masters' backup_store")
    if wanted is None and len(newest) == 1:
        [wanted] = newest
    if wanted is None or wanted not in newest:
        choices = ", ".join(f"{url}/{key}" for key in newest.values())
        raise BackupRefused(f"{url} has backups of {', '.join(newest)}; name one: {choices}")
    return newest[wanted]


def _cluster_of(key: str) -> str | None:
    """Return the cluster in the name of a scheduled backup, or None for any other name."""
    cluster, _, rest = key.rpartition("-")
    if not _TIME_AND_SUFFIX.fullmatch(rest):
        return None
    return cluster


def _open_store(url: str) -> BackupDirectory | Bucket:
    if url.startswith(FILE_SCHEME):
        return BackupDirectory(Path(url.removeprefix(FILE_SCHEME)))
    return open_bucket(url)
