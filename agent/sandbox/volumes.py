"""Creates, links and destroys persistent volumes.

Their directories are `volumes/roles/<role>/<persistence id>` in the work directory, as in Mesos,
with spaces for the slashes of a role. For each, a file below `made/` records the fence of the
volume that exists there. Destroyed volumes are moved to `trash/` first, and unexpected files to
`aside/`. A volume is reported as destroyed only when its last file is gone. After a handover, a
file below `users/` names the user whose disk account has the volume.

The task of a job gets only the directory `data` inside its volume. Whatever owner and mode an image
gives that, the directory around it keeps other users out.

A volume is destroyed only after a committed command, and never because the masters do not know it.
Otherwise a cluster that was restored from a backup would destroy the newer volumes.
"""

import asyncio
import contextlib
import os
import threading
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path
from typing import Final

import structlog

from trimast.agent.core.effects import LinkVolumes
from trimast.agent.core.events import VolumesGone, VolumesLinked
from trimast.agent.core.users import IMAGE_UIDS
from trimast.agent.core.volumes import Step, plan
from trimast.agent.sandbox.sandboxes import PASSABLE, PRIVATE
from trimast.agent.sandbox.trash import remove_trees
from trimast.auth.principal import current_user, working_for
from trimast.model.agent import HeldVolume, VolumeRecord
from trimast.model.jobs.process_options import VolumeMount
from trimast.model.jobs.volumes import VOLUME_ROLE, parse_volume_id
from trimast.model.resource_kind import VolumeName, locate_volume
from trimast.process.background_tasks import BackgroundTasks
from trimast.process.durable_files import DISK_FULL_ERRNOS, replace_file, sync_directory
from trimast.process.fair_threads import FairThreads
from trimast.process.user_paths import (
    change_owners,
    make_directory,
    open_beneath,
    open_directory,
    shift_owners,
)

log = structlog.get_logger()

Owner = tuple[int, int]
"""A uid and a gid."""
_Change = Future[tuple[HeldVolume, ...]]
DATA: Final = "data"
DELETION_RETRY_S: Final = 10.0
_NEW: Final = ".new"
_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class VolumeMissing(Exception):
    """A persistent volume does not exist. The message names the volume and its directory."""


class _TrashFull(Exception):
    """The disk has no room for the trash, or for another name in it."""


