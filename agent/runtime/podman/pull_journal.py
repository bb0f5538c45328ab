"""Remembers the pulls whose files may not be on disk yet.

podman syncs its list of layers, but not their files. After a power cut, it would take a layer with
empty files for complete, and never download it again.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from msgspec import DecodeError, json
from msgspec.structs import replace

from trimast.agent.launcher.proc_stat import boot_id
from trimast.agent.runtime.podman.client import Podman, PodmanFailed
from trimast.model.jobs.image_reference import is_local
from trimast.model.value import Value
from trimast.process.durable_files import replace_file, sync_directory


class Pull(Value):
    """One pull of an image by its full name.

    Attributes:
        boot_id: The boot in which a sync can still save its files, or "" after a failed sync.
        earlier_ids: The images that the machine had before, which it cannot have damaged.
    """

    file_name: str
    boot_id: str
    user: str
    name: str
    earlier_ids: frozenset[str]


class PullJournal:
    """A directory with a file for each such pull. Coroutines raise OSError and PodmanFailed."""

    def __init__(self, podman: Podman, directory: Path) -> None:
        self._podman = podman
        self._directory = directory
        self._boot_id = boot_id()
        self._running: set[Pull] = set()
        self._unsynced: set[Pull] = set()
        self._interrupted: set[Pull] = set()
        self._verified_ids: set[str] = set()
        self._syncing = asyncio.Lock()
        self.failed_syncs = 0
        for path in directory.glob("*.json"):
            try:
                pull = json.decode(path.read_bytes(), type=Pull)
            except DecodeError:
                continue  # A damaged entry must not keep the agent from starting.
            if pull.boot_id == self._boot_id:
                self._unsynced.add(pull)
            else:
                self._interrupted.add(pull)

    def list_interrupted(self, name: str) -> list[Pull]:
        """Return the pulls from the registry of this full name whose files may have been lost."""
        if is_local(name):
            return []  # No registry has such an image, so its pull has written nothing.
        registry = name.partition("/")[0]
        return [pull for pull in self._interrupted if pull.name.startswith(f"{registry}/")]

    def may_be_damaged(self, name: str, image_id: str) -> bool:
        if image_id in self._verified_ids:
            return False
        return any(image_id not in pull.earlier_ids for pull in self.list_interrupted(name))

    async def verify(self, image_id: str) -> bool:
        """Return whether the files of an image are intact. If so, it no longer may be damaged."""
        if image_id not in self._verified_ids and await self._podman.is_intact(image_id):
            self._verified_ids.add(image_id)
        return image_id in self._verified_ids

    @asynccontextmanager
    async def record(
        self, user: str, name: str, earlier_ids: frozenset[str]
    ) -> AsyncIterator[Pull]:
        """Record a pull durably before it begins. The entry stays until `sync` or `forget`."""
        pull = Pull(f"{secrets.token_hex(8)}.json", self._boot_id, user, name, earlier_ids)
        self._running.add(pull)
        try:
            await asyncio.to_thread(self._write, pull)
            yield pull
        finally:
            self._running.remove(pull)
            if pull not in self._interrupted:
                self._unsynced.add(pull)

    async def sync(self, image_id: str = "") -> None:
        """Sync the store if a finished pull is unsynced, or a running one may own this image."""
        if not self._needs_sync(image_id):
            return
        # Of two concurrent syncs, only one may be told of an error.
        async with self._syncing:
            if not self._needs_sync(image_id):
                return
            finished = list(self._unsynced)
            try:
                await self._podman.sync_store()
            except PodmanFailed:
                await self._interrupt_all()
                raise
            for pull in finished:
                await self.forget(pull)

    def _needs_sync(self, image_id: str) -> bool:
        if self._unsynced:
            return True
        return any(image_id not in pull.earlier_ids for pull in self._running)

    async def _interrupt_all(self) -> None:
        """Treat a failed sync like a power cut. The next one may succeed without the lost pages."""
        affected = self._unsynced | self._running
        self.failed_syncs += 1
        self._interrupted |= affected
        self._unsynced.clear()
        self._verified_ids.clear()  # An image may have been removed and pulled again since.
        for pull in affected:
            await asyncio.to_thread(self._write, replace(pull, boot_id=""))

    async def forget(self, pull: Pull) -> None:
        self._unsynced.discard(pull)
        self._interrupted.discard(pull)
        await asyncio.to_thread(self._delete, pull)

    def _write(self, pull: Pull) -> None:
        self._directory.mkdir(0o700, exist_ok=True)
        sync_directory(self._directory.parent)
        path = self._directory / pull.file_name
        replace_file(path, json.encode(pull), draft=path.with_suffix(".new"), sync=True)

    def _delete(self, pull: Pull) -> None:
        try:
            (self._directory / pull.file_name).unlink()
        except FileNotFoundError:
            return
        # If the entry returned after a power cut, a sound image would need its registry again.
        sync_directory(self._directory)
