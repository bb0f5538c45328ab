"""The routes for the tasks of all frameworks and jobs."""

import re
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from trimast.auth.principal import current_principal
from trimast.master.api.access.redaction import may_read_output, redact_task, without_output
from trimast.master.api.errors import ApiError
from trimast.master.api.jobs.names import look_up
from trimast.master.api.pages import Listing, PageRequest
from trimast.master.api.router import Body, Call, Count, has_labels, route
from trimast.master.leader.events import PauseRequested
from trimast.master.registry.frameworks.tasks import RequestKill
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.master.views.cluster.agent_names import agent_name_of, hostname_of
from trimast.master.views.events import LAUNCHED
from trimast.master.views.history import ClusterHistory
from trimast.master.views.jobs.attempts import AttemptRow, attempt_row, deciding_attempt
from trimast.master.views.jobs.finished_tasks import FinishedTask, find_finished_task, seek_tasks
from trimast.master.views.rows import TaskRow, task_row
from trimast.model.access import Verb
from trimast.model.ids import FrameworkId, TaskId, TaskKey
from trimast.model.jobs.info import JOBS, InstanceId, task_id_of
from trimast.model.jobs.names import KEY_MARK
from trimast.model.task_lifecycle import TaskState

EVENTS_MAX: Final = 200

_Record = TaskRecord | FinishedTask


class KillRequest(Body, frozen=True):
    """How to kill a task.

    Attributes:
        grace_ms: The time from SIGTERM to SIGKILL. By default, the task's own.
    """

    grace_ms: Count | None = None


class TaskEvent(Struct, frozen=True):
    """A change of a task's state.

    Attributes:
        index: The index of its log entry.
        at_ms: Its time, in milliseconds since the Unix epoch.
        state: The new state.
        agent_id: The id of the task's agent.
    """

    index: int
    at_ms: int
    state: str
    agent_id: str


class TaskDetails(Struct, frozen=True):
    """One launch of a task.

    Attributes:
        task: The task, or null if only its events are still known.
        hostname: The address of its agent, or "".
        agent_name: The host name of the agent's machine if that is known, and otherwise `hostname`.
        command: Its command, or "" if the caller may not read its output.
        events: The latest 200 changes of its state, oldest first.
        attempt: The record of a finished task of a job, or null.
        may_read_output: Whether the caller may read its output and files.
        may_control: Whether the caller may kill and pause it.
        omitted_events: The number of older changes that the master knows, and `events` lacks.
    """

    task: TaskRow | None
    hostname: str
    agent_name: str
    command: str
    events: list[TaskEvent]
    attempt: AttemptRow | None
    may_read_output: bool
    may_control: bool
    omitted_events: int


