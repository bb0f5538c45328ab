"""The stages of a launch: prepare in worker threads, fetch URIs, and report the outcome."""

import asyncio
import errno
import os
from collections import Counter, deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from trimast.agent.checkpoints.archive import CheckpointLost
from trimast.agent.checkpoints.downloads import CheckpointDownloader
from trimast.agent.core import events as ev
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.events import StartFailed
from trimast.agent.environments.failures import BuildFailed
from trimast.agent.environments.provider import EnvironmentProvider
from trimast.agent.errors import report_internal_error
from trimast.agent.launcher.cgroups.interface import Bounds
from trimast.agent.launcher.messages import LaunchPhase, TaskReport
from trimast.agent.results.store_probe import StoreProbe
from trimast.agent.runtime.command_line import CannotStart, user_of_sandbox
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.agent.runtime.input_room import InputRoom
from trimast.agent.runtime.preparation import LaunchPreparer, Prepared
from trimast.agent.runtime.range_plan import restrict_to_written
from trimast.agent.runtime.secrets import TaskSecrets
from trimast.agent.sandbox.call_counts import read_call_counts
from trimast.agent.sandbox.contents import (
    delete_partial_input,
    is_silent,
    read_carried,
    record_input,
)
from trimast.agent.sandbox.error_line import choose_error_line
from trimast.agent.sandbox.fetcher.fetcher import Fetcher
from trimast.agent.sandbox.fetcher.job_inputs import classify_store_error
from trimast.agent.sandbox.fetcher.settings import FetchFailed, Unavailable
from trimast.agent.sandbox.fetcher.start_wait import NO_WAIT, PATIENCE_S, StartWait
from trimast.agent.sandbox.placeholders import create_placeholders
from trimast.agent.sandbox.sandboxes import Sandboxes, owner_of
from trimast.agent.sandbox.volumes import VolumeMissing
from trimast.auth.principal import current_user, working_for
from trimast.model.command import Uri
from trimast.model.ids import LaunchId, TaskKey
from trimast.model.jobs.choices import ENVIRONMENT_ARCHIVE
from trimast.model.jobs.info import JOBS
from trimast.model.jobs.sandbox_paths import PLACEHOLDER_LIST
from trimast.model.jobs.start_error import StartError
from trimast.model.resource_kind import volumes_in
from trimast.model.status_update import (
    ERROR_LINE_CHARS_MAX,
    NO_SUMMARY,
    WAITING_TO_START,
    RunSummary,
)
from trimast.process.background_tasks import BackgroundTasks
from trimast.process.durable_files import DISK_FULL_ERRNOS
from trimast.process.fair_threads import FairThreads
from trimast.stores.errors import StoreError

BATCH_SIZE_MAX: Final = 32
"""The number of tasks that a thread prepares before the first of them is launched."""
_THREADS_PER_USER: Final = 2
_SELF_TEST: Final = "agent/self-test"
"""The name under which the self-test has its own share of the threads."""
_AGENT_ERRNOS: Final = {errno.EMFILE, errno.ENFILE, errno.EROFS, *DISK_FULL_ERRNOS}
"""Errors that every launch would meet. They must not use up retries until the stall is detected."""


