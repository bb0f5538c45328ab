"""Runs the uploads of an agent in threads, with retries and a timeout.

Each user has a queue for each store, so a store that hangs delays no other. The threads are daemons
and nothing waits for them, because a call on a hung file system cannot be interrupted.

Uploads to a directory that wait at the same time are first tried as a batch. They then share one
thread and one sync, and their reports share one entry in the masters' log.
"""

import asyncio
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from pathlib import Path
from queue import Empty, SimpleQueue
from random import Random
from typing import Final

import prometheus_client
import structlog
from msgspec import Struct, field

from trimast.agent.core.effects import UploadResults
from trimast.agent.core.events import UploadDelayed, UploadEnded
from trimast.agent.errors import report_internal_error
from trimast.agent.results.transfer import Transfer, store_batch
from trimast.agent.sandbox.output_files import ResultFile
from trimast.model.backoff import retry_delay_ms
from trimast.model.ids import LaunchId
from trimast.process.fair_slots import FairSlots
from trimast.stores.errors import StoreError
from trimast.stores.result_store import FILE_SCHEME

log = structlog.get_logger()

THREADS_PER_USER: Final = 8
THREADS_PER_QUEUE: Final = 4
THREADS_MAX: Final = 32
BATCH_MAX: Final = 64
BACKOFF_FIRST_MS: Final = 250
BACKOFF_MAX_MS: Final = 8_000
PERMANENT_TRIES: Final = 3
"""The number of tries after an error that is unlikely to pass."""
QUEUED_TRIES_MAX: Final = 10
"""After so many tries, the time that an upload waits for a thread counts toward its timeout."""
DELAYED_AFTER_S: Final = 15.0
"""The time without progress after which the user is told why an upload waits."""
CHECK_INTERVAL_S: Final = 0.25
_IDLE_S: Final = 30.0


class _Queue(Struct):
    """The uploads of one user to one store.

    Attributes:
        running: The uploads of each thread, including abandoned ones.
        success_s: When one of them last succeeded.
    """

    user: str
    waiting: deque[_Upload] = field(default_factory=deque)
    running: set[tuple[_Upload, ...]] = field(default_factory=set)
    success_s: float = 0.0

    def take(self) -> tuple[_Upload, ...]:
        """Remove the next upload or batch, and return what is not abandoned."""
        taken = [self.waiting.popleft()]
        waiting = self.waiting
        while taken[0].may_batch and waiting and waiting[0].may_batch and len(taken) < BATCH_MAX:
            taken.append(waiting.popleft())
        for upload in taken:
            upload.is_queued = False
        return tuple(upload for upload in taken if not upload.transfer.is_abandoned)


class _Upload(Struct, eq=False):
    """An upload that has not ended.

    Attributes:
        order: For a member of a range, it has the key of the range and the plan of the member.
        may_batch: Whether it is yet to be tried in a batch, which does not count as a try.
        waited_s: When the uploads before it in its queue last made progress.
        due_s: When it is abandoned even if it makes progress, because its task is being killed.
        error: Why the latest try failed, or "".
    """

    order: UploadResults
    transfer: Transfer
    on_end: Callable[[UploadEnded], None]
    begun_s: float
    may_batch: bool
    waited_s: float = 0.0
    due_s: float = float("inf")
    is_queued: bool = False
    tries: int = 0
    error: str = ""

    @property
    def launch(self) -> LaunchId:
        return LaunchId(self.order.key, self.order.fence)

    @property
    def queue_name(self) -> tuple[str, str]:
        return self.order.plan.owner_directory, self.order.plan.store


