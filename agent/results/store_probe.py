"""Tests whether the agent can write to the store of a job, before the job computes anything."""

import asyncio
import secrets
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Final, NamedTuple

import structlog

from trimast.agent.results.access import find_destination
from trimast.agent.results.directory import Destination, DirectoryWriter
from trimast.agent.results.uploader import THREADS_MAX, THREADS_PER_USER, DaemonThreads
from trimast.agent.sandbox.fetcher.job_inputs import check_listed
from trimast.model.jobs.results import ResultPlan
from trimast.process.fair_slots import FairSlots, NoFreeSlot
from trimast.stores.errors import StoreError
from trimast.stores.mount_cache import allow_for_cache
from trimast.stores.result_store import FILE_SCHEME, Bucket, open_bucket

log = structlog.get_logger()

VALID_S: Final = 30.0
"""How long further instances of a job start without another probe."""
TIMEOUT_S: Final = 20.0
"""This exceeds the retries of a request to a bucket, whose error says more than a timeout."""
_CONTENTS: Final = b"An agent of Trimast has tested this store. You can delete this file.\n"


class _Target(NamedTuple):
    """The directory of a user in a store. `destination` is None for a bucket."""

    store: str
    owner: str
    destination: Destination | None


class StoreProbe:
    """Writes and deletes a small object, with the same rights as an upload.

    The launches of a user share the running probe of a store, so a store that hangs occupies one
    thread and delays no other store.

    Args:
        stores: The agent's `result_stores`.
        find_login: Returns the Unix account to which a user is mapped, or "".
    """

    def __init__(self, stores: Sequence[str], find_login: Callable[[str], str]) -> None:
        self._stores = stores
        self._find_login = find_login
        self._loop = asyncio.get_running_loop()
        self._threads = DaemonThreads()
        self._slots = FairSlots("probes of stores", THREADS_MAX, per_user_max=THREADS_PER_USER)
        self._running: dict[_Target, asyncio.Future[StoreError | None]] = {}
        self._verified_jobs: set[str] = set()

    def is_due(self, plan: ResultPlan) -> bool:
        """Return whether an attempt must wait for `check`."""
        return bool(plan.store) and _locate_job(plan) not in self._verified_jobs

    async def check(self, plan: ResultPlan, task_uid: int) -> None:
        """Raise StoreError if the results of an attempt could not be stored now.

        Args:
            task_uid: The owner of its sandbox.
        """
        target = self._find_target(plan, task_uid)
        if target not in self._running:
            self._start(target, _locate_job(plan))
        outcome = self._running[target]
        await asyncio.wait([outcome], timeout=TIMEOUT_S)
        if not outcome.done():
            raise StoreError("it does not respond; check the store and the network")
        if (error := outcome.result()) is not None:
            raise StoreError(str(error), is_permanent=error.is_permanent)
        if self.is_due(plan):
            job = _locate_job(plan)
            self._verified_jobs.add(job)
            self._loop.call_later(VALID_S, self._verified_jobs.remove, job)

    def _find_target(self, plan: ResultPlan, task_uid: int) -> _Target:
        if not plan.is_default_store:
            check_listed(plan.store, self._stores)
        destination = None
        if plan.store.startswith(FILE_SCHEME):
            account = self._find_login(plan.owner_directory)
            destination = find_destination(plan, self._stores, account=account, task_uid=task_uid)
        return _Target(plan.store, plan.owner_directory, destination)

    def _start(self, target: _Target, job: str) -> None:
        try:
            self._slots.acquire_nowait(target.owner)
        except NoFreeSlot as error:
            raise StoreError(str(error)) from None
        self._running[target] = self._loop.create_future()
        self._threads.run(partial(self._probe, target, job))

    def _probe(self, target: _Target, job: str) -> None:
        """Make one try. Runs in a thread."""
        error = None
        try:
            if target.destination is None:
                _write_and_delete(open_bucket(target.store), target.owner)
            else:
                with closing(DirectoryWriter(target.destination)) as directory:
                    _write_and_delete(directory, target.owner)
        except StoreError as problem:
            # Another machine may have created the store just before the job was submitted.
            error = allow_for_cache(problem, target.store, job)
        except BaseException:  # The slot must be released whatever a library raises.
            log.exception("store_probe_internal_error", store=target.store)
            error = StoreError("an internal error of the agent, see its log", is_permanent=True)
        with suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._on_probed, target, error)

    def _on_probed(self, target: _Target, error: StoreError | None) -> None:
        self._slots.release(target.owner)
        self._running.pop(target).set_result(error)


def _locate_job(plan: ResultPlan) -> str:
    """Return the URL of a job's directory, without the instance and the attempt."""
    return f"{plan.store}/{plan.prefix.rsplit('/', 2)[0]}"


def _write_and_delete(store: Bucket | DirectoryWriter, owner: str) -> None:
    # Uploads need no permission to replace or delete objects, so the probe must not either.
    key = f"{owner}/.probe-{secrets.token_hex(8)}"
    store.write(key, len(_CONTENTS), [_CONTENTS])
    with suppress(StoreError):
        store.delete(key)