class LaunchPreparerPool:
    """The worker threads that run a `LaunchPreparer`. Each user has a queue, and a share of them.

    Args:
        on_prepared: Called for each order, in the event loop's thread.
        owner_of_launch: Returns the user of an executor, whose order names none, or "".
        is_cancelled: Returns whether a launch is no longer wanted. Worker threads call it.

    Attributes:
        prepared_count: Grows with each order, also in the middle of a batch.
    """

    def __init__(
        self,
        preparer: LaunchPreparer,
        on_prepared: Callable[[StartProcess, Prepared | StartFailed], None],
        owner_of_launch: Callable[[TaskKey, int], str] = lambda _key, _fence: "",
        is_cancelled: Callable[[LaunchId], bool] = lambda _run: False,
    ) -> None:
        self.prepared_count = 0
        self._preparer = preparer
        self._on_prepared = on_prepared
        self._owner_of_launch = owner_of_launch
        self._is_cancelled = is_cancelled
        self._waiting: dict[str, deque[StartProcess]] = {}
        self._batch_counts = Counter[str]()
        self._threads = FairThreads("prepare", _THREADS_PER_USER, current_user=current_user)
        self._in_progress = BackgroundTasks()
        self._with_volumes = BackgroundTasks()
        self._is_closed = False

    def add(self, order: StartProcess) -> None:
        user = self._find_user(order)
        self._waiting.setdefault(user, deque()).append(order)
        if self._batch_counts[user] < _THREADS_PER_USER:
            self._batch_counts[user] += 1
            # Wait for the next event loop iteration, so that all orders of this one share a batch.
            asyncio.get_running_loop().call_soon(self._start_next_batch, user)

    async def run_after_current_work(self, function: Callable[[], None]) -> None:
        """Call a function in a worker thread, after the current batches that have no volumes.

        Handing a volume over takes time for each of its files. If the self-test waited for that,
        one user could make the agent count as stalled, and so move the work of all others.
        """
        if short_batches := set(self._in_progress).difference(self._with_volumes):
            await asyncio.wait(short_batches)
        with working_for(_SELF_TEST):
            await self._threads.run(function)

    async def close(self) -> None:
        """Finish the current batches, without calling `on_prepared`."""
        self._is_closed = True
        self._waiting.clear()
        await self._in_progress.wait()

    def _find_user(self, order: StartProcess) -> str:
        """Return whose share a launch uses. A framework without an owner counts as a user."""
        owner = order.owner or self._owner_of_launch(order.key, order.fence)
        return owner or f"framework/{order.key.framework_id}"

    def _start_next_batch(self, user: str) -> None:
        waiting = self._waiting.get(user)
        if waiting is None:
            self._batch_counts[user] -= 1
            if not self._batch_counts[user]:
                del self._batch_counts[user]
            return
        batch = [waiting.popleft() for _ in range(min(BATCH_SIZE_MAX, len(waiting)))]
        if not waiting:
            del self._waiting[user]
        task = self._in_progress.start(self._prepare(user, batch))
        if any(order.options.mounts or volumes_in(order.task.resources) for order in batch):
            self._with_volumes.add(task)

    async def _prepare(self, user: str, batch: list[StartProcess]) -> None:
        with working_for(user):
            outcomes = await self._threads.run(self._prepare_all, batch)
        if self._is_closed:
            return
        self._start_next_batch(user)
        for order, outcome in zip(batch, outcomes, strict=True):
            self._on_prepared(order, outcome)

    def _prepare_all(self, batch: list[StartProcess]) -> list[Prepared | StartFailed]:
        """Prepare a batch of launches. Runs in a worker thread."""
        outcomes: list[Prepared | StartFailed] = []
        for order in batch:
            outcomes.append(self._prepare_one(order))
            self.prepared_count += 1
        return outcomes

    def _prepare_one(self, order: StartProcess) -> Prepared | StartFailed:
        run = LaunchId(order.key, order.fence)
        if self._is_cancelled(run):
            return revoked_event(run)
        try:
            return self._preparer.prepare(order)
        except Unavailable as error:
            return requeued_event(run, error)
        except (CannotStart, VolumeMissing, OSError, ValueError) as error:
            return error_event(run, error)
        except Exception as error:
            return start_failed(run, report_internal_error(order.key, order.fence, error))


CANCELLED = "it was killed while its files or its environment were being prepared"