class Uploader:
    """Responds to each `UploadResults` with one `UploadEnded`.

    Args:
        on_delay: Called at most once for each task, before its uploads end.
        stores: The agent's `result_stores`.
        timeout_ms: The time without progress after which an upload fails.
        rotation: The lock of the log rotation.
    """

    def __init__(
        self,
        submit: Callable[[UploadEnded], None],
        *,
        on_delay: Callable[[UploadDelayed], None],
        stores: Sequence[str],
        timeout_ms: int,
        rotation: threading.Lock,
        registry: prometheus_client.CollectorRegistry,
        backoff_first_ms: int = BACKOFF_FIRST_MS,
    ) -> None:
        self._submit = submit
        self._on_delay = on_delay
        self._stores = stores
        self._timeout_s = timeout_ms / 1000
        self._rotation = rotation
        self._backoff_first_ms = backoff_first_ms
        self._random = Random()
        self._loop = asyncio.get_running_loop()
        self._uploads: dict[LaunchId, set[_Upload]] = {}
        self._delayed: set[LaunchId] = set()
        self._queues: dict[tuple[str, str], _Queue] = {}
        self._slots = FairSlots("uploads", THREADS_MAX, per_user_max=THREADS_PER_USER)
        self._threads = DaemonThreads()
        self._timer: asyncio.TimerHandle | None = None
        self._is_dispatch_due = False
        self._metrics = _Metrics(registry, lambda: sum(map(len, self._uploads.values())))

    def start(
        self,
        order: UploadResults,
        sandbox: Path,
        *,
        account: str = "",
        bytes_max: int | None = None,
        files: Sequence[ResultFile] | None = None,
        on_end: Callable[[UploadEnded], None] | None = None,
    ) -> None:
        """Begin an upload. See `Transfer` for the arguments.

        Args:
            on_end: Gets the event instead. A range has an upload for each member.
        """
        transfer = Transfer(
            order.plan,
            sandbox,
            self._stores,
            self._rotation,
            account=account,
            bytes_max=bytes_max,
            files=files,
        )
        may_batch = order.plan.store.startswith(FILE_SCHEME)
        upload = _Upload(order, transfer, on_end or self._submit, time.monotonic(), may_batch)
        self._uploads.setdefault(upload.launch, set()).add(upload)
        self._enqueue(upload)
        if self._timer is None:
            self._timer = self._loop.call_later(CHECK_INTERVAL_S, self._expire)

    def limit(self, launch: LaunchId, left_ms: int) -> None:
        """Abandon the uploads of a task unless they succeed within this time."""
        for upload in self._uploads.get(launch, ()):
            upload.due_s = min(upload.due_s, time.monotonic() + left_ms / 1000)

    def close(self) -> None:
        """Abandon all uploads without an event. A restarted agent begins them again."""
        for upload in self._list_uploads():
            upload.transfer.is_abandoned = True
        self._uploads.clear()
        if self._timer is not None:
            self._timer.cancel()

    def _list_uploads(self) -> list[_Upload]:
        return [upload for uploads in self._uploads.values() for upload in uploads]

    def _enqueue(self, upload: _Upload) -> None:
        name = upload.queue_name
        upload.is_queued = True
        self._queues.setdefault(name, _Queue(name[0])).waiting.append(upload)
        if not self._is_dispatch_due:
            self._is_dispatch_due = True
            self._loop.call_soon(self._dispatch)  # Exits arrive in bursts.

    def _dispatch(self) -> None:
        self._is_dispatch_due = False
        for name, queue in list(self._queues.items()):
            while queue.waiting and self._has_thread_for(queue):
                if uploads := queue.take():
                    queue.running.add(uploads)
                    self._slots.acquire_nowait(queue.user)
                    work: Callable[..., None] = self._try
                    if uploads[0].may_batch:
                        work = self._try_batch
                    self._threads.run(partial(work, *uploads))
            if not (queue.waiting or queue.running):
                del self._queues[name]

    def _has_thread_for(self, queue: _Queue) -> bool:
        return len(queue.running) < THREADS_PER_QUEUE and self._slots.has_room(queue.user)

    def _try_batch(self, *uploads: _Upload) -> None:
        """Store the small uploads of a batch. Runs in a thread."""
        stored: set[Transfer] = set()
        try:
            stored = store_batch([upload.transfer for upload in uploads])
        except BaseException as problem:  # The slot must be released whatever a library raises.
            report_internal_error(uploads[0].order.key, uploads[0].order.fence, problem)
        with suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._on_batch_tried, uploads, stored)

    def _on_batch_tried(self, uploads: tuple[_Upload, ...], stored: set[Transfer]) -> None:
        self._release_thread(uploads, has_succeeded=bool(stored))
        for upload in uploads:
            upload.may_batch = False
            if upload.transfer not in stored:
                self._enqueue(upload)
            elif not upload.transfer.is_abandoned:
                self._end(upload, "")

    def _release_thread(self, uploads: tuple[_Upload, ...], *, has_succeeded: bool) -> None:
        queue = self._queues[uploads[0].queue_name]
        queue.running.remove(uploads)
        self._slots.release(queue.user)
        if has_succeeded:
            queue.success_s = time.monotonic()
        self._dispatch()

    def _try(self, upload: _Upload) -> None:
        """Make one try. Runs in a thread."""
        error = None
        try:
            upload.transfer.run()
        except StoreError as problem:
            error = problem
        except BaseException as problem:  # The slot must be released whatever a library raises.
            reason = report_internal_error(upload.order.key, upload.order.fence, problem)
            error = StoreError(reason, is_permanent=True)
        with suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._on_tried, upload, error)

    def _on_tried(self, upload: _Upload, error: StoreError | None) -> None:
        self._release_thread((upload,), has_succeeded=error is None)
        upload.tries += 1
        if upload.transfer.is_abandoned:
            return
        upload.error = "" if error is None else str(error)
        if error is None or (error.is_permanent and upload.tries >= PERMANENT_TRIES):
            self._end(upload, upload.error)
            return
        self._metrics.retries.inc()
        delay_ms = retry_delay_ms(
            upload.tries - 1, self._random, first_ms=self._backoff_first_ms, max_ms=BACKOFF_MAX_MS
        )
        self._loop.call_later(delay_ms / 1000, self._enqueue, upload)

    def _expire(self) -> None:
        now_s = time.monotonic()
        for upload in self._list_uploads():
            stalled_s = now_s - self._find_progress(upload)
            if now_s >= upload.due_s:
                self._end(upload, upload.error or "the task was stopped meanwhile")
            elif stalled_s >= self._timeout_s:
                silence = (
                    f"it has not responded for {self._timeout_s:g} s; check the store and the "
                    "network, or raise the agents' --upload-timeout-ms"
                )
                self._end(upload, upload.error or silence)
            elif stalled_s >= DELAYED_AFTER_S and upload.launch not in self._delayed:
                self._report_delay(upload)
        if self._uploads:
            self._timer = self._loop.call_later(CHECK_INTERVAL_S, self._expire)
        else:
            self._timer = None

    def _report_delay(self, upload: _Upload) -> None:
        self._delayed.add(upload.launch)
        order = upload.order
        log.warning("upload_delayed", **order.key._asdict(), store=order.plan.store)
        place = order.plan.store or "its sandbox"
        error = upload.error or "it does not respond"
        self._on_delay(UploadDelayed(order.key, order.fence, f"{place}: {error}"))

    def _find_progress(self, upload: _Upload) -> float:
        """Return the time of the last progress of an upload, or of the uploads ahead of it."""
        queue = self._queues.get(upload.queue_name)
        if queue is not None and upload.is_queued and upload.tries < QUEUED_TRIES_MAX:
            if queue.running:
                queues = [queue]
            else:
                queues = list(self._queues.values())
            batches = (batch for awaited in queues for batch in awaited.running)
            others = (other.transfer.progress_s for batch in batches for other in batch)
            upload.waited_s = max(upload.waited_s, queue.success_s, *others)
        return max(upload.begun_s, upload.waited_s, upload.transfer.progress_s)

    def _end(self, upload: _Upload, error: str) -> None:
        order = upload.order
        metrics = self._metrics
        uploads = self._uploads[upload.launch]
        uploads.remove(upload)
        if not uploads:
            del self._uploads[upload.launch]
            self._delayed.discard(upload.launch)
        upload.transfer.is_abandoned = True
        if error:
            metrics.failed.inc()
            # The error may name a file. Only the message of the attempt has it.
            log.warning("upload_failed", **order.key._asdict(), store=order.plan.store)
        elif order.plan.store:
            metrics.stored.inc()
            metrics.bytes.inc(upload.transfer.stored_bytes)
            metrics.seconds.observe(time.monotonic() - upload.begun_s)
        upload.on_end(UploadEnded(order.key, order.fence, error, upload.transfer.missing))


