"""Names scheduled backups, and keeps them in directories and buckets.

The location of a backup is a URL if it is in a store, and a path if it is on one machine. Functions
that use a store block. See docs/decisions/0093-backups-in-stores.md.
"""

import os
import re
import shutil
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from operator import attrgetter
from pathlib import Path
from typing import BinaryIO, Final

import structlog
from msgspec import Struct

from trimast.model.jobs.results import normalize_store
from trimast.process.mounts import is_on_network_file_system
from trimast.replication.recovery.backup_file import (
    BackupHeader,
    BackupRefused,
    read_parts,
    write_backup,
)
from trimast.stores.errors import StoreError
from trimast.stores.mount_cache import describe_listing_delay
from trimast.stores.result_store import FILE_SCHEME, Bucket, open_bucket

log = structlog.get_logger()

_SUFFIX: Final = ".backup"
_DRAFT_SUFFIX: Final = ".partial"
_DISK_CHARS: Final = 12
_TIME_FORMAT: Final = "%Y%m%dT%H%M%SZ"
_NAME_END: Final = re.compile(r"-(\d{8}T\d{6}Z)(?:\.(\d{1,20})\.([\w-]{1,12}))?\.backup\Z")
_LOG_ORDER: Final = attrgetter("index", "made_at")
"""Orders the backups of one cluster even if a clock was wrong. A restore raises the index too."""


class _BackupName(Struct, frozen=True):
    """The parts of the name of a scheduled backup.

    Attributes:
        made_at: The time by the clock of its master, as text that sorts.
        index: The index of its last log entry; 0 if its name has none.
        disk: The start of the disk id of its master; "" if its name has none.
    """

    key: str
    cluster: str
    made_at: str
    index: int
    disk: str


class Download(Struct, frozen=True):
    """A backup that was read from a store.

    Attributes:
        alternatives: The URL of the newest backup of each other disk with this cluster name, by
            its short id. It is empty if the user has named the backup.
        warning: Why this may not be the newest backup, or "".
    """

    url: str
    alternatives: Mapping[str, str]
    warning: str

    def check_unambiguous(self, header: BackupHeader) -> None:
        """Raise BackupRefused if the store has backups of masters that this one does not know."""
        disks = _disks_of(header).values()
        foreign = [url for disk, url in self.alternatives.items() if disk not in disks]
        if foreign:
            raise BackupRefused(
                "the store has backups of different sets of masters: two clusters are called "
                f"{header.cluster_id}, or it was restored, or masters were replaced; name one "
                f"(the first has the highest log index): {', '.join([self.url, *foreign])}"
            )


class BackupDirectory:
    """A directory with the methods of a `Bucket`. They raise OSError."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def list_keys(self) -> list[str]:
        return os.listdir(self._path)

    def read(self, key: str) -> Iterator[bytes]:
        return read_parts(self._path / key)

    def write(self, key: str, _size: int, chunks: Iterable[bytes]) -> None:
        # The directory is never created, because its file system may not be mounted.
        write_backup(self._path / key, iter(chunks), overwrite=True, on_progress=lambda _: None)

    def delete(self, key: str) -> None:
        (self._path / key).unlink(missing_ok=True)  # Masters may share the directory.


def name_backup(header: BackupHeader) -> str:
    """Return the name of a scheduled backup. The names of one cluster sort by time."""
    made_at = datetime.fromtimestamp(header.made_at_ms / 1000, UTC)
    disk = _disks_of(header)[header.made_by]
    return f"{header.cluster_id}-{made_at:{_TIME_FORMAT}}.{header.index}.{disk}{_SUFFIX}"


def name_failed_backup(header: BackupHeader, reason: str) -> str:
    """Return the name under which a master keeps its last backup that failed for this reason."""
    disk = _disks_of(header)[header.made_by]
    return f"{header.cluster_id}-{reason}.{disk}{_SUFFIX}"


def _disks_of(header: BackupHeader) -> dict[str, str]:
    """Return the short disk id of each master. These are random, unlike the cluster's name."""
    members = {**header.configuration.departed, **header.configuration.members}
    return {name: member.disk_id[:_DISK_CHARS] for name, member in members.items()}


def locate_file(path: Path) -> str:
    """Return the location of a file. A network file system counts as a store."""
    if is_on_network_file_system(path):
        return f"{FILE_SCHEME}{path}"
    return str(path)


def delete_drafts(store: BackupDirectory | Bucket, header: BackupHeader) -> None:
    """Delete what interrupted backups of this cluster have left. Raises OSError or StoreError."""
    drafts = (key for key in store.list_keys() if key.endswith(_DRAFT_SUFFIX))
    for name in _select_own((key.removesuffix(_DRAFT_SUFFIX) for key in drafts), header):
        store.delete(name.key + _DRAFT_SUFFIX)


def delete_oldest(store: BackupDirectory | Bucket, latest: BackupHeader, *, kept: int) -> None:
    """Delete all but `kept` scheduled backups of a cluster. Raises OSError or StoreError.

    Args:
        latest: The header of the backup that was just written, which always stays.
    """
    for key in _list_earlier(store, latest)[kept - 1 :]:
        store.delete(key)


