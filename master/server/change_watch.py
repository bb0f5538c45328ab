"""Wakes each blocking query when its object changes, and bounds the time spent on queries.

The undo log of the registry names all that a command has changed, so no command has to announce
its changes. See docs/decisions/0150-reads-in-a-deep-queue.md.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from time import process_time
from typing import Any, Final, TypeVar

from trimast.auth.principal import current_user
from trimast.master.registry.collections import add_key, drop_key
from trimast.master.registry.jobs.names import find_named
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JobName, TaskId
from trimast.model.jobs.info import JOBS, name_of_job
from trimast.process.fair_slots import FairSlots

INTERVAL_MIN_S: Final = 0.02
"""The pause of a query that was woken in vain, so that a busy cluster cannot keep it running."""
SWEEP_S: Final = 1.0
"""Queries are also evaluated this often, since the leader's memory changes without the log."""
SWEEP_STEP_MIN_S: Final = 0.002
REST_FACTOR: Final = 4
"""Queries about single objects use at most a fifth of the event loop's time, as do all others."""
REST_MAX_S: Final = 1.0

Subject = tuple[str, ...]
"""An object of the registry, named by the segments of its path below `/v1`."""
CLUSTER: Final[Subject] = ()
"""The subject that every command changes."""

ResultT = TypeVar("ResultT")


