"""Removes the images that this agent has brought to the machine, once nothing uses them.

Each such image has a file, which lists the names under which the agent has pulled it, and whose
modification time is its last use. An image without a file, or with another name, is the operator's.
"""

import asyncio
import os
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

import structlog

from trimast.agent.runtime.podman.client import Podman, PodmanFailed, StoredImage
from trimast.agent.sandbox.contents import Size, sum_by_user
from trimast.agent.sandbox.file_clock import FileClock
from trimast.model.jobs.image_reference import parse_image_reference
from trimast.process.clock import monotonic_ms

log = structlog.get_logger()

INTERVAL_S: Final = 300.0
UNUSED_MIN_S: Final = 600.0
"""How long an image stays even on a full disk, since its container may be about to start."""


class ImageCollector:
    """The images that the agent may remove. Methods that are not coroutines block."""

    def __init__(self, podman: Podman, directory: Path) -> None:
        self._podman = podman
        self._directory = directory
        self._clock_path = directory.with_suffix(".clock")
        self._clock = FileClock()
        self._clock.load(self._clock_path)
        self._removing = asyncio.Lock()
        self._pauses: Counter[str] = Counter()
        self._owners = directory.with_suffix(".owners")
        self._measured_owners: dict[str, str] = {}
        self._sizes: dict[str, Size] = {}

    @asynccontextmanager
    async def paused(self, name: str) -> AsyncIterator[None]:
        """Remove no image of this name's repository while a task chooses among them."""
        pause = Counter([parse_image_reference(name).repository])
        async with self._removing:
            self._pauses += pause
        try:
            yield
        finally:
            self._pauses -= pause

    def record_pull(self, image_id: str, name: str, *, is_new: bool) -> None:
        """Note a pull. `is_new` says that the machine lacked the image. Raises OSError."""
        path = self._directory / image_id
        if is_new or (path.exists() and name not in path.read_text().split()):
            self._directory.mkdir(0o700, exist_ok=True)
            with path.open("a") as file:
                file.write(f"{name}\n")
            if not self._clock_path.exists():  # The agent may restart before it first collects.
                self._clock.save(self._clock_path)

    def record_owner(self, image_id: str, user: str) -> None:
        """Charge an image to the user who has brought it to the machine. Raises OSError."""
        if user:
            self._owners.mkdir(0o700, exist_ok=True)
            (self._owners / image_id).write_text(user)

    async def measure(self, device: int) -> dict[str, Size]:
        """Return the size of each user's images on a device, or the last known if podman fails."""
        try:
            owners = await asyncio.to_thread(self._read_owners)
            if owners != self._measured_owners:
                self._sizes = await self._sum_sizes(owners, device)
                self._measured_owners = owners
        except (PodmanFailed, OSError) as error:
            log.warning("images_not_measured", reason=str(error))
        return self._sizes

    def _read_owners(self) -> dict[str, str]:
        """Return the user of each image, and forget those of removed images. Raises OSError."""
        owners: dict[str, str] = {}
        for path in self._owners.glob("*"):
            if (self._directory / path.name).exists():
                owners[path.name] = path.read_text()
            else:
                path.unlink()
        return owners

    async def _sum_sizes(self, owners: dict[str, str], device: int) -> dict[str, Size]:
        store, _downloads = await self._podman.find_pull_directories()
        if (await asyncio.to_thread(store.stat)).st_dev != device:
            return {}
        # A layer counts for each image that has it.
        return sum_by_user(
            (owners[image_id], Size(image.size_bytes))
            for image_id, image in (await self._podman.list_images()).items()
            if image_id in owners
        )

    def record_use(self, image_id: str) -> None:
        with suppress(FileNotFoundError):
            os.utime(self._directory / image_id)

    async def keep_collecting(self, keep_s: float) -> None:
        """Collect periodically, until cancelled."""
        while True:
            await asyncio.sleep(INTERVAL_S)
            await self.try_collect(max(UNUSED_MIN_S, keep_s))

    async def try_collect(self, unused_s: float = UNUSED_MIN_S) -> None:
        """Call `collect`, and log its failure."""
        try:
            await self.collect(unused_s)
        except (PodmanFailed, OSError) as error:
            log.warning("images_not_collected", reason=str(error))

    async def collect(self, unused_s: float) -> None:
        """Remove the images that have been unused for this long. Raises PodmanFailed, OSError."""
        await asyncio.to_thread(self._clock.save, self._clock_path)
        paths = await asyncio.to_thread(lambda: list(self._directory.glob("*")))
        if not paths:
            return
        images = await self._podman.list_images()
        for path in paths:
            async with self._removing:
                is_due = await asyncio.to_thread(
                    _review, path, images.get(path.name), unused_s, self._clock
                )
                if is_due and not await self._is_paused(path):
                    await self._remove(path)
                    # A removal is slow, and the operator may have tagged or run an image meanwhile.
                    images = await self._podman.list_images()

    async def _is_paused(self, path: Path) -> bool:
        names = (await asyncio.to_thread(path.read_text)).split()
        return any(parse_image_reference(name).repository in self._pauses for name in names)

    async def _remove(self, path: Path) -> None:
        try:
            await self._podman.remove_image(path.name)
        except PodmanFailed as error:
            log.warning("image_not_removed", image=path.name, reason=str(error))
            return
        await asyncio.to_thread(path.unlink)
        log.info("image_removed", image=path.name)


def _review(path: Path, image: StoredImage | None, unused_s: float, clock: FileClock) -> bool:
    """Bring the file of an image up to date, and return whether the image is to be removed."""
    if image is None:
        path.unlink()
        return False
    if image.is_used:
        path.touch()
        return False
    is_ours = set(image.names) <= set(path.read_text().split())
    unused_ms = max(0, monotonic_ms() - clock.to_monotonic(path.stat().st_mtime))
    return is_ours and unused_ms >= unused_s * 1000