class Volumes:
    """The persistent volumes. Linking a volume awaits its creation.

    A volume belongs to a role, so creating and deleting it counts toward the share of that role.
    Handing a volume over may visit all of its files, and takes a thread of the task's user.

    Args:
        root: The volumes' directory, which is created with the first volume.
        find_former_uids: Returns the uids that the user of a uid had before.
        image_uids: The uids from which each user gets a block for images.
    """

    def __init__(
        self,
        root: Path,
        on_event: Callable[[VolumesGone | VolumesLinked], None],
        find_former_uids: Callable[[int], set[int]] = lambda _uid: set(),
        image_uids: range = range(0),
    ) -> None:
        self._image_uids = image_uids
        self._find_former_uids = find_former_uids
        self._root = root
        self._on_event = on_event
        self._reports = BackgroundTasks()
        self._lock = threading.Lock()
        """Held for one short change, because volumes share parent directories and a draft file."""
        self._last_changes: dict[tuple[str, str], _Change] = {}
        """The last change of each role and persistence id, until it is reported."""
        self._destroying: set[HeldVolume] = set()
        # With one thread for each share, the changes of a volume happen in order.
        self._changing = FairThreads("volumes", 1, current_user=current_user)
        self._removing = FairThreads("trash", 2, current_user=current_user)
        self._handing_over = FairThreads("hand-over", current_user=current_user)

    def open(self) -> None:
        """Start to empty the trash from before a restart."""
        self._removing.submit(self._empty_trash)

    def reconcile(self, records: tuple[VolumeRecord, ...]) -> None:
        """Create or destroy volumes, as each record says. Idempotent."""
        for record in records:
            volume = record.volume
            if volume in self._destroying:
                continue
            with working_for(_share_of(volume)):
                change = self._changing.submit(self.reconcile_now, (record,))
                self._last_changes[volume.role, volume.persistence_id] = change
                if record.is_doomed:
                    self._destroying.add(volume)
                self._reports.start(self._complete_change(record, change))

    def reconcile_now(self, records: tuple[VolumeRecord, ...]) -> tuple[HeldVolume, ...]:
        """Reconcile in a worker thread, and return the volumes that were destroyed."""
        destroyed: list[HeldVolume] = []
        for record in records:
            try:
                self._reconcile_despite_full_disk(record)
            except (OSError, ValueError) as error:
                # Masters repeat the order when the agent reconnects.
                log.error("volume_not_reconciled", **_log_fields(record.volume), error=str(error))
                continue
            if record.is_doomed:
                destroyed.append(record.volume)
        return tuple(destroyed)

    def link(self, sandbox: Path, wanted: list[tuple[str, VolumeName]], owner: Owner) -> None:
        """Link volumes into a sandbox, in a worker thread. Raises VolumeMissing, OSError."""
        if not wanted:
            return
        for role, volume in wanted:
            if change := self._last_changes.get((role, volume.persistence_id)):
                change.result()
        with self._lock:
            self._link_all(sandbox, wanted, owner)
        self._hand_over_all(wanted, owner)

    def attach(self, mount: VolumeMount, owner: Owner, sandbox: Path | None) -> Path:
        """Give a user a named volume, in a worker thread, and return the parent of its `DATA`.

        Args:
            sandbox: Where to link it, or None for a container, whose files keep their owners.

        Raises:
            VolumeMissing, OSError: It does not exist, or cannot be used.
        """
        parsed = parse_volume_id(mount.volume_id)
        if parsed is None:
            raise VolumeMissing(f"its volume at {mount.path} has been deleted")
        key, _ = parsed
        if change := self._last_changes.get((VOLUME_ROLE, mount.volume_id)):
            change.result()
        volume_path = self._path("roles", VOLUME_ROLE, mount.volume_id)
        marker = self._path("made", VOLUME_ROLE, mount.volume_id)
        if not (marker.is_file() and os.path.lexists(volume_path / DATA)):
            raise VolumeMissing(
                f"its volume {key.name} is missing from {self._root}; bring it back, or give up its"
                f" data: trimast volume delete {key.name} --instance {key.number}"
            )
        self._convert_files(volume_path, owner)
        _hand_over_data(volume_path, owner)
        self._hand_over(volume_path, owner, keeps_files=sandbox is None)
        if sandbox is not None:
            _create_link(sandbox, mount.path, volume_path / DATA, owner)
        return volume_path

    def path_of(self, role: str, persistence_id: str) -> Path:
        return self._path("roles", role, persistence_id)

    def record_user(self, volume_id: str, user: str) -> None:
        """Charge a named volume to a user, who differs from its creator after a handover.

        This blocks. After a failure, which is logged, the next task repeats it.
        """
        if not user or self._read_user(VOLUME_ROLE, volume_id) in ("", user):
            return
        note = self._path("users", VOLUME_ROLE, volume_id)
        try:
            with self._lock:
                self._make_directories(note.parent)
                replace_file(note, user.encode(), draft=self._root / _NEW, sync=True)
        except OSError as error:
            log.warning("volume_user_not_recorded", path=str(note), error=str(error))

    def list_users(self) -> dict[Path, str]:
        """Return the directory of each volume with its user, or with "" for a framework's volume.

        This blocks. The result is empty if the disk fails.
        """
        try:
            paths = list(self._root.glob("roles/*/*"))
        except OSError:
            return {}
        return {path: self._read_user(path.parent.name, path.name) for path in paths}

    def list_doomed(self) -> set[Path]:
        """Return the former directory of each volume whose files are being deleted."""
        return {self.path_of(volume.role, volume.persistence_id) for volume in self._destroying}

    def _read_user(self, role: str, volume_id: str) -> str:
        parsed = parse_volume_id(volume_id)
        if parsed is None or role != VOLUME_ROLE:
            return ""
        with contextlib.suppress(OSError):
            return self._path("users", role, volume_id).read_text("utf-8", "replace")
        key, _ = parsed
        return key.owner

    def link_soon(self, sandbox: Path, order: LinkVolumes, user: str) -> None:
        """Link volumes into the sandbox of a user's executor, which may then write to them."""
        with working_for(user):
            self._reports.start(self._report_link(sandbox, order))

    def close(self) -> None:
        """Finish the current changes. The masters repeat the others after a restart."""
        self._reports.cancel()
        self._removing.cancel_submitted()
        self._changing.cancel_submitted()
        self._changing.shutdown()

    async def _complete_change(self, record: VolumeRecord, change: _Change) -> None:
        """Await a change. Repeat a deletion until it has freed the space, and then report it."""
        volume = record.volume
        destroyed = await asyncio.wrap_future(change)
        name = (volume.role, volume.persistence_id)
        if self._last_changes.get(name) is change:
            del self._last_changes[name]
        if not record.is_doomed:
            return
        while not destroyed:
            await asyncio.sleep(DELETION_RETRY_S)
            destroyed = await self._changing.run(self.reconcile_now, (record,))
        while not await self._removing.run(self._empty_trash, f"{volume.fence}-*"):
            log.error("volume_not_deleted", **_log_fields(volume), path=str(self._root / "trash"))
            await asyncio.sleep(DELETION_RETRY_S)
        self._destroying.remove(volume)
        self._on_event(VolumesGone((volume,)))

    async def _report_link(self, sandbox: Path, order: LinkVolumes) -> None:
        failure = None
        try:
            await self._handing_over.run(self._link_for_executor, sandbox, list(order.volumes))
        except (VolumeMissing, OSError, ValueError) as error:
            failure = str(error)
        self._on_event(VolumesLinked(order.key, order.fence, failure))

    # The methods below run in worker threads.

    def _link_for_executor(self, sandbox: Path, wanted: list[tuple[str, VolumeName]]) -> None:
        info = sandbox.stat()
        self.link(sandbox, wanted, (info.st_uid, info.st_gid))

    def _link_all(self, sandbox: Path, wanted: list[tuple[str, VolumeName]], owner: Owner) -> None:
        for role, volume in wanted:
            volume_path = self._path("roles", role, volume.persistence_id)
            marker = self._path("made", role, volume.persistence_id)
            if not (volume_path.is_dir() and marker.is_file()):
                raise VolumeMissing(
                    f"persistent volume {volume.persistence_id!r} of role {role!r} does not exist:"
                    f" {volume_path} was removed, or could not be created"
                )
            _create_link(sandbox, volume.container_path, volume_path, owner)

    def _convert_files(self, volume_path: Path, owner: Owner) -> None:
        """Give a task the files of the previous one, whose uid differs after a job's handover.

        The uid also changes when the agent gets `image_uids`.
        """
        former_uid = volume_path.stat().st_uid
        if former_uid in (os.geteuid(), owner[0]):
            return
        if former_uid in self._image_uids and owner[0] in self._image_uids:
            # Inside the container, each file keeps its owner.
            shift_owners(volume_path, range(former_uid, former_uid + IMAGE_UIDS), owner[0])
        elif owner[0] != os.geteuid():  # Root needs no change, and could not give the files back.
            change_owners(volume_path, {former_uid}, owner)

    def _hand_over_all(self, wanted: list[tuple[str, VolumeName]], owner: Owner) -> None:
        for role, volume in wanted:
            self._hand_over(self._path("roles", role, volume.persistence_id), owner)

    def _hand_over(self, volume_path: Path, owner: Owner, *, keeps_files: bool = False) -> None:
        """Give a user the volume, and the files that they have written with an earlier uid."""
        is_new_owner = volume_path.stat().st_uid != owner[0]
        if is_new_owner and not keeps_files and (former_uids := self._find_former_uids(owner[0])):
            change_owners(volume_path, former_uids, owner)
        # This comes last, so that an interrupted change is repeated.
        os.chown(volume_path, *owner, follow_symlinks=False)

    def _reconcile_despite_full_disk(self, record: VolumeRecord) -> None:
        try:
            with self._lock:
                self._reconcile_one(record)
        except _TrashFull:
            self._delete_in_place(record.volume)

    def _delete_in_place(self, volume: HeldVolume) -> None:
        """Delete a volume without creating anything. Only changes of the same share wait for it."""
        volume_path = self._path("roles", volume.role, volume.persistence_id)
        remove_trees([str(volume_path)])
        if os.path.lexists(volume_path):
            raise OSError(f"{volume_path} cannot be deleted")
        sync_directory(volume_path.parent)
        # This comes last, so that an interrupted deletion is repeated.
        _remove(self._path("made", volume.role, volume.persistence_id))
        log.info("volume_destroyed", **_log_fields(volume), path=str(volume_path))

    def _move_to_trash(self, volume_path: Path, volume: HeldVolume) -> None:
        try:
            self._move(volume_path, "trash", volume)
        except OSError as error:
            if error.errno in DISK_FULL_ERRNOS:
                raise _TrashFull from error
            raise

    def _reconcile_one(self, record: VolumeRecord) -> None:
        volume = record.volume
        volume_path = self._path("roles", volume.role, volume.persistence_id)
        marker = self._path("made", volume.role, volume.persistence_id)
        match plan(record, _read_fence(marker), _has_files(volume_path)):
            case Step.KEEP | Step.FORGET:
                return
            case Step.MISS:
                log.error("volume_missing", **_log_fields(volume), path=str(volume_path))
            case Step.REMOVE:
                self._path("users", volume.role, volume.persistence_id).unlink(missing_ok=True)
                self._move_to_trash(volume_path, volume)
                _remove(marker)
                log.info("volume_destroyed", **_log_fields(volume), path=str(volume_path))
            case Step.MAKE_ANEW:
                aside = self._move(volume_path, "aside", volume)
                log.warning("files_moved_aside", **_log_fields(volume), path=str(aside))
                self._make(volume, volume_path, marker)
            case Step.MAKE:
                self._make(volume, volume_path, marker)

    def _make(self, volume: HeldVolume, volume_path: Path, marker: Path) -> None:
        self._make_directories(volume_path.parent)
        volume_path.mkdir(PRIVATE, exist_ok=True)
        if volume.role == VOLUME_ROLE:
            (volume_path / DATA).mkdir(exist_ok=True)
            sync_directory(volume_path / DATA)
        sync_directory(volume_path)
        sync_directory(volume_path.parent)
        self._make_directories(marker.parent)
        replace_file(marker, str(volume.fence).encode(), draft=self._root / _NEW, sync=True)
        log.info("volume_created", **_log_fields(volume), path=str(volume_path))

    def _move(self, volume_path: Path, where: str, volume: HeldVolume) -> Path:
        """Move a directory away atomically, if it exists. Durable when this returns."""
        directory = self._root / where
        self._make_directories(directory)
        count = 0
        while os.path.lexists(target := directory / f"{volume.fence}-{count}"):
            count += 1
        with contextlib.suppress(FileNotFoundError):
            os.rename(volume_path, target)
            sync_directory(volume_path.parent)
            sync_directory(directory)
        return target

    def _make_directories(self, directory: Path) -> None:
        missing = [f for f in (directory, *directory.parents) if not f.exists()]
        for path in reversed(missing):
            path.mkdir(PASSABLE, exist_ok=True)
            sync_directory(path.parent)

    def _empty_trash(self, pattern: str = "*") -> bool:
        """Delete the matching names in the trash, and return whether they are gone."""
        try:
            paths = [str(path) for path in (self._root / "trash").glob(pattern)]
            if paths:
                remove_trees(paths)
        except OSError as error:
            log.warning("volume_trash_not_emptied", error=str(error))
            return False
        return not any(map(os.path.lexists, paths))

    def _path(self, where: str, role: str, persistence_id: str) -> Path:
        return self._root / locate_volume(role, persistence_id, tree=where)


