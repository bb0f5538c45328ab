"""Pulls images within the room on the agent's disk, and charges unfinished ones to their users.

No manifest states the unpacked size of an image, and no quota holds podman. So a pull is measured
while it runs, and pauses at the reserve. It is undone unless the garbage collector makes room.
See docs/decisions/0144-who-pays-for-a-full-disk.md.
"""

import asyncio
import os
import secrets
import shutil
import time
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

import structlog
from msgspec import DecodeError, json

from trimast.agent.runtime.podman.client import Podman, PodmanFailed, Progress, StoreFull
from trimast.agent.runtime.podman.error_messages import list_copied_layers
from trimast.agent.runtime.podman.layers import Layer, measure_layer, read_store, write_image
from trimast.agent.sandbox.collector.collector import read_disk
from trimast.agent.sandbox.contents import Size, sum_by_user, sum_sizes
from trimast.agent.sandbox.disk_usage import measure_tree
from trimast.model.value import Value
from trimast.process.durable_files import replace_file

log = structlog.get_logger()

POLL_S: Final = 0.02
SIZE_INTERVAL_S: Final = 0.2
"""How often the size of a pull is estimated. Only the free space is read at every poll."""
PAUSE_S: Final = 5.0
"""How long the largest pull waits for room. The others must outlast its removal."""
LONG_PAUSE_S: Final = 20.0
CLEANUP_INTERVAL_S: Final = 5.0
RESUMABLE_S: Final = 600.0
"""How long the layers of a failed pull stay for its next try, while the disk has room."""


class ImageTooLarge(PodmanFailed):
    """A pull has reached the reserve of the agent's disk, and was undone.

    Attributes:
        has_filled_disk: Whether it has outrun its pause, so that other writes may have failed.
    """

    def __init__(self, name: str, *, has_filled_disk: bool = False) -> None:
        super().__init__(f"the image {name} does not fit on the agent's disk")
        self.has_filled_disk = has_filled_disk


class _Locations(NamedTuple):
    """Where podman writes, and whether each directory is on the agent's disk."""

    store: Path
    downloads: Path
    counts_store: bool
    counts_downloads: bool


class _Record(Value):
    """What a restarted agent needs to clean up after a pull."""

    user: str
    digests: frozenset[str] = frozenset()


@dataclass(slots=True, eq=False)
class _Pull:
    """A pull that is running, or whose layers may belong to no image.

    Attributes:
        key: The name of its record, and of the directory of its downloads.
        is_critical: Whether so little is free that writes of tasks are about to fail.
        has_lost_layers: Whether some of its layers were removed with those of another pull.
        saved_output: The output of podman that the record reflects.
        ended_s: When podman exited, on the monotonic clock.
    """

    key: str
    record: _Record
    progress: Progress = field(default_factory=Progress)
    size: Size = field(default_factory=Size)
    used_before: Size = field(default_factory=Size)
    image_id: str = ""
    lacks_room: bool = False
    is_critical: bool = False
    has_filled_disk: bool = False
    has_lost_layers: bool = False
    is_swept: bool = False
    saved_output: bytes = b""
    size_due_s: float = 0.0
    ended_s: float | None = None

    @property
    def digests(self) -> frozenset[str]:
        """The layers that it has begun to copy."""
        return self.record.digests | list_copied_layers(bytes(self.progress.errors))


