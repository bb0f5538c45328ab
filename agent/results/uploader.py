"""Runs the uploads of an agent in threads, with retries and a timeout.

Each user has a queue for each store, so a store that hangs delays no other. The threads are daemons
and nothing waits for them, because a call on a hung file system cannot be interrupted.
"""

import asyncio
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Final

import prometheus_client
import structlog

from agent.core.effects import UploadResults
from agent.core.events import UploadEnded
from agent.results.transfer import Transfer
from agent.runtime.errors import report_internal_error
from trimast.model.ids import LaunchId
from trimast.net.result_store import StoreError

log = structlog.get_logger()

THREADS_PER_USER: Final = 8
THREADS_PER_QUEUE: Final = 4
THREADS_MAX: Final = 32
BACKOFF_FIRST_S: Final = 0.25
BACKOFF_MAX_S: Final = 8.0
PERMANENT_TRIES: Final = 3
"""The number of tries after an error that is unlikely to pass."""
QUEUED_TRIES_MAX: Final = 10
"""After so many tries, the time that an upload waits for a thread counts toward its timeout."""
CHECK_INTERVAL_S: Final = 0.25
_IDLE_S: Final = 30.0


@dataclass(slots=True)
class _Queue:
    """The uploads of one user to one store.

    Attributes:
        running: The uploads that have a thread, including abandoned ones.
        success_s: When one of them last succeeded.
    """

    user: str
    waiting: deque["_Upload"] = field(default_factory=deque)
    running: set["_Upload"] = field(default_factory=set)
    success_s: float = 0.0


@dataclass(slots=True, eq=False)
class _Upload:
    """An upload that has not ended.

    Attributes:
        waited_s: When the uploads before it in its queue last made progress.
        due_s: When it is abandoned even if it makes progress, because its task is being killed.
        error: Why the latest try failed, or "".
    """

    order: UploadResults
    transfer: Transfer
    begun_s: float
    waited_s: float = 0.0
    due_s: float = float("inf")
    is_queued: bool = False
    tries: int = 0
    error: str = ""

    @property
    def queue_name(self) -> tuple[str, str]:
        return self.order.plan.prefix.partition("/")[0], self.order.plan.store


