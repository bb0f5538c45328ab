"""The routes for the tasks of all frameworks and jobs."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from master.api.pages import Listing
from master.api.router import ApiError, Body, Call, Count, has_labels, route
from master.leader.events import PauseRequested
from master.registry.jobs.records import JobRecord
from master.registry.records import TaskRecord
from master.registry.state import RegistryState
from master.registry.tasks import RequestKill
from master.views.events import LAUNCHED, ClusterHistory
from master.views.rows import TaskRow, finished_task_rows, task_row
from trimast.auth.principal import current_principal
from trimast.model.access import Verb
from trimast.model.ids import FrameworkId, TaskId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.task_lifecycle import TaskState

EVENTS_MAX: Final = 200

_Record = TaskRecord | tuple[JobRecord, TaskRow]
"""A task of the registry, or a finished task that only its job remembers."""


class KillRequest(Body, frozen=True):
    """How to kill a task.

    Attributes:
        grace_ms: The time from SIGTERM to SIGKILL. By default, the task's own.
    """

    grace_ms: Count | None = None


@dataclass(frozen=True, slots=True)
class TaskEvent:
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


@dataclass(frozen=True, slots=True)
class TaskDetails:
    """One launch of a task.

    Attributes:
        task: The task, or null if only its events are still known.
        hostname: The name of its agent, or "".
        command: Its command, or "" if the caller may not read its output.
        events: The latest changes of its state, oldest first.
    """

    task: TaskRow | None
    hostname: str
    command: str
    events: list[TaskEvent]


@dataclass(frozen=True, slots=True)
class TaskRoutes:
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
            completed: Include the most recent tasks that have terminated.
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
            if isinstance(record, TaskRecord):
                info = record.info
                its_id, its_name, where = (
                    info.task_id,
                    info.name,
                    (record.framework_id, record.agent_id),
                )
                its_state = state and registry.state_of(record).value
                its_owner = owner and registry.owner_of(record)
            else:
                job, row = record
                info, its_id, its_name, where = (
                    job.info.template,
                    row.id,
                    row.name,
                    (JOBS, row.agent_id),
                )
                its_state, its_owner = row.state, job.owner
            return (
                task_id in ("", its_id)
                and (name in its_id or name in its_name)
                and state in (None, its_state)
                and owner in ("", its_owner)
                and framework_id in ("", where[0])
                and agent_id in ("", where[1])
                and has_labels(info.labels, label)
            )

        return Listing(
            _snapshot(registry, TaskId(task_id), completed=completed),
            key=_key_of,
            row=lambda each: task_row(registry, each) if isinstance(each, TaskRecord) else each[1],
            matches=matches,
        )

    @route("GET", "/v1/tasks/{framework_id}/{task_id}", Verb.VIEW)
    async def show_task(
        self, call: Call, framework_id: str, task_id: str, *, fence: Count = 0
    ) -> TaskDetails:
        """Show a task with its command and its recent events.

        Args:
            framework_id: The id of its framework, or `jobs`.
            task_id: The id of the task.
            fence: The log index of a launch, or 0 for the latest one. Task ids can be used again.
        """
        registry = call.registry
        task = _find_launch(registry, TaskKey(FrameworkId(framework_id), TaskId(task_id)), fence)
        events = [
            TaskEvent(event.index, event.at_ms, event.state, event.agent_id)
            for event in self.history.ring.after((task.fence if task else fence) - 1)
            if event.id == task_id and event.framework_id == framework_id
        ]
        events = (_until_next_launch(events, fence) if fence else events)[-EVENTS_MAX:]
        if task is None:
            if not events:
                raise ApiError(404, f"no task {task_id!r} is known; see: trimast tasks --completed")
            return TaskDetails(None, "", "", events)
        agent, command = registry.agents.get(task.agent_id), task.info.command
        # The command may contain secrets, like the output.
        refusal = current_principal().validate_permission(Verb.LOGS, registry.owner_of(task))
        return TaskDetails(
            task_row(registry, task),
            "" if agent is None else agent.info.hostname,
            "" if refusal else " ".join(command.arguments) or command.value,
            events,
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
        await call.submit(lambda number: PauseRequested(number, *key, paused=True))

    @route("POST", "/v1/tasks/{framework_id}/{task_id}/resume", Verb.CONTROL)
    async def resume_task(self, call: Call, framework_id: str, task_id: str) -> None:
        """Ask a paused task to resume.

        Args:
            framework_id: The id of its framework, or `jobs`.
            task_id: The id of the task.
        """
        key = FrameworkId(framework_id), TaskId(task_id)
        await call.submit(lambda number: PauseRequested(number, *key, paused=False))


def _find_launch(registry: RegistryState, key: TaskKey, fence: int) -> TaskRecord | None:
    live, completed = registry.tasks.get(key), registry.completed_tasks
    if fence:
        return live if live and live.fence == fence else completed.get((key, fence))
    return live or next((task for task in reversed(completed.values()) if task.key == key), None)


def _until_next_launch(events: list[TaskEvent], fence: int) -> list[TaskEvent]:
    """Return the events without those of later tasks that have the same id."""
    later = (event.index for event in events if event.state == LAUNCHED)
    end = next((index for index in later if index > fence), None)
    return [event for event in events if end is None or event.index < end]


def _snapshot(registry: RegistryState, task_id: TaskId, *, completed: bool) -> Iterator[_Record]:
    """Capture the tasks now, and return a lazy iterator over them."""
    if task_id:  # Look it up by key, since the registry may hold a million others.
        keys = (TaskKey(owner, task_id) for owner in registry.frameworks_with_tasks())
        tasks = list(filter(None, map(registry.tasks.get, keys)))
    else:
        tasks = list(registry.tasks.values())
    jobs: list[JobRecord] = []
    if completed:
        tasks += registry.completed_tasks.values()
        records = registry.jobs.records.items()
        jobs = [job for name, job in records if not task_id or task_id.startswith(f"{name}.")]

    def iterate() -> Iterator[_Record]:
        yield from (
            (job, row) for job in jobs for row in finished_task_rows(registry, job, task_id)
        )
        yield from tasks

    return iterate()


def _key_of(record: _Record) -> str:
    """Return a key that sorts by launch, and then by id, with shorter numbers first."""
    if isinstance(record, TaskRecord):
        index, framework_id, task_id = record.fence, record.framework_id, record.info.task_id
    else:
        index, framework_id, task_id = record[0].index, JOBS, record[1].id
    return f"{index:020}{len(task_id):04}{task_id}/{framework_id}"
