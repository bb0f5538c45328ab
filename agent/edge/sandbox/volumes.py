"""Creates, links and destroys persistent volumes.

Their directories are `volumes/roles/<role>/<persistence id>` in the work directory, as in Mesos,
with spaces for the slashes of a role. For each, a file below `made/` records the fence of the
volume that exists there. Destroyed volumes are moved to `trash/` first, and unexpected files to
`aside/`.
"""

import asyncio
import contextlib
import os
import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import structlog

from agent.edge.sandbox.sandboxes import PASSABLE, PRIVATE
from agent.effects import LinkVolumes
from agent.events import VolumesGone, VolumesLinked
from agent.launcher.durable_files import sync_folder
from agent.volumes.planning import Step, plan
from trimast.edge.fatal import start_critical_task
from trimast.model.resource_kind import VolumeName
from trimast.model.volume import HeldVolume, VolumeRecord

log = structlog.get_logger()

Owner = tuple[int, int]
"""Uid and gid."""
_NEW: Final = ".new"
_FOLDER: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class VolumeMissing(Exception):
    """The text names the volume and its directory."""


class Volumes:
    """Works in one thread, in order. So a link to a volume waits until the volume is created.

    Args:
        root: created with the first volume.
    """

    def __init__(self, root: Path, on_event: Callable[[VolumesGone | VolumesLinked], None]) -> None:
        self._root = root
        self._on_event = on_event
        self._linking: set[asyncio.Task[None]] = set()
        self._pool = ThreadPoolExecutor(1, thread_name_prefix="volumes")
        self._removing = ThreadPoolExecutor(1, thread_name_prefix="trash")

    def open(self) -> None:
        """Start to empty the trash from before a restart."""
        self._removing.submit(self._empty_trash)

    def reconcile(self, records: tuple[VolumeRecord, ...]) -> None:
        """Create or destroy volumes, as each record says. Idempotent."""
        # Queued at once, so that a later link finds the volume.
        done = self._pool.submit(self.reconcile_now, records)

        async def tell() -> None:
            gone = await asyncio.wrap_future(done)
            if gone:
                self._on_event(VolumesGone(gone))

        self._telling = start_critical_task(tell())

    def reconcile_now(self, records: tuple[VolumeRecord, ...]) -> tuple[HeldVolume, ...]:
        """Runs in the thread. Returns the volumes that were destroyed, as ordered."""
        gone: list[HeldVolume] = []
        for record in records:
            try:
                self._reconcile_one(record)
            except (OSError, ValueError) as error:
                # Masters repeat the order when the agent reconnects.
                log.error("volume_not_reconciled", **_names(record.volume), error=str(error))
                continue
            if record.is_doomed:
                gone.append(record.volume)
        return tuple(gone)

    def link(self, sandbox: Path, wanted: list[tuple[str, VolumeName]], owner: Owner) -> None:
        """Blocks until the links exist. Raises VolumeMissing, OSError."""
        if wanted:
            self._pool.submit(self._link_all, sandbox, wanted, owner).result()

    def link_soon(self, sandbox: Path, order: LinkVolumes) -> None:
        """Link volumes into the sandbox of an executor, whose owner may then write to them."""
        done = self._pool.submit(self._try_to_link, sandbox, list(order.volumes))

        async def tell() -> None:
            why_not = await asyncio.wrap_future(done)
            self._on_event(VolumesLinked(order.key, order.fence, why_not))

        task = start_critical_task(tell())
        self._linking.add(task)
        task.add_done_callback(self._linking.discard)

    def close(self) -> None:
        self._pool.shutdown()
        self._removing.shutdown(wait=False, cancel_futures=True)

    # In the thread.

    def _try_to_link(self, sandbox: Path, wanted: list[tuple[str, VolumeName]]) -> str:
        """Returns why it failed; "" if it did not."""
        try:
            owner = sandbox.stat()
            self._link_all(sandbox, wanted, (owner.st_uid, owner.st_gid))
        except (VolumeMissing, OSError, ValueError) as error:
            return str(error)
        return ""

    def _link_all(self, sandbox: Path, wanted: list[tuple[str, VolumeName]], owner: Owner) -> None:
        for role, volume in wanted:
            place = self._place("roles", role, volume.persistence_id)
            note = self._place("made", role, volume.persistence_id)
            if not (place.is_dir() and note.is_file()):
                raise VolumeMissing(
                    f"persistent volume {volume.persistence_id!r} of role {role!r} does not exist:"
                    f" {place} was removed, or could not be created"
                )
            _put_link(sandbox, volume.container_path, place, owner)
            os.chown(place, *owner, follow_symlinks=False)

    def _reconcile_one(self, record: VolumeRecord) -> None:
        volume = record.volume
        place = self._place("roles", volume.role, volume.persistence_id)
        note = self._place("made", volume.role, volume.persistence_id)
        match plan(record, _fence_in(note), _has_files(place)):
            case Step.KEEP | Step.FORGET:
                return
            case Step.MISS:
                log.error("volume_missing", **_names(volume), path=str(place))
            case Step.REMOVE:
                self._move(place, "trash", volume)
                _remove(note)
                log.info("volume_destroyed", **_names(volume), path=str(place))
                self._removing.submit(self._empty_trash)
            case Step.MAKE_ANEW:
                aside = self._move(place, "aside", volume)
                log.warning("files_moved_aside", **_names(volume), path=str(aside))
                self._make(volume, place, note)
            case Step.MAKE:
                self._make(volume, place, note)

    def _make(self, volume: HeldVolume, place: Path, note: Path) -> None:
        self._make_folders(place.parent)
        place.mkdir(PRIVATE, exist_ok=True)
        sync_folder(place)
        sync_folder(place.parent)
        self._make_folders(note.parent)
        new = self._root / _NEW
        with open(new, "w", encoding="ascii") as file:
            file.write(str(volume.fence))
            file.flush()
            os.fsync(file.fileno())
        os.rename(new, note)
        sync_folder(note.parent)
        log.info("volume_made", **_names(volume), path=str(place))

    def _move(self, place: Path, where: str, volume: HeldVolume) -> Path:
        """Move a directory away atomically, if it exists. Durable when this returns."""
        folder = self._root / where
        self._make_folders(folder)
        count = 0
        while os.path.lexists(target := folder / f"{volume.fence}-{count}"):
            count += 1
        with contextlib.suppress(FileNotFoundError):
            os.rename(place, target)
            sync_folder(place.parent)
            sync_folder(folder)
        return target

    def _make_folders(self, folder: Path) -> None:
        missing = [f for f in (folder, *folder.parents) if not f.exists()]
        for each in reversed(missing):
            each.mkdir(PASSABLE, exist_ok=True)
            sync_folder(each.parent)

    def _empty_trash(self) -> None:
        with contextlib.suppress(FileNotFoundError):
            for entry in list(os.scandir(self._root / "trash")):
                try:
                    shutil.rmtree(entry.path)
                except OSError as error:
                    log.warning("trash_not_removed", path=entry.path, error=str(error))

    def _place(self, where: str, role: str, persistence_id: str) -> Path:
        return self._root / where / role.replace("/", " ") / persistence_id