class Uploader:
    """Responds to each `UploadResults` with one `UploadEnded`.

    Args:
        stores: The agent's `result_stores`.
        timeout_ms: The time without progress after which an upload fails.
        rotation: The lock of the log rotation.
    """

    def __init__(
        self,
        submit: Callable[[UploadEnded], None],
        *,
        stores: Sequence[str],
        timeout_ms: int,
        rotation: threading.Lock,
        registry: prometheus_client.CollectorRegistry,
        backoff_first_s: float = BACKOFF_FIRST_S,
    ) -> None:
        self._submit = submit
        self._stores = stores
        self._timeout_s = timeout_ms / 1000
        self._rotation = rotation
        self._backoff_first_s = backoff_first_s
        self._loop = asyncio.get_running_loop()
        self._uploads: dict[LaunchId, _Upload] = {}
        self._queues: dict[tuple[str, str], _Queue] = {}
        self._running = Counter[str]()
        self._threads = DaemonThreads()
        self._timer: asyncio.TimerHandle | None = None
        self._metrics = _Metrics(registry, lambda: len(self._uploads))

    def start(self, order: UploadResults, sandbox: Path) -> None:
        transfer = Transfer(order.plan, sandbox, self._stores, self._rotation)
        upload = _Upload(order, transfer, time.monotonic())
        self._uploads[LaunchId(order.key, order.fence)] = upload
        self._enqueue(upload)
        if self._timer is None:
            self._timer = self._loop.call_later(CHECK_INTERVAL_S, self._expire)

    def limit(self, launch: LaunchId, left_ms: int) -> None:
        """Abandon an upload unless it succeeds within this time."""
        if upload := self._uploads.get(launch):
            upload.due_s = min(upload.due_s, time.monotonic() + left_ms / 1000)

    def close(self) -> None:
        """Abandon all uploads without an event. A restarted agent begins them again."""
        while self._uploads:
            self._uploads.popitem()[1].transfer.is_abandoned = True
        if self._timer is not None:
            self._timer.cancel()

    def _enqueue(self, upload: _Upload) -> None:
        name, upload.is_queued = upload.queue_name, True
        self._queues.setdefault(name, _Queue(name[0])).waiting.append(upload)
        self._dispatch()

    def _dispatch(self) -> None:
        for name, queue in list(self._queues.items()):
            while queue.waiting and self._has_thread_for(queue):
                upload = queue.waiting.popleft()
                upload.is_queued = False
                if not upload.transfer.is_abandoned:
                    queue.running.add(upload)
                    self._running[queue.user] += 1
                    self._threads.run(self._try, upload)
            if not (queue.waiting or queue.running):
                del self._queues[name]

    def _has_thread_for(self, queue: _Queue) -> bool:
        is_full = len(queue.running) >= THREADS_PER_QUEUE or self._running.total() >= THREADS_MAX
        return not is_full and self._running[queue.user] < THREADS_PER_USER

    def _try(self, upload: _Upload) -> None:
        """Make one try. Runs in a thread."""
        error = None
        try:
            upload.transfer.run()
        except StoreError as problem:
            error = problem
        except Exception as problem:
            reason = report_internal_error(upload.order.key, upload.order.fence, problem)
            error = StoreError(reason, is_permanent=True)
        with suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._on_tried, upload, error)

    def _on_tried(self, upload: _Upload, error: StoreError | None) -> None:
        queue = self._queues[upload.queue_name]
        queue.running.remove(upload)
        self._running -= Counter([queue.user])
        upload.tries += 1
        if error is None:
            queue.success_s = time.monotonic()
        self._dispatch()
        if upload.transfer.is_abandoned:
            return
        upload.error = "" if error is None else str(error)
        if error is None or (error.is_permanent and upload.tries >= PERMANENT_TRIES):
            self._end(upload, upload.error)
            return
        self._metrics.retries.inc()
        delay_s = min(BACKOFF_MAX_S, self._backoff_first_s * 2 ** min(upload.tries - 1, 10))
        self._loop.call_later(delay_s, self._enqueue, upload)

    def _expire(self) -> None:
        now_s = time.monotonic()
        for upload in list(self._uploads.values()):
            if now_s >= upload.due_s:
                self._end(upload, upload.error or "the task was stopped meanwhile")
            elif now_s - self._find_progress(upload) >= self._timeout_s:
                silence = (
                    f"it has not responded for {self._timeout_s:g} s; check the store and the "
                    "network, or raise the agents' --upload-timeout-ms"
                )
                self._end(upload, upload.error or silence)
        is_idle = not self._uploads
        self._timer = None if is_idle else self._loop.call_later(CHECK_INTERVAL_S, self._expire)

    def _find_progress(self, upload: _Upload) -> float:
        """Return when an upload last made progress, or those for which it waits."""
        queue = self._queues.get(upload.queue_name)
        if queue is not None and upload.is_queued and upload.tries < QUEUED_TRIES_MAX:
            queues = [queue] if queue.running else list(self._queues.values())
            others = (other.transfer.progress_s for each in queues for other in each.running)
            upload.waited_s = max(upload.waited_s, queue.success_s, *others)
        return max(upload.begun_s, upload.waited_s, upload.transfer.progress_s)

    def _end(self, upload: _Upload, error: str) -> None:
        order, metrics = upload.order, self._metrics
        del self._uploads[LaunchId(order.key, order.fence)]
        upload.transfer.is_abandoned = True
        if error:
            metrics.failed.inc()
            log.warning("upload_failed", **order.key._asdict(), store=order.plan.store, error=error)
        elif order.plan.store:
            metrics.stored.inc()
            metrics.bytes.inc(upload.transfer.stored_bytes)
            metrics.seconds.observe(time.monotonic() - upload.begun_s)
        self._submit(UploadEnded(order.key, order.fence, error, upload.transfer.missing))


class DaemonThreads:
    """Runs each call at once, in an idle thread or in a new one."""

    def __init__(self) -> None:
        self._calls = SimpleQueue[tuple[Callable[[_Upload], None], _Upload]]()
        self._idle = threading.Semaphore(0)

    def run(self, function: Callable[[_Upload], None], upload: _Upload) -> None:
        self._calls.put((function, upload))
        if not self._idle.acquire(blocking=False):
            threading.Thread(target=self._work, name="upload", daemon=True).start()

    def _work(self) -> None:
        while True:
            try:
                function, upload = self._calls.get(timeout=_IDLE_S)
            except Empty:
                if self._idle.acquire(blocking=False):
                    return
                continue
            function(upload)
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
        self.stored, self.failed = ended.labels("stored"), ended.labels("failed")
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
