"""Writes the manifests of jobs to their stores. The leader repeats an order that has failed."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from typing import Final

import structlog

from trimast.agent.core.effects import StoreManifest
from trimast.agent.results.directory import Destination, DirectoryWriter
from trimast.agent.results.uploader import DaemonThreads
from trimast.agent.sandbox.fetcher.job_inputs import check_listed, find_listed
from trimast.model.agent_link import ManifestWritten, WriteManifest
from trimast.model.jobs.manifest import manifest_key
from trimast.process.background_tasks import BackgroundTasks
from trimast.process.fair_slots import FairSlots
from trimast.stores.result_store import FILE_SCHEME, open_bucket

log = structlog.get_logger()

THREADS_MAX: Final = 32
THREADS_PER_STORE: Final = 4
QUEUE_TIMEOUT_S: Final = 30.0

_Respond = Callable[[ManifestWritten], None]


def write_manifest(order: WriteManifest, stores: Sequence[str], account: str = "") -> None:
    """Write a manifest atomically and durably. This blocks, and raises StoreError.

    Args:
        stores: The agent's `result_stores`.
        account: The Unix account to which the job's owner is mapped, or "".
    """
    root = order.store
    if not order.is_default_store:
        check_listed(order.store, stores)
        root = find_listed(order.store, stores) or order.store
    key = manifest_key(order.prefix, order.revision)
    if not order.store.startswith(FILE_SCHEME):
        open_bucket(order.store).write(key, len(order.data), [order.data])
        return
    destination = Destination(
        root=root.removeprefix(FILE_SCHEME),
        below=order.store.removeprefix(root),
        owner=order.owner_directory,
        account=account or order.owner_directory,
    )
    # The directory of the job must exist. So a user cannot direct this write to another place,
    # and an agent that has not mounted the store does not succeed.
    with closing(DirectoryWriter(destination, must_exist=True)) as directory:
        directory.publish(order.prefix, key, order.data)


class ManifestWriter:
    """Executes `StoreManifest` in threads. A store that hangs occupies only a few of them.

    Args:
        stores: The agent's `result_stores`.
    """

    def __init__(self, stores: Sequence[str]) -> None:
        self._stores = stores
        self._slots = FairSlots("manifests", THREADS_MAX, per_user_max=THREADS_PER_STORE)
        self._threads = DaemonThreads()
        self._tasks = BackgroundTasks()

    def start(self, effect: StoreManifest, account: str, respond: _Respond) -> None:
        """Begin a write, and call `respond` when it has succeeded or failed."""
        self._tasks.add(asyncio.create_task(self._execute(effect, account, respond)))

    async def close(self) -> None:
        """Abandon all writes without a response."""
        await self._tasks.close()

    async def _execute(self, effect: StoreManifest, account: str, respond: _Respond) -> None:
        order = effect.order
        error = await self._write(order, account)
        if error:
            log.warning("manifest_failed", store=order.store, job=order.prefix, error=error)
        respond(ManifestWritten(effect.link_id, order.prefix, order.revision, bool(error)))

    async def _write(self, order: WriteManifest, account: str) -> str:
        """Return why the manifest was not written, or ""."""
        destination = f"{order.store}/{order.owner_directory}"
        try:
            async with asyncio.timeout(QUEUE_TIMEOUT_S):
                await self._slots.acquire(destination)
        except TimeoutError:
            return "earlier writes have not finished"
        write = partial(write_manifest, order, self._stores, account)
        try:
            return await self._threads.attempt(write)
        finally:
            self._slots.release(destination)