class LaunchFetcher:
    """Tests the result stores of launches, fetches their files, and provides their environments.

    Args:
        on_fetched: Called with the launch, its `Prepared`, and its failure or None.
        on_postponed: Called whenever an instance waits out a transient error.
        store_probe: If None, stores are not tested.
        environments: None if the preparer refuses tasks with an environment.
        checkpoints: If None, tasks with a checkpoint directory fail.
    """

    def __init__(
        self,
        fetcher: Fetcher | None,
        sandboxes: Sandboxes,
        on_fetched: Callable[[LaunchId, Prepared, StartFailed | None], None],
        on_postponed: Callable[[ev.StartPostponed], None],
        store_probe: StoreProbe | None = None,
        environments: EnvironmentProvider | None = None,
        room: InputRoom | None = None,
        checkpoints: CheckpointDownloader | None = None,
    ) -> None:
        self._checkpoints = checkpoints
        self._room = room or InputRoom()
        self._environments = environments
        self._store_probe = store_probe
        self._fetcher = fetcher
        self._sandboxes = sandboxes
        self._on_fetched = on_fetched
        self._on_postponed = on_postponed
        self._in_progress: dict[LaunchId, asyncio.Task[Prepared | StartFailed]] = {}
        self._waiters = BackgroundTasks()

    def has_work(self, order: StartProcess) -> bool:
        """Return whether a launch needs `begin`."""
        has_environment = order.options.environment is not None
        return has_environment or _has_downloads(order) or self._is_probe_due(order)

    def begin(self, order: StartProcess, prepared: Prepared) -> None:
        run = LaunchId(order.key, order.fence)
        fetch = asyncio.get_running_loop().create_task(self._fetch(order, prepared))
        self._in_progress[run] = fetch
        self._waiters.start(self._wait(run, fetch, prepared))

    def cancel(self, run: LaunchId) -> bool:
        """Cancel the fetch of a launch. Return False if none is in progress."""
        fetch = self._in_progress.get(run)
        return fetch is not None and fetch.cancel()

    async def close(self) -> None:
        for fetch in list(self._in_progress.values()):
            fetch.cancel()
        await self._waiters.wait()

    async def _wait(
        self, run: LaunchId, fetch: asyncio.Task[Prepared | StartFailed], prepared: Prepared
    ) -> None:
        await asyncio.wait([fetch])
        outcome = start_failed(run, CANCELLED) if fetch.cancelled() else fetch.result()
        if isinstance(outcome, StartFailed) and (sandbox := self._sandboxes.find(*run)) is not None:
            with working_for(owner_of(sandbox)):
                await asyncio.to_thread(delete_partial_input, sandbox)
        del self._in_progress[run]
        if isinstance(outcome, StartFailed):
            self._on_fetched(run, prepared, outcome)
        else:
            self._on_fetched(run, outcome, None)

    async def _fetch(self, order: StartProcess, prepared: Prepared) -> Prepared | StartFailed:
        """Provide all that the task needs, and return its final start order or the failure."""
        run = LaunchId(order.key, order.fence)
        if self._fetcher is None:
            return start_failed(run, "this agent cannot fetch URIs")
        wait = self._plan_wait(order)
        sandbox = self._sandboxes.path(order.agent_id, order.key, order.fence)
        try:
            if self._is_probe_due(order):
                await wait.retry(partial(self._probe_store, order, sandbox))
            user = order.owner or owner_of(sandbox)  # Orders of executors have no owner.
            with working_for(user):
                if _has_downloads(order):
                    bounds = prepared[0].bounds
                    download = partial(self._download, order, sandbox, user, wait, bounds)
                    await self._room.provide(download, run)
                if order.options.environment is not None:
                    assert self._environments is not None
                    start, container = prepared
                    build = partial(self._environments.provide, order, start, wait)
                    start = await self._room.provide(build, run)
                    return start, container
        except CheckpointLost as error:
            start_error = StartError.CHECKPOINT_LOST
            return StartFailed(*run, str(error)[:1000], is_declined=True, start_error=start_error)
        except BuildFailed as error:
            return start_failed(run, str(error), start_error=StartError.BUILD)
        except (FetchFailed, CannotStart, OSError) as error:
            if isinstance(error, Unavailable) and order.key.framework_id == JOBS:
                return requeued_event(run, error)
            return start_failed(run, str(error))
        except Exception as error:
            return start_failed(run, report_internal_error(order.key, order.fence, error))
        return prepared

    async def _download(
        self, order: StartProcess, sandbox: Path, user: str, wait: StartWait, bounds: Bounds | None
    ) -> None:
        assert self._fetcher is not None
        unix_user = user_of_sandbox(sandbox, order)
        owner = None if unix_user is None else (unix_user.uid, unix_user.gid)
        uris = permitted_uris(order, sandbox)
        await self._fetcher.fetch(
            uris, sandbox, owner, user, order.inputs, wait=wait, bounds=bounds
        )
        if order.has_uri(PLACEHOLDER_LIST):
            await asyncio.to_thread(create_placeholders, sandbox, owner)
        checkpoint = "" if order.checkpoint is None else order.checkpoint.directory
        await asyncio.to_thread(record_input, sandbox, checkpoint)
        self._sandboxes.mark_input(sandbox)
        if order.followers:
            await asyncio.to_thread(restrict_to_written, order, sandbox)
        if order.checkpoint is not None:
            assert self._checkpoints is not None
            await self._checkpoints.restore(order.checkpoint, sandbox, owner, wait)

    def _is_probe_due(self, order: StartProcess) -> bool:
        # The availability of a service matters more than its results.
        if self._store_probe is None or order.results is None or order.options.is_service:
            return False
        return self._store_probe.is_due(order.results)

    async def _probe_store(self, order: StartProcess, sandbox: Path) -> None:
        """Raise FetchFailed if the task's results could not be stored. Raises OSError."""
        assert self._store_probe is not None
        assert order.results is not None
        try:
            await self._store_probe.check(order.results, os.lstat(sandbox).st_uid)
        except StoreError as error:
            context = f"cannot write to {order.results.store}"
            raise classify_store_error(error).within(context) from None

    def _plan_wait(self, order: StartProcess) -> StartWait:
        if order.key.framework_id != JOBS:
            return NO_WAIT  # A framework has its own retries.
        if any(wanted.is_pending for wanted in order.inputs):
            return NO_WAIT  # The job that it waits for may need its resources.
        return plan_instance_wait(LaunchId(order.key, order.fence), self._on_postponed)