class TaskRoutes(Struct, frozen=True):
    history: ClusterHistory

    @route("GET", "/v1/tasks", Verb.VIEW)
    async def list_tasks(
        self,
        call: Call,
        *,
        completed: bool = False,
        task_id: str = "",
        name: str = "",
        state: TaskState | None = None,
        owner: str = "",
        label: tuple[str, ...] = (),
        framework_id: str = "",
        agent_id: str = "",
    ) -> Listing[TaskRow]:
        """List tasks in the order of their launches.

        Args:
            completed: Include the recorded attempts of listed jobs, and the most recent other
                tasks that have terminated.
            task_id: Only the launches with exactly this id.
            name: Only the tasks whose id or name contains this string.
            state: Only the tasks in this state. A terminal state implies `completed`.
            owner: Only the tasks of this user.
            label: Only the tasks with these labels, each as `KEY` or `KEY=VALUE`.
            framework_id: Only the tasks of this framework. Those of jobs have the id `jobs`.
            agent_id: Only the tasks on this agent.
        """
        registry = call.registry
        completed = completed or (state is not None and state.is_terminal)

        def matches(record: _Record) -> bool:
            if isinstance(record, FinishedTask):
                return (
                    _is_named(record.id, name)
                    and task_id in ("", record.id)
                    and state in (None, record.state)
                    and agent_id in ("", record.attempt.agent_id)
                )
            info = record.info
            return (
                task_id in ("", info.task_id)
                and (_is_named(info.task_id, name) or name in info.name)
                and (state is None or state is registry.state_of(record))
                and (not owner or owner == registry.owner_of(record))
                and framework_id in ("", record.framework_id)
                and agent_id in ("", record.agent_id)
                and has_labels(info.labels, label)
            )

        def is_wanted(job: JobRecord) -> bool:
            return owner in ("", job.owner) and has_labels(job.info.run.template.labels, label)

        def seek(page: PageRequest) -> Iterator[FinishedTask]:
            if not completed or framework_id not in ("", JOBS):
                return
            cursor = re.match(r"([0-9]{20})(?:#([0-9]{7}))?", page.after)
            index: int | None = None
            number: int | None = None
            if cursor:
                index = int(cursor[1])
                number = int(cursor[2] or 0)
            jobs = registry.jobs.list_attempted()
            if page.reverse:
                jobs.reverse()
            for job in jobs:
                if index is None:
                    is_past = False
                elif page.reverse:
                    is_past = job.index > index
                else:
                    is_past = job.index < index
                # The listing yields to the event loop, so the job may be gone or replaced by now.
                current = registry.jobs.find(job.info.name)
                if not is_past and current and current.index == job.index and is_wanted(current):
                    first = number if job.index == index else None
                    part = task_id or _with_key_suffix(name, job.info.name)
                    yield from seek_tasks(
                        registry, current, part, state, first=first, reverse=page.reverse
                    )

        def build_row(task: TaskRecord | FinishedTask) -> TaskRow:
            if isinstance(task, TaskRecord):
                return redact_task(task_row(registry, task), registry.owner_of(task))
            return redact_task(task.to_row(), task.job.owner)

        return Listing(
            seek,
            key=_key_of,
            row=build_row,
            matches=matches,
            unsorted=_snapshot(registry, TaskId(task_id), completed=completed),
        )

    @route("GET", "/v1/tasks/{framework_id}/{task_id}", Verb.VIEW)
    async def show_task(
        self, call: Call, framework_id: str, task_id: str, *, fence: Count = 0
    ) -> TaskDetails:
        """Show a task with its command and its recent events.

        Args:
            framework_id: The id of its framework, or `jobs`.
            task_id: The id of the task. `JOB.NUMBER` stands for the latest task of that instance.
            fence: The log index of a launch, or 0 for the latest one. Task ids can be used again.
        """
        registry = call.registry
        if framework_id == JOBS:
            task_id = _find_latest_task_id(call, task_id) or task_id
        key = TaskKey(FrameworkId(framework_id), TaskId(task_id))
        task = _find_launch(registry, key, fence)
        is_of_job = task is None and framework_id == JOBS
        finished: FinishedTask | None = None
        if is_of_job:
            finished = find_finished_task(registry, task_id, fence)
        since = fence
        if task is not None:
            since = task.fence
        elif finished is not None and not fence:
            since = finished.job.index
        events = [
            TaskEvent(event.index, event.at_ms, event.state, event.agent_id)
            for event in self.history.ring.after(since - 1)
            if event.id == task_id and event.framework_id == framework_id
        ]
        if fence:
            events = _until_next_launch(events, fence)
        omitted_events = max(0, len(events) - EVENTS_MAX)
        events = events[omitted_events:]
        principal = current_principal()
        if task is not None:
            row = task_row(registry, task)
            attempt = None
            command = task.info.command
            owner = registry.owner_of(task)
        elif finished is not None:
            job, record = finished
            is_deciding = deciding_attempt(registry, job, record.number) == record
            recorded = attempt_row(registry, job, record, is_deciding=is_deciding)
            [attempt] = without_output(job, [recorded])
            row = finished.to_row()
            command = job.info.run.template.command
            owner = job.owner
        elif events:
            # A revoked attempt has no record. Without its job, only the agent knows the owner.
            listed: JobRecord | None = None
            if is_of_job:
                listed = registry.jobs.find(InstanceId.parse(key.task_id).job)
            if listed is not None and listed.index <= events[-1].index:
                refusal = principal.validate_permission(Verb.LOGS, listed.owner)
            else:
                refusal = principal.validate_any_permission(Verb.LOGS)
            return TaskDetails(
                task=None,
                hostname="",
                agent_name="",
                command="",
                events=events,
                attempt=None,
                may_read_output=refusal is None,
                may_control=False,
                omitted_events=omitted_events,
            )
        else:
            raise ApiError(404, f"no task {task_id!r} is known; see: trimast tasks --completed")
        may_read = may_read_output(owner)
        command_text = ""
        if may_read:  # The command may contain secrets, like the output.
            command_text = " ".join(command.arguments) or command.value
        return TaskDetails(
            task=redact_task(row, owner),
            hostname=hostname_of(registry, row.agent_id),
            agent_name=agent_name_of(registry, row.agent_id),
            command=command_text,
            events=events,
            attempt=attempt,
            may_read_output=may_read,
            may_control=principal.validate_permission(Verb.CONTROL, owner) is None,
            omitted_events=omitted_events,
        )

    @route("POST", "/v1/tasks/{framework_id}/{task_id}/kill", Verb.CONTROL)
    async def kill_task(
        self, call: Call, framework_id: str, task_id: str, body: KillRequest
    ) -> None:
        """Ask a task to stop, without waiting for it.

        Args:
            framework_id: The id of its framework, or `jobs`.
            task_id: The id of the task.
        """
        await call.commit(RequestKill(FrameworkId(framework_id), TaskId(task_id), body.grace_ms))

    @route("POST", "/v1/tasks/{framework_id}/{task_id}/pause", Verb.CONTROL)
    async def pause_task(self, call: Call, framework_id: str, task_id: str) -> None:
        """Ask a task to pause. It keeps its resources until it is resumed or killed.

        Args:
            framework_id: The id of its framework, or `jobs`.
            task_id: The id of the task.
        """
        key = FrameworkId(framework_id), TaskId(task_id)
        await call.claim()
        await call.submit(lambda number: PauseRequested(number, *key, paused=True))

    @route("POST", "/v1/tasks/{framework_id}/{task_id}/resume", Verb.CONTROL)
    async def resume_task(self, call: Call, framework_id: str, task_id: str) -> None:
        """Ask a paused task to resume.

        Args:
            framework_id: The id of its framework, or `jobs`.
            task_id: The id of the task.
        """
        key = FrameworkId(framework_id), TaskId(task_id)
        await call.claim()
        await call.submit(lambda number: PauseRequested(number, *key, paused=False))


