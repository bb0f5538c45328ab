"""Copies checkpoints to result stores.

The agent holds a checkpoint anyway, and the next attempt waits for its upload. So unlike the upload
of results, this gives up soon.
"""

import asyncio
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

import structlog
from msgspec import Struct, field

from trimast.agent.checkpoints.archive import OBJECT_NAME
from trimast.agent.packs.segments import HeldCheckpoint
from trimast.agent.packs.store import PackStore
from trimast.agent.results.access import find_destination
from trimast.agent.results.directory import DirectoryWriter
from trimast.agent.results.uploader import CHECK_INTERVAL_S, DaemonThreads
from trimast.agent.sandbox.fetcher.job_inputs import check_listed
from trimast.agent.sandbox.fetcher.transfer import StopFlag
from trimast.model.jobs.checkpoints import checkpoint_prefix
from trimast.model.jobs.results import ResultPlan
from trimast.process.fair_slots import FairSlots
from trimast.stores.result_store import FILE_SCHEME, open_bucket

log = structlog.get_logger()

THREADS_MAX: Final = 8
STALL_S: Final = 60.0


class _Upload(Struct):
    held: HeldCheckpoint
    plan: ResultPlan
    sandbox: Path
    stop: StopFlag = field(default_factory=StopFlag)
    progress_s: float = field(default_factory=time.monotonic)


class CheckpointUploader:
    """Runs uploads in daemon threads, because a call on a hung store cannot be interrupted.

    Args:
        stores: The agent's `result_stores`.
        find_login: Returns the Unix account to which a user is mapped, or "".
        must_give_up: Returns whether the agent has no time left for uploads.
    """

    def __init__(
        self,
        packs: PackStore,
        stores: Sequence[str],
        find_login: Callable[[str], str],
        must_give_up: Callable[[], bool],
    ) -> None:
        self._packs = packs
        self._stores = stores
        self._find_login = find_login
        self._must_give_up = must_give_up
        self._slots = FairSlots("checkpoint uploads", THREADS_MAX)
        self._threads = DaemonThreads()
        self._hung: set[tuple[str, str]] = set()
        """The stores and users that have an abandoned thread. They get no further one."""

    async def upload(self, held: HeldCheckpoint, plan: ResultPlan, sandbox: Path) -> bool:
        """Return whether the checkpoint has become durable in the store."""
        async with self._slots.hold(plan.owner_directory):
            error = await self._supervise(_Upload(held, plan, sandbox))
        if error:
            log.warning("checkpoint_not_stored", job=held.id.job, store=plan.store, error=error)
        return not error

    async def _supervise(self, upload: _Upload) -> str:
        """Return why the upload has failed, or ""."""
        destination = (upload.plan.store, upload.plan.owner_directory)
        if destination in self._hung:
            return "an earlier upload has not finished"
        outcome = self._threads.attempt(partial(self._write, upload))
        try:
            while time.monotonic() - upload.progress_s < STALL_S and not self._must_give_up():
                await asyncio.wait([outcome], timeout=CHECK_INTERVAL_S)
                if outcome.done():
                    return outcome.result()
        finally:
            upload.stop.ask()
        self._hung.add(destination)
        outcome.add_done_callback(lambda _: self._hung.discard(destination))
        return "the store has not responded in time"

    def _write(self, upload: _Upload) -> None:
        plan = upload.plan
        key = f"{checkpoint_prefix(plan.prefix)}/{OBJECT_NAME}"
        if not plan.is_default_store:
            check_listed(plan.store, self._stores)
        if not plan.store.startswith(FILE_SCHEME):
            open_bucket(plan.store).write(key, upload.held.size_bytes, self._read(upload))
            return
        destination = find_destination(
            plan,
            self._stores,
            account=self._find_login(plan.owner_directory),
            task_uid=upload.sandbox.lstat().st_uid,
        )
        with closing(DirectoryWriter(destination)) as directory:
            directory.write(key, upload.held.size_bytes, self._read(upload))
            directory.sync()

    def _read(self, upload: _Upload) -> Iterator[bytes]:
        for chunk in self._packs.read_checkpoint(upload.held):
            upload.stop.check()
            upload.progress_s = time.monotonic()
            yield chunk