def plan_instance_wait(
    run: LaunchId, on_postponed: Callable[[ev.StartPostponed], None]
) -> StartWait:
    """Return how the instance of a job waits on this agent."""

    def report(reason: str) -> None:
        on_postponed(ev.StartPostponed(*run, _describe_wait(reason)))

    return StartWait(report, PATIENCE_S)


def requeued_event(run: LaunchId, error: Unavailable) -> StartFailed:
    """Return the event after which an instance continues to wait in the queue."""
    return StartFailed(*run, _describe_wait(str(error)), is_declined=True)


def _has_downloads(order: StartProcess) -> bool:
    return bool(_list_sandbox_uris(order) or order.inputs or order.checkpoint)


def _list_sandbox_uris(order: StartProcess) -> tuple[Uri, ...]:
    """Return a task's URIs without the archive of its environment, which only a build needs."""
    uris = order.task.command.uris
    if order.options.environment is None:
        return uris
    return tuple(uri for uri in uris if uri.path != ENVIRONMENT_ARCHIVE)


def _describe_wait(reason: str) -> str:
    return f"{WAITING_TO_START}: {reason}"[:1000]


def permitted_uris(order: StartProcess, sandbox: Path) -> tuple[Uri, ...]:
    """Return a task's URIs, in which stored files are those of the user who started the task.

    The masters have checked the URIs of jobs, which may also have files of an operator.
    """
    uris = _list_sandbox_uris(order)
    if order.key.framework_id == JOBS:
        return uris
    permitted: list[Uri] = []
    for uri in uris:
        if uri.is_stored:
            permitted.append(uri.uploaded_by(owner_of(sandbox)))
        else:
            permitted.append(uri)
    return tuple(permitted)