def _put_link(sandbox: Path, path: str, place: Path, owner: Owner) -> None:
    """Create a symlink in a sandbox, without following links that an executor has made."""
    folder = os.open(sandbox, _FOLDER)
    try:
        *parents, name = path.split("/")
        for parent in parents:
            is_new = _make_folder(folder, parent)
            inner = os.open(parent, _FOLDER, dir_fd=folder)
            os.close(folder)
            folder = inner
            if is_new:
                os.fchown(folder, *owner)
        if not _leads_to(folder, name, place):
            os.symlink(place, name, dir_fd=folder)
    finally:
        os.close(folder)


def _make_folder(folder: int, name: str) -> bool:
    """False if the name exists already."""
    try:
        os.mkdir(name, dir_fd=folder)
    except FileExistsError:
        return False
    return True


def _leads_to(folder: int, name: str, place: Path) -> bool:
    """Whether the link exists already, from an earlier task of the same executor."""
    try:
        return os.readlink(name, dir_fd=folder) == str(place)
    except OSError:
        return False


def _fence_in(note: Path) -> int | None:
    try:
        return int(note.read_text(encoding="ascii"))
    except FileNotFoundError:
        return None
    except ValueError as error:
        raise OSError(f"{note} does not contain a number: {error}") from error


def _has_files(place: Path) -> bool | None:
    try:
        with os.scandir(place) as entries:
            return any(True for _ in entries)
    except FileNotFoundError:
        return None


def _remove(note: Path) -> None:
    note.unlink(missing_ok=True)
    sync_folder(note.parent)


def _names(volume: HeldVolume) -> dict[str, str | int]:
    return {"role": volume.role, "persistence_id": volume.persistence_id, "fence": volume.fence}