def list_job_volumes(root: Path) -> tuple[str, ...]:
    """Return the ids of the named volumes below the volumes' directory."""
    return tuple(sorted(marker.name for marker in (root / "made" / VOLUME_ROLE).glob("*")))


def _hand_over_data(volume_path: Path, owner: Owner) -> None:
    """Let `DATA` follow its volume to a new owner, unless an image has given it to its own user."""
    former_uid = volume_path.stat().st_uid
    if former_uid == owner[0]:
        return
    parent = open_directory(volume_path)
    try:
        data = open_beneath(parent, DATA, _DIRECTORY)
    finally:
        os.close(parent)
    try:
        if os.fstat(data).st_uid == former_uid:
            os.fchown(data, *owner)
            os.fsync(data)
    finally:
        os.close(data)


def _share_of(volume: HeldVolume) -> str:
    """Return the top-level role, because a user may be free to invent roles below it."""
    if volume.role == VOLUME_ROLE and (parsed := parse_volume_id(volume.persistence_id)):
        return parsed[0].owner
    return volume.role.partition("/")[0]


def _create_link(sandbox: Path, path: str, volume_path: Path, owner: Owner) -> None:
    """Create a symlink in a sandbox, without following links that an executor has made."""
    directory = open_directory(sandbox)
    try:
        *parents, name = path.split("/")
        for parent in parents:
            is_new = make_directory(directory, parent)
            inner = open_beneath(directory, parent, _DIRECTORY)
            os.close(directory)
            directory = inner
            if is_new:
                os.fchown(directory, *owner)
        if not _links_to(directory, name, volume_path):
            os.symlink(volume_path, name, dir_fd=directory)
    finally:
        os.close(directory)


def _links_to(directory: int, name: str, volume_path: Path) -> bool:
    """Return whether the link already exists, from an earlier task of the same executor."""
    try:
        return os.readlink(name, dir_fd=directory) == str(volume_path)
    except OSError:
        return False


def _read_fence(marker: Path) -> int | None:
    try:
        return int(marker.read_text(encoding="ascii"))
    except FileNotFoundError:
        return None
    except ValueError as error:
        raise OSError(f"{marker} does not contain a number: {error}") from error


def _has_files(volume_path: Path) -> bool | None:
    try:
        with os.scandir(volume_path) as entries:
            return any(True for _ in entries)
    except FileNotFoundError:
        return None


def _remove(marker: Path) -> None:
    marker.unlink(missing_ok=True)
    sync_directory(marker.parent)


def _log_fields(volume: HeldVolume) -> dict[str, str | int]:
    return {"role": volume.role, "persistence_id": volume.persistence_id, "fence": volume.fence}