def started_event(run: LaunchId, report: TaskReport) -> ev.ProcessStarted:
    stop_reason = ev.StopReason(report.mark) if report.mark else None
    return ev.ProcessStarted(*run, report.pid, report.start_ticks, stop_reason)


def termination_event(
    run: LaunchId, report: TaskReport, sandbox: str, secrets: TaskSecrets
) -> ContainerEvent:
    match report.phase:
        case LaunchPhase.ENDED:
            memory = _memory_exceeded(report)
            summary, line = _summarize(report, sandbox, secrets)
            return ev.ProcessExited(*run, report.exit_code, report.signal, memory, summary, line)
        case LaunchPhase.FAILED:
            return start_failed(
                run,
                report.reason,
                # The launcher lacks descriptors, or has died.
                is_declined=report.errno in (errno.EMFILE, errno.ECANCELED),
                start_error=report.start_error,
            )
        case LaunchPhase.REVOKED:
            return revoked_event(run)
        case LaunchPhase.VANISHED:
            reason = ev.VanishReason(report.reason)
            return ev.ProcessVanished(*run, reason, is_at_shutdown=report.signal is not None)
        case _:
            assert report.phase is LaunchPhase.UNKNOWN, report
            return ev.ProcessMissing(*run)


def _summarize(report: TaskReport, sandbox: str, secrets: TaskSecrets) -> tuple[RunSummary, str]:
    """Return a run's summary, and the error line of stdout if it failed without one on stderr."""

    def read_error_line(name: str) -> str:
        with suppress(OSError):  # What an earlier attempt has printed explains nothing.
            if os.lstat(f"{sandbox}/{name}").st_size == read_carried(Path(sandbox)).get(name):
                return ""
        lines = secrets.read_last_lines(report.launch, f"{sandbox}/{name}")
        return choose_error_line(lines)[:ERROR_LINE_CHARS_MAX]

    if report.launch.key.framework_id != JOBS:
        return NO_SUMMARY, ""
    has_succeeded = report.exit_code == 0 and not report.mark and not report.memory
    totals = report.totals
    summary = RunSummary(totals.run_ms, totals.peak_bytes, totals.cpu_ms)
    with suppress(OSError):
        if has_succeeded and is_silent(sandbox):
            return replace(summary, is_silent=True), ""
    line = "" if has_succeeded else read_error_line("stderr")
    summary = replace(summary, last_error_line=line, calls=read_call_counts(sandbox))
    if has_succeeded or line:
        return summary, ""
    return summary, read_error_line("stdout")


def _memory_exceeded(report: TaskReport) -> ev.MemoryExceeded | None:
    if not report.memory:
        return None
    limit, usage, peak = report.memory
    return ev.MemoryExceeded(limit, usage or 0, peak or 0)


def revoked_event(run: LaunchId) -> ev.StartFailed:
    return ev.StartFailed(*run, "Revoked before it was started", is_revoked=True)


def error_event(run: LaunchId, error: Exception) -> ev.StartFailed:
    """Return the failure of a start that has raised `error`, declined if the agent is at fault."""
    if isinstance(error, CannotStart):
        return start_failed(run, str(error), start_error=StartError.MACHINE)
    is_declined = isinstance(error, OSError) and error.errno in _AGENT_ERRNOS
    return start_failed(run, str(error), is_declined=is_declined)


def start_failed(
    run: LaunchId,
    reason: str,
    *,
    is_declined: bool = False,
    start_error: StartError | None = StartError.OTHER,
) -> ev.StartFailed:
    message = f"Cannot start the task: {reason}"[:1000]
    return ev.StartFailed(*run, message, is_declined=is_declined, start_error=start_error)