class DaemonThreads:
    """Runs each call at once, in an idle thread or in a new one."""

    def __init__(self) -> None:
        self._calls = SimpleQueue[Callable[[], None]]()
        self._idle = threading.Semaphore(0)

    def run(self, function: Callable[[], None]) -> None:
        self._calls.put(function)
        if not self._idle.acquire(blocking=False):
            threading.Thread(target=self._work, name="upload", daemon=True).start()

    def attempt(self, function: Callable[[], None]) -> asyncio.Future[str]:
        """Run a function, and return a future of its error, which is "" after a success."""
        outcome = Future[str]()
        outcome.set_running_or_notify_cancel()

        def call() -> None:
            try:
                function()
            except BaseException as error:  # A panic of obstore is no `Exception`.
                outcome.set_result(str(error) or repr(error))
            else:
                outcome.set_result("")

        self.run(call)
        return asyncio.wrap_future(outcome)

    def _work(self) -> None:
        while True:
            try:
                function = self._calls.get(timeout=_IDLE_S)
            except Empty:
                if self._idle.acquire(blocking=False):
                    return
                continue
            function()
            self._idle.release()


class _Metrics:
    def __init__(
        self, registry: prometheus_client.CollectorRegistry, count_pending: Callable[[], int]
    ) -> None:
        def counter(name: str, text: str, *labels: str) -> prometheus_client.Counter:
            return prometheus_client.Counter(
                f"trimast_agent_{name}", text, labels, registry=registry
            )

        ended = counter(
            "uploads_total", "Uploads of results. A failed upload fails its attempt.", "result"
        )
        self.stored = ended.labels("stored")
        self.failed = ended.labels("failed")
        self.retries = counter(
            "upload_retries_total", "Failed tries of uploads. They show an unreliable store."
        )
        self.bytes = counter("upload_bytes_total", "Size of the results that were stored.")
        self.seconds = prometheus_client.Histogram(
            "trimast_agent_upload_seconds",
            "Time of a successful upload, during which its task keeps its resources.",
            buckets=(0.01, 0.05, 0.1, 0.5, 1, 5, 10, 30, 60, 300, 900),
            registry=registry,
        )
        prometheus_client.Gauge(
            "trimast_agent_uploads_pending",
            "Tasks that have exited and wait for their upload. It grows if a store is slow.",
            registry=registry,
        ).set_function(count_pending)