class ChangeWatch:
    """The requests that wait for changes of the registry. Without any, it does nothing."""

    def __init__(self, registry: RegistryState) -> None:
        self._registry = registry
        self._subscribers: dict[Subject, dict[asyncio.Event, None]] = {}
        self._sweep_order = OrderedDict[asyncio.Event, Subject]()
        self._is_sweeping = False
        # The rest after a long listing must not delay the query about one job.
        self._object_slot = FairSlots("blocking queries", 1)
        self._cluster_slot = FairSlots("blocking queries", 1)

    def on_applied(self) -> None:
        """Wake the subscribers of all that the last command has changed."""
        if not self._subscribers:
            return
        for subject in self._subscribers.keys() & _list_changed(self._registry):
            self._wake(subject)

    def wake_all(self) -> None:
        """Wake all subscribers, because there is a new leader or a snapshot was installed."""
        for subject in self._subscribers:
            self._wake(subject)

    @contextmanager
    def subscribe(self, subjects: Collection[Subject]) -> Iterator[asyncio.Event]:
        """Yield an event that is set whenever one of the subjects may have changed.

        Clear the event before each read, and not after it. Then no change is missed, even if the
        read takes several event loop iterations.
        """
        changed = asyncio.Event()
        for subject in subjects:
            add_key(self._subscribers, subject, changed)
        try:
            yield changed
        finally:
            self._sweep_order.pop(changed, None)
            for subject in subjects:
                drop_key(self._subscribers, subject, changed)

    async def block(
        self,
        subject: Subject,
        evaluate: Callable[[], Awaitable[ResultT]],
        is_known: Callable[[ResultT], bool],
        timeout_s: float,
    ) -> ResultT:
        """Return the first result of a query that is not known, or its result after the timeout."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        slot = self._cluster_slot if subject == CLUSTER else self._object_slot
        user = current_user()
        with self.subscribe([subject]) as changed:
            result = await evaluate()
            self._join_sweep(changed, subject)
            was_woken = False
            while is_known(result) and loop.time() < deadline_s:
                if was_woken:
                    await asyncio.sleep(min(INTERVAL_MIN_S, deadline_s - loop.time()))
                await wait_until(changed, deadline_s)
                was_woken = True
                await slot.acquire(user)
                changed.clear()
                began_s = process_time()
                try:
                    result = await evaluate()
                finally:
                    rest_s = min(REST_MAX_S, REST_FACTOR * (process_time() - began_s))
                    loop.call_later(rest_s, slot.release, user)
            return result

    def _wake(self, subject: Subject) -> None:
        for changed in self._subscribers[subject]:
            changed.set()

    def _join_sweep(self, changed: asyncio.Event, subject: Subject) -> None:
        self._sweep_order[changed] = subject
        if not self._is_sweeping:
            self._is_sweeping = True
            asyncio.get_running_loop().call_later(SWEEP_S, self._sweep, None)

    def _sweep(self, woken: asyncio.Event | None) -> None:
        """Wake one query at a time, so that a real change never waits behind many of them.

        Args:
            woken: The query that the sweep has woken last.
        """
        if not self._sweep_order:
            self._is_sweeping = False
            return
        if woken is None or not self._needs_object_slot(woken):
            woken = next(iter(self._sweep_order))
            self._sweep_order.move_to_end(woken)
            woken.set()
        delay_s = max(SWEEP_STEP_MIN_S, SWEEP_S / len(self._sweep_order))
        asyncio.get_running_loop().call_later(delay_s, self._sweep, woken)

    def _needs_object_slot(self, changed: asyncio.Event) -> bool:
        return changed.is_set() and self._sweep_order.get(changed, CLUSTER) != CLUSTER


async def wait_until(changed: asyncio.Event, deadline_s: float) -> None:
    """Wait for an event, at most until a time of the event loop."""
    with suppress(TimeoutError):
        async with asyncio.timeout_at(deadline_s):
            await changed.wait()


def job_subject(name: str) -> Subject:
    return ("jobs", name)


def find_subject(registry: RegistryState, segments: Sequence[str]) -> Subject:
    """Return the object on which a response depends, given the segments of its path below `/v1`.

    It is `CLUSTER` for a listing, and for an alias such as `last`, whose meaning can change.
    """
    match segments:
        case (_, _, "explanation"):
            return CLUSTER
        case ("jobs", name, *_):
            user = registry.owner_name(current_user())
            return _find_job_subject(find_named(registry, user, name))
        case ("tasks", framework_id, task_id) if framework_id == JOBS:
            return _find_job_subject(registry.jobs.find(name_of_job(TaskId(task_id))))
        case ("tasks", framework_id, task_id):
            return ("tasks", framework_id, task_id)
        case ("agents", agent_id) if agent_id in registry.agents:
            return ("agents", agent_id)
        case ("frameworks", framework_id) if framework_id in registry.frameworks:
            return ("frameworks", framework_id)
        case _:
            return CLUSTER


def _find_job_subject(job: JobRecord | None) -> Subject:
    if job is None or job.schedule is not None:  # A cron job shows its runs, which are other jobs.
        return CLUSTER
    return job_subject(job.info.name)


def _list_changed(registry: RegistryState) -> Iterator[Subject]:
    """Yield the subjects that the last command has changed, some of them repeatedly."""
    yield CLUSTER
    jobs = registry.jobs
    changes = registry.changes
    parts: list[dict[JobName, Any]] = [
        jobs.records,
        jobs.past,
        jobs.survivors_of,
        jobs.attempts.lost,
    ]
    for by_name in parts:
        yield from map(job_subject, changes.find_replaced(by_name))
    for framework_id in changes.find_replaced(registry.frameworks):
        yield ("frameworks", framework_id)
    for key, before in changes.find_replaced(registry.tasks).items():
        if task := registry.tasks.get(key, before):
            yield from _list_subjects_of(task)
    for agent_id in changes.find_replaced(registry.agents):
        yield ("agents", agent_id)
        # Whether a task is unreachable follows from the record of its agent.
        for task in registry.tasks_of_agent(agent_id):
            yield from _list_subjects_of(task)


def _list_subjects_of(task: TaskRecord) -> Iterator[Subject]:
    yield ("agents", task.agent_id)
    if task.framework_id == JOBS:
        yield job_subject(task.instance_id.job)
    else:
        yield ("frameworks", task.framework_id)
        yield ("tasks", *task.key)