def _is_named(task_id: str, part: str) -> bool:
    return _with_key_suffix(part, task_id.partition(".")[0]) in task_id


def _with_key_suffix(part: str, key: str) -> str:
    """Translate a search such as `fit.1` for a job with a key such as `fit~2`."""
    name, mark, suffix = key.partition(KEY_MARK)
    head, dot, tail = part.partition(".")
    if mark and dot and head and name.endswith(head):
        return f"{head}{mark}{suffix}.{tail}"
    return part


def _find_latest_task_id(call: Call, instance_name: str) -> TaskId | None:
    """Return the id of the latest task of an instance such as `web.0`, or None if it has none."""
    registry = call.registry
    name, _, digits = instance_name.rpartition(".")
    named = look_up(call, name)
    if named is None or not re.fullmatch("[0-9]{1,9}", digits):
        return None
    job = named.info.name
    number = int(digits)
    instance = registry.jobs.instance(job, number)
    if instance is not None and instance.is_running:
        return task_id_of(job, number, instance.attempt)
    finished = registry.jobs.attempts.latest(job, number)
    if finished is None:
        return None
    return task_id_of(job, number, finished.attempt)


def _find_launch(registry: RegistryState, key: TaskKey, fence: int) -> TaskRecord | None:
    live = registry.tasks.get(key)
    completed = registry.completed_tasks
    if fence:
        if live and live.fence == fence:
            return live
        return completed.get((key, fence))
    return live or next((task for task in reversed(completed.values()) if task.key == key), None)


def _until_next_launch(events: list[TaskEvent], fence: int) -> list[TaskEvent]:
    """Return the events without those of later tasks that have the same id."""
    launches = (event.index for event in events if event.state == LAUNCHED)
    end = next((index for index in launches if index > fence), None)
    return [event for event in events if end is None or event.index < end]


def _snapshot(registry: RegistryState, task_id: TaskId, *, completed: bool) -> list[TaskRecord]:
    """Return the tasks that the registry has now."""
    if task_id:  # Look it up by key, since the registry may hold a million others.
        keys = (TaskKey(owner, task_id) for owner in registry.frameworks_with_tasks())
        tasks = list(filter(None, map(registry.tasks.get, keys)))
    else:
        tasks = list(registry.tasks.values())
    if completed:
        tasks += registry.completed_tasks.values()
    return tasks


def _key_of(record: _Record) -> str:
    """Return a key that sorts by launch and id. Finished tasks of a job sort by its submission."""
    if isinstance(record, FinishedTask):
        return f"{record.job.index:020}#{record.attempt.number:07}.{record.attempt.attempt:010}"
    task_id = record.info.task_id
    return f"{record.fence:020}{len(task_id):04}{task_id}/{record.framework_id}"
