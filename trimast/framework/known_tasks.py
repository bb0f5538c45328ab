"""Tracks a framework's tasks: which are open, which need reconciliation, which updates are new.

Pure state without I/O or a clock; the driver acts on the results.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from trimast.framework.launch import Launch
from trimast.model.ids import TaskId
from trimast.model.status_update import StatusReason, StatusUpdate
from trimast.model.task_lifecycle import TaskState

LOSSES_MAX: Final = 20
"""How often a launch may be lost with a leader before the scheduler is told.

The launch may be what crashes the leaders, so the scheduler decides what to do next.
"""
MAY_RETURN: Final = frozenset({TaskState.LOST, TaskState.GONE, TaskState.UNKNOWN})
"""Terminal states that a master infers itself. The task may still turn out to be running."""


class Verdict(Enum):
    """How the driver handles an update."""

    DELIVER = auto()
    KNOWN = auto()
    """Not passed to the scheduler, but acknowledged if it has a uuid."""
    DUPLICATE = auto()
    """A duplicate: acknowledged again if the first one was acknowledged."""
    LAUNCH_LOST = auto()
    """No leader will ever start the task, unless its launch is sent again."""


@dataclass(slots=True)
class _OpenTask:
    """A task without a terminal update.

    Attributes:
        stream: The number of the stream on which it was launched; 0 if another process launched it,
            or if there was no leader.
        losses: How often its launch was lost.
    """

    stream: int
    losses: int = 0
    state: TaskState = TaskState.STAGING


class _Recent[KeyT, ValueT]:
    """A dict that drops its oldest entries."""

    def __init__(self, entries_max: int) -> None:
        self._entries: dict[KeyT, ValueT] = {}
        self._entries_max = entries_max

    def get(self, key: KeyT) -> ValueT | None:
        return self._entries.get(key)

    def put(self, key: KeyT, value: ValueT) -> None:
        self._entries[key] = value
        if len(self._entries) > self._entries_max:
            del self._entries[next(iter(self._entries))]

    def drop(self, key: KeyT) -> None:
        self._entries.pop(key, None)

    def clear(self) -> None:
        self._entries.clear()


class KnownTasks:
    """The open and recently terminated tasks of a framework.

    Args:
        remembered_max: The number of updates and terminated tasks that are remembered to detect
            duplicates.
        launches_max: The number of tasks without an update whose launches are kept.
    """

    def __init__(self, remembered_max: int, launches_max: int) -> None:
        self._open: dict[TaskId, _OpenTask] = {}
        self._ended: _Recent[TaskId, TaskState] = _Recent(remembered_max)
        self._acknowledged: _Recent[bytes, bool] = _Recent(remembered_max)
        self._unanswered: dict[TaskId, None] = {}
        self._asked_for: set[TaskId] = set()
        self._kills: dict[TaskId, int | None] = {}
        self._launches: _Recent[TaskId, Launch] = _Recent(launches_max)

    @property
    def open_ids(self) -> tuple[TaskId, ...]:
        """Launched tasks without a terminal update."""
        return tuple(self._open)

    @property
    def kills(self) -> dict[TaskId, int | None]:
        """The kills to retry: the grace period in milliseconds for each task that is still open."""
        return dict(self._kills)

    def launched(self, launch: Launch, stream: int) -> None:
        for task_id in (task.task_id for task in launch.tasks):
            self._open[task_id] = _OpenTask(stream)
            self._ended.drop(task_id)
            # A reconciliation response about an earlier task with this id does not apply.
            self._unanswered.pop(task_id, None)
            self._asked_for.discard(task_id)
            self._kills.pop(task_id, None)
            self._launches.drop(task_id)
        self.sent(launch, stream)

    def sent(self, launch: Launch, stream: int) -> None:
        """Keep the launch until its tasks have an update."""
        for part in launch.parts():
            for task in part.tasks:
                self._open.setdefault(task.task_id, _OpenTask(stream)).stream = stream
                if not launch.operations:
                    self._launches.put(task.task_id, part)

    def launch_of(self, task_id: TaskId) -> Launch | None:
        """Return the launch to resend if the launch of this task was lost."""
        return self._launches.get(task_id)

    def forget_launches(self) -> None:
        """Report lost launches to the scheduler, instead of sending them again."""
        self._launches.clear()

    def is_killed(self, task_id: TaskId) -> bool:
        return task_id in self._kills

    def kill(self, task_id: TaskId, grace_ms: int | None) -> None:
        if self._ended.get(task_id) is None:
            self._kills[task_id] = grace_ms

    def record_query(self, task_ids: Iterable[TaskId]) -> None:
        """Record that the scheduler requested these states, so it gets them even if unchanged."""
        self._asked_for.update(task_ids)

    def begin_reconciliation(self) -> None:
        """Mark every open task as unconfirmed after a reconnect, until it gets an update."""
        self._unanswered = dict.fromkeys([*self._open, *sorted(self._asked_for)])

    def unanswered(self) -> list[TaskId]:
        return list(self._unanswered)

    def unconfirmed_by_state(self) -> dict[TaskState, list[TaskId]]:
        """Group unconfirmed tasks by last known state, except those the scheduler requested."""
        by_state: dict[TaskState, list[TaskId]] = {}
        for task_id in self._unanswered:
            task = self._open.get(task_id)
            if task is not None and task_id not in self._asked_for:
                by_state.setdefault(task.state, []).append(task_id)
        return by_state

    def confirmed(self, task_ids: Iterable[TaskId]) -> None:
        """Record that the leader has sent all new updates for these tasks.

        The leader reports nothing about a queued launch, so those tasks are reconciled again.
        """
        for task_id in task_ids:
            if task_id not in self._asked_for and self._launches.get(task_id) is None:
                self._unanswered.pop(task_id, None)

    def is_acknowledged(self, uuid: bytes) -> bool:
        return self._acknowledged.get(uuid) is True

    def acknowledged(self, uuid: bytes) -> None:
        self._acknowledged.put(uuid, True)

    def take(self, update: StatusUpdate, stream: int) -> Verdict:
        """Record `update` and decide how it is handled.

        Args:
            stream: Number of the stream on which it arrived.
        """
        if update.uuid:
            if self._acknowledged.get(update.uuid) is not None:
                return Verdict.DUPLICATE
            self._acknowledged.put(update.uuid, False)
        task_id = update.task_id
        task = self._open.get(update.task_id)
        if task is None:
            return self._take_unopened(update)
        is_wanted = task_id in self._asked_for
        if _is_unknown(update) and self._launches.get(task_id) is not None:
            if task.stream == stream:
                return Verdict.KNOWN  # The response predates the leader's receipt of the launch.
            if task.losses < LOSSES_MAX:
                task.losses += 1
                return Verdict.LAUNCH_LOST
        is_terminal_response = _is_reconciliation(update) and _is_terminal(update)
        if is_terminal_response and task.stream == stream and not is_wanted:
            # This responds to a query from before the launch, about an earlier task with this id.
            return Verdict.KNOWN
        is_own_reconciliation = task_id in self._unanswered and _is_reconciliation(update)
        is_new = is_wanted or not is_own_reconciliation or update.state != task.state
        self._unanswered.pop(task_id, None)
        self._asked_for.discard(task_id)
        self._launches.drop(task_id)
        if _is_terminal(update):
            self._mark_terminated(update)
        else:
            task.state = update.state
        if is_new:
            return Verdict.DELIVER
        return Verdict.KNOWN

    def _take_unopened(self, update: StatusUpdate) -> Verdict:
        """Handle an update of a task that has terminated or that another process launched."""
        end = self._ended.get(update.task_id)
        is_wanted = update.task_id in self._asked_for
        self._asked_for.discard(update.task_id)
        self._unanswered.pop(update.task_id, None)
        if end in MAY_RETURN and update.uuid and update.state is not end:
            end = None  # The agent has returned, and reports what has really happened.
        if end is not None and (_is_terminal(update) or end not in MAY_RETURN):
            if is_wanted and _is_reconciliation(update):
                return Verdict.DELIVER
            return Verdict.KNOWN
        if _is_terminal(update):
            self._mark_terminated(update)
        else:
            self._ended.drop(update.task_id)
            self._open[update.task_id] = _OpenTask(0, state=update.state)
        return Verdict.DELIVER

    def _mark_terminated(self, update: StatusUpdate) -> None:
        self._open.pop(update.task_id, None)
        self._kills.pop(update.task_id, None)
        self._ended.put(update.task_id, update.state)


def _is_terminal(update: StatusUpdate) -> bool:
    return update.state.is_terminal or update.state is TaskState.UNKNOWN


def _is_reconciliation(update: StatusUpdate) -> bool:
    return not update.uuid and update.reason is StatusReason.RECONCILIATION


def _is_unknown(update: StatusUpdate) -> bool:
    """Return whether no master knows the task.

    Frameworks without PARTITION_AWARE see this as LOST. They also see a task on an unreachable
    agent as LOST, but that update names the agent.
    """
    is_unknown = update.state is TaskState.UNKNOWN
    return _is_reconciliation(update) and (
        is_unknown or (update.state is TaskState.LOST and not update.agent_id)
    )