def limit_disk_usage(path: Path, latest: BackupHeader) -> None:
    """Delete earlier backups in a directory, until as much is free as all take. Raises OSError.

    Each backup has its own copy of the files of jobs, so that a large model would soon leave no
    room for uploads and for the next backup. Newer backups stay first, and `latest` always.
    """
    directory = BackupDirectory(path)
    sizes = {key: (path / key).stat().st_size for key in _list_earlier(directory, latest)}
    latest_bytes = (path / name_backup(latest)).stat().st_size
    usable_bytes = shutil.disk_usage(path).free + sum(sizes.values()) + latest_bytes
    left_bytes = usable_bytes // 2 - latest_bytes
    for key, size_bytes in sizes.items():
        if size_bytes <= left_bytes:
            left_bytes -= size_bytes
        else:
            log.warning("backup_deleted_early", backup=key, remedy="give backup_dir more space")
            directory.delete(key)


def _list_earlier(store: BackupDirectory | Bucket, latest: BackupHeader) -> list[str]:
    """Return the other scheduled backups of a cluster, newest first."""
    others = _select_own(set(store.list_keys()) - {name_backup(latest)}, latest)
    return [name.key for name in sorted(others, key=_LOG_ORDER, reverse=True)]


def _select_own(keys: Iterable[str], header: BackupHeader) -> list[_BackupName]:
    """Return the backups that the masters in this header have written."""
    disks = _disks_of(header).values()
    names = filter(None, map(_parse_name, keys))
    return [name for name in names if name.cluster == header.cluster_id and name.disk in disks]


def upload_backup(
    path: Path,
    url: str,
    header: BackupHeader,
    *,
    kept: int,
    credentials: Mapping[str, str] | None = None,
) -> str:
    """Copy a backup to a store, delete the oldest there, and return the URL of the copy.

    Args:
        credentials: See `Bucket`.

    Raises:
        BackupRefused: The store does not have the backup.
    """
    try:
        store = Bucket(url, credentials) if credentials else _open_store(url)
        store.write(path.name, path.stat().st_size, read_parts(path))
    except (StoreError, OSError) as error:
        raise BackupRefused(f"cannot upload to {url}: {error}") from error
    try:
        delete_drafts(store, header)
        delete_oldest(store, header, kept=kept)
    except (StoreError, OSError) as error:
        # Buckets for backups often forbid deletion, and a retry would only add another backup.
        log.warning("old_backups_not_deleted", store=url, error=str(error))
    return f"{url}/{path.name}"


def download_backup(url: str, cluster: str | None, copy: BinaryIO) -> Download:
    """Write a stored backup to `copy`.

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
    alternatives: dict[str, str] = {}
    warning = ""
    try:
        parent, _, key = store_url.rpartition("/")
        is_bucket_name = parent.endswith(":/")
        if key.endswith(_SUFFIX) and not is_bucket_name:
            store_url = parent
        else:
            names = _list_backups(store_url, cluster)
            newest = _choose_newest(store_url, names)
            key = newest.key
            if delay := describe_listing_delay(store_url):
                warning = f"there may be a newer backup{delay}; to be sure, mount the store anew"
            for name in sorted(names, key=_LOG_ORDER):
                if name.disk not in {"", newest.disk}:
                    alternatives[name.disk] = f"{store_url}/{name.key}"
        copy.writelines(_open_store(store_url).read(key))
        copy.flush()
    except (StoreError, OSError) as error:
        raise BackupRefused(f"{url} cannot be read: {error}") from error
    return Download(f"{store_url}/{key}", alternatives, warning)


def _list_backups(url: str, wanted: str | None) -> list[_BackupName]:
    clusters: dict[str, list[_BackupName]] = {}
    for key in sorted(_open_store(url).list_keys()):
        if name := _parse_name(key):
            clusters.setdefault(name.cluster, []).append(name)
    if not clusters:
        delay = describe_listing_delay(url)
        raise BackupRefused(
            f"{url} has no scheduled backups{delay}; name the masters' backup_store"
        )
    if wanted is None and len(clusters) == 1:
        [wanted] = clusters
    if wanted is None or wanted not in clusters:
        newest = (max(names, key=_LOG_ORDER) for names in clusters.values())
        choices = ", ".join(f"{url}/{backup.key}" for backup in newest)
        raise BackupRefused(f"{url} has backups of {', '.join(clusters)}; name one: {choices}")
    return clusters[wanted]


def _choose_newest(url: str, names: list[_BackupName]) -> _BackupName:
    """Return the one with the highest index, or raise BackupRefused if another may be newer."""
    newest = max(names, key=_LOG_ORDER)
    now = datetime.now(UTC).strftime(_TIME_FORMAT)
    # Another disk may belong to another cluster, whose indexes cannot be compared with these.
    rivals = [
        name.key
        for name in names
        if name.disk != newest.disk and newest.made_at < name.made_at <= now
    ]
    if rivals:
        raise BackupRefused(
            f"the latest backup in {url} does not have the highest log index, so a clock was wrong "
            f"or two clusters have this name; name one: {url}/{newest.key}, {url}/{max(rivals)}"
        )
    return newest


def _parse_name(key: str) -> _BackupName | None:
    """Return None unless this is the name of a scheduled backup."""
    match = _NAME_END.search(key)
    if match is None:
        return None
    return _BackupName(
        key=key,
        cluster=key[: match.start()],
        made_at=match[1],
        index=int(match[2] or 0),
        disk=match[3] or "",
    )


def _open_store(url: str) -> BackupDirectory | Bucket:
    if url.startswith(FILE_SCHEME):
        return BackupDirectory(Path(url.removeprefix(FILE_SCHEME)))
    return open_bucket(url)