class Puller:
    """The unfinished pulls of this agent.

    Args:
        directory: Holds a record of each. It is on the agent's disk.
        reserve: The room below which the agent accepts no tasks.
    """

    def __init__(self, podman: Podman, directory: Path, reserve: Size) -> None:
        self._podman = podman
        self._directory = directory
        # Half of the reserve may be ballast. Its few inodes would not last until the next reading.
        self._floor = Size(reserve.bytes // 2, 4 * reserve.files)
        self._margin = Size(*(amount // 4 for amount in self._floor))
        """What a pull may always take, since most add nothing, and what no pause may occupy."""
        self._locations: _Locations | None = None
        self._cleaning = asyncio.Lock()
        self._pulls: list[_Pull] = []
        for path in directory.glob("*.json"):
            with suppress(DecodeError):
                record = json.decode(path.read_bytes(), type=_Record)
                self._pulls.append(_Pull(path.stem, record, ended_s=time.monotonic()))

    def list_sizes(self) -> dict[str, Size]:
        """Return what the unfinished pulls of each user hold on the agent's disk."""
        return sum_by_user((pull.record.user, pull.size) for pull in self._pulls)

    async def pull(
        self, user: str, name: str, credentials: Path | None, present: Collection[str] | None
    ) -> str:
        """Pull an image by its full name, and return its id. Raises PodmanFailed, OSError.

        Args:
            present: The ids of the machine's images. If they are unknown, no image is removed.
        """
        pull = _Pull(f"trimast-pull-{secrets.token_hex(8)}", _Record(user))
        try:
            async with self._track(pull):
                image_id = await self._run(pull, name, credentials)
            if await self._remove_if_too_large(pull, present):
                raise ImageTooLarge(name, has_filled_disk=pull.has_filled_disk)
        except asyncio.CancelledError:
            await asyncio.shield(self._remove_if_too_large(pull, present))
            raise
        except (ImageTooLarge, StoreFull):
            # A cancellation could leave the layers in an image that nobody removes.
            await asyncio.shield(self.clean_up(is_urgent=True))
            raise
        except PodmanFailed:
            if pull.has_lost_layers:
                return await self.pull(user, name, credentials, present)
            raise
        digests = pull.digests
        for earlier in self._pulls:
            if earlier.ended_s is not None and earlier.digests <= digests:
                earlier.size = Size()  # Its layers now count with the image.
        return image_id

    async def keep_cleaning(self, is_disk_short: Callable[[], bool]) -> None:
        """Call `clean_up` periodically, until cancelled."""
        while True:
            await self.clean_up(is_urgent=is_disk_short())
            await asyncio.sleep(CLEANUP_INTERVAL_S)

    async def clean_up(self, *, is_urgent: bool) -> None:
        """Measure what pulls have left, and remove it if it is old or if that is urgent."""
        async with self._cleaning:
            ended = {pull: pull.ended_s for pull in self._pulls if pull.ended_s is not None}
            if not ended:
                return
            kept_s = 0.0 if is_urgent else RESUMABLE_S
            due = [pull for pull in ended if time.monotonic() - ended[pull] >= kept_s]
            try:
                locations = await self._locate()
                await self._sweep([pull for pull in ended if not pull.is_swept])
                try:
                    await self._remove_layers(due, locations, is_urgent=is_urgent)
                finally:
                    await self._review(ended, locations)
            except (PodmanFailed, OSError, DecodeError) as error:
                log.warning("pull_not_cleaned_up", reason=str(error))
                for pull in due:
                    pull.ended_s = time.monotonic()

    @asynccontextmanager
    async def _track(self, pull: _Pull) -> AsyncIterator[None]:
        """List a pull while it runs, and afterwards if it fails."""
        async with self._cleaning:  # Otherwise it could build on a layer that is being removed.
            self._pulls.append(pull)
        try:
            yield
            await self._delete_downloads(pull)
            await self._forget(pull)
        finally:
            pull.ended_s = time.monotonic()

    async def _run(self, pull: _Pull, name: str, credentials: Path | None) -> str:
        """Run podman until it exits, or until the disk lacks room."""
        locations = await self._locate()
        await asyncio.to_thread(self._prepare, pull, locations)
        downloads = locations.downloads / pull.key
        pulling = asyncio.create_task(
            self._podman.pull(name, credentials, downloads=downloads, progress=pull.progress)
        )
        try:
            while not pulling.done():
                await asyncio.wait([pulling], timeout=POLL_S)
                await asyncio.to_thread(self._measure, pull, locations)
                if pull.lacks_room:
                    with pull.progress.paused():
                        await self._wait_for_room(pull, locations)
                if pull.lacks_room and not pulling.done():
                    raise ImageTooLarge(name, has_filled_disk=pull.has_filled_disk)
            return pulling.result()
        except StoreFull:
            if pull.lacks_room:  # Otherwise the full disk may be another one.
                raise ImageTooLarge(name, has_filled_disk=True) from None
            raise
        finally:
            pulling.cancel()
            [outcome] = await asyncio.gather(pulling, return_exceptions=True)
            if isinstance(outcome, str):
                pull.image_id = outcome

    async def _wait_for_room(self, pull: _Pull, locations: _Locations) -> None:
        rivals = (other for other in self._pulls if other.ended_s is None or other.lacks_room)
        written_bytes = pull.progress.written_bytes
        is_largest = all(other.progress.written_bytes <= written_bytes for other in rivals)
        deadline_s = time.monotonic() + (PAUSE_S if is_largest else LONG_PAUSE_S)
        while pull.lacks_room and time.monotonic() < deadline_s:
            if is_largest and pull.is_critical:
                return
            await asyncio.sleep(POLL_S)
            await asyncio.to_thread(self._measure, pull, locations)

    async def _remove_if_too_large(self, pull: _Pull, present: Collection[str] | None) -> bool:
        """Remove a complete new image for which there is no room. Return whether it is gone."""
        is_new = pull.image_id and present is not None and pull.image_id not in present
        if not is_new or not pull.lacks_room:
            return False
        try:
            await self._podman.remove_image(pull.image_id)
        except PodmanFailed:
            return False  # It is charged to its user, and collected later.
        return True

    async def _locate(self) -> _Locations:
        if self._locations is None:
            store, downloads = await self._podman.find_pull_directories()
            counts_store = await asyncio.to_thread(self._is_on_disk, store)
            counts_downloads = await asyncio.to_thread(self._is_on_disk, downloads)
            self._locations = _Locations(store, downloads, counts_store, counts_downloads)
        return self._locations

    async def _sweep(self, ended: Collection[_Pull]) -> None:
        """Delete what no further try can use."""
        for pull in ended:
            await self._delete_downloads(pull)
        if any(pull.digests for pull in ended):
            await self._podman.find_pull_directories()  # This also deletes incomplete layers.
        for pull in ended:
            pull.is_swept = True

    async def _remove_layers(
        self, due: Collection[_Pull], locations: _Locations, *, is_urgent: bool
    ) -> None:
        if not due:
            return
        store = await asyncio.to_thread(read_store, locations.store)
        unwanted = {digest for pull in due for digest in pull.digests}
        others = {pull: store.find_orphans(pull.digests) for pull in self._pulls if pull not in due}
        for stack in store.list_stacks(unwanted):
            # podman also removes the orphans below a layer, on which another pull may build.
            affected = [pull for pull, layers in others.items() if not layers.isdisjoint(stack)]
            if affected and not is_urgent:
                continue
            for pull in affected:
                pull.has_lost_layers = True
            for pull in due:
                pull.size = Size()  # Deleted files that still count could cost their user results.
            with TemporaryDirectory(prefix="trimast-layers-") as directory:
                await asyncio.to_thread(write_image, Path(directory), stack)
                image_id = await self._podman.pull(f"dir:{directory}")
            await self._podman.remove_image(image_id)
            log.info("orphan_layers_removed", top=stack[-1].id)

    async def _review(self, ended: Collection[_Pull], locations: _Locations) -> None:
        """Charge each orphan to the first pull that has named it, and forget pulls without any."""
        store = await asyncio.to_thread(read_store, locations.store)
        charged: set[Layer] = set()
        for pull in ended:
            layers = store.find_orphans(pull.digests)
            counted = layers - charged if locations.counts_store else ()
            sizes = (measure_layer(store.path, layer) for layer in counted)
            pull.size = await asyncio.to_thread(sum_sizes, sizes)
            charged |= layers
            if not layers:
                await self._forget(pull)

    async def _delete_downloads(self, pull: _Pull) -> None:
        locations = await self._locate()
        pull.size = Size()
        await asyncio.to_thread(shutil.rmtree, locations.downloads / pull.key, ignore_errors=True)

    async def _forget(self, pull: _Pull) -> None:
        await asyncio.to_thread(self._path_of(pull).unlink, missing_ok=True)
        self._pulls.remove(pull)

    # These methods block.

    def _is_on_disk(self, path: Path) -> bool:
        self._directory.mkdir(0o700, exist_ok=True)
        return path.stat().st_dev == self._directory.stat().st_dev

    def _prepare(self, pull: _Pull, locations: _Locations) -> None:
        pull.used_before = _read_used(self._directory)
        self._save(pull)
        (locations.downloads / pull.key).mkdir(0o700)  # A killed podman leaves its downloads.

    def _measure(self, pull: _Pull, locations: _Locations) -> None:
        if pull.progress.errors != pull.saved_output:
            pull.saved_output = bytes(pull.progress.errors)
            self._save(pull)
        if not locations.counts_downloads and not locations.counts_store:
            return
        if time.monotonic() >= pull.size_due_s:
            pull.size_due_s = time.monotonic() + SIZE_INTERVAL_S
            with suppress(OSError):
                pull.size = Size(_estimate_bytes(pull, locations))
        room, _total = read_disk(self._directory)
        taken = _read_used(self._directory).minus(pull.used_before)
        pull.lacks_room = any(self._floor.minus(room).at_most(taken.minus(self._margin)))
        pull.is_critical = any(self._margin.minus(room))
        pull.has_filled_disk |= not all(room)

    def _save(self, pull: _Pull) -> None:
        pull.record = _Record(pull.record.user, pull.digests)
        path = self._path_of(pull)
        with suppress(OSError):  # The record in memory is enough, unless the agent restarts.
            replace_file(path, json.encode(pull.record), draft=path.with_suffix(".new"), sync=False)

    def _path_of(self, pull: _Pull) -> Path:
        return self._directory / f"{pull.key}.json"


def _estimate_bytes(pull: _Pull, locations: _Locations) -> int:
    """Return what a running pull holds on the agent's disk. This blocks, and raises OSError."""
    written_bytes = pull.progress.written_bytes
    is_on_block_device = os.major(locations.downloads.stat().st_dev) != 0
    if locations.counts_store and (locations.counts_downloads or not is_on_block_device):
        return max(0, written_bytes)  # The kernel counts no writes to a tmpfs.
    downloaded_bytes = measure_tree(locations.downloads / pull.key).bytes
    if locations.counts_store:
        return max(0, written_bytes - downloaded_bytes)
    return downloaded_bytes


def _read_used(path: Path) -> Size:
    """Return the use of a disk, which also grows in the blocks that only root can have."""
    disk = os.statvfs(path)
    return Size((disk.f_blocks - disk.f_bfree) * disk.f_frsize, disk.f_files - disk.f_ffree)
