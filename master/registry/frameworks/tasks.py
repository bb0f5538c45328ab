"""Commands that launch, update, acknowledge and kill the tasks of frameworks."""

from itertools import islice
from typing import Final

from msgspec.structs import replace

from trimast.master.registry.command import EXCLUSIVE_WEIGHT, Command, Commit
from trimast.master.registry.frameworks.reservations import validate_parts
from trimast.master.registry.outcome import APPLIED, Applied, Outcome, refused
from trimast.master.registry.records import TaskRecord, executor_key
from trimast.master.registry.retention import truncate_update
from trimast.master.registry.state import RegistryState
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.ids import FrameworkId, TaskId, TaskKey
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.resources import Resources, total_of
from trimast.model.status_update import StatusUpdate
from trimast.model.task import ExecutorKind, TaskInfo
from trimast.model.task_lifecycle import NEXT_STATES, TaskState

REPORTS_MAX: Final = 100
"""Limit of unacknowledged reports for each task; see `_limit_reports`."""
EARLIER_MAX: Final = 5
_LIVE_STATES: Final = frozenset({TaskState.STARTING, TaskState.RUNNING, TaskState.KILLING})


class UpdateTaskStatus(Command):
    """Status reports of an agent about one launch. Once committed, the masters deliver them.

    Attributes:
        update: The newest report.
        earlier: Older reports that arrived with it, oldest first.
    """

    update: StatusUpdate
    earlier: tuple[StatusUpdate, ...] = ()

    @property
    def updates(self) -> tuple[StatusUpdate, ...]:
        return (*self.earlier, self.update)

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        newest = self.update
        known = state.tasks.get(TaskKey(newest.framework_id, newest.task_id))
        # A task id can be reused. The fence keeps a late report about an earlier launch from
        # changing the current one.
        if known is None or known.fence != newest.fence:
            return refused(RefusalReason.TASK_UNKNOWN, newest.task_id)
        task_state = known.state
        sequence = known.sequence
        may_lack = known.may_lack_reports
        taken: list[StatusUpdate] = []
        refusal: Refused | None = None
        for update in self.updates:
            if update.sequence <= sequence or task_state.is_terminal:
                refusal = refused(
                    RefusalReason.NOTHING_TO_DO, f"{update.task_id}: report received already"
                )
                continue
            # Accepting a report after a gap would lose the missing ones: when the agent resends
            # them, they would count as duplicates.
            if update.sequence != sequence + 1 and not may_lack:
                detail = f"{update.task_id}: report {update.sequence} came before {sequence + 1}"
                refusal = refused(RefusalReason.OUT_OF_ORDER, detail)
                continue
            sequence = update.sequence
            may_lack = False
            if task_state is TaskState.KILLING and update.state is TaskState.FINISHED:
                # Some programs exit with 0 when they are killed.
                update = replace(update, state=TaskState.KILLED)
            is_free = _allows_any_order(known) and update.state in _LIVE_STATES
            if update.state not in NEXT_STATES[task_state] and not is_free:
                detail = f"{update.task_id} cannot change from {task_state} to {update.state}"
                refusal = refused(RefusalReason.NOTHING_TO_DO, detail)
                continue
            task_state = update.state
            taken.append(update)
        if taken:
            return _record_updates(
                state, known, taken, sequence=sequence, may_lack_reports=may_lack
            )
        # A report with an impossible state uses up its number, or all later ones would be refused.
        if sequence != known.sequence:
            state.replace_task(replace(known, sequence=sequence, may_lack_reports=may_lack))
        assert refusal is not None
        return refusal

    def __str__(self) -> str:
        return f"task {self.update.task_id} of {self.update.framework_id} is {self.update.state}"


class MarkTaskGone(Command):
    """Reports a task as terminated on behalf of an agent that no longer has it."""

    fence: int
    update: StatusUpdate

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        update = self.update
        task = state.tasks.get(TaskKey(update.framework_id, update.task_id))
        if task is None or task.fence != self.fence or task.state.is_terminal:
            return refused(RefusalReason.NOTHING_TO_DO, f"{update.task_id} has already ended")
        sequence = task.sequence
        may_lack = task.may_lack_reports
        return _record_updates(state, task, [update], sequence=sequence, may_lack_reports=may_lack)

    def __str__(self) -> str:
        return f"give up task {self.update.task_id} of {self.update.framework_id}"


class AcknowledgeStatusUpdate(Command):
    """Drops a report from the registry, because the framework has received it.

    Attributes:
        covers_earlier: Whether to drop earlier reports about the task too, because they were sent
            before this one on the same stream.
    """

    framework_id: FrameworkId
    task_id: TaskId
    uuid: bytes
    covers_earlier: bool = False

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        task = state.tasks.get(TaskKey(self.framework_id, self.task_id))
        if task is None:
            return refused(RefusalReason.TASK_UNKNOWN, self.task_id)
        uuids = [report.uuid for report in task.reports]
        if self.uuid not in uuids:
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.task_id}: no such report")
        place = uuids.index(self.uuid)
        earlier = () if self.covers_earlier else task.reports[:place]
        left = earlier + task.reports[place + 1 :]
        latest = task.latest
        if not left and latest is not None and not task.state.is_terminal:
            # Share strings with the task itself: it may run for years, next to a million others.
            latest = replace(latest, task_id=task.info.task_id, fence=task.fence)
        task = replace(task, reports=left, latest=latest)
        _store_task(state, task)
        return Applied(task)

    def __str__(self) -> str:
        return f"acknowledge a report of task {self.task_id} of {self.framework_id}"


class RequestKill(Command):
    """Requests a kill. Leaders repeat the order until the agent reports the task terminated."""

    framework_id: FrameworkId
    task_id: TaskId
    grace_ms: int | None

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        task = state.tasks.get(TaskKey(self.framework_id, self.task_id))
        if task is None or task.state.is_terminal:
            return refused(RefusalReason.TASK_UNKNOWN, self.task_id)
        task = replace(task, kill=state.request_kill(self.grace_ms))
        state.replace_task(task)
        return Applied(task)

    def __str__(self) -> str:
        return f"kill task {self.task_id} of {self.framework_id}"


def _allows_any_order(task: TaskRecord) -> bool:
    """Return whether the task may report its non-terminal states in any order.

    As in Mesos, a custom executor may do so, for example with STARTING when it restarts the task.
    """
    executor = task.info.executor
    return executor is not None and executor.kind is ExecutorKind.CUSTOM


def _record_updates(
    state: RegistryState,
    task: TaskRecord,
    updates: list[StatusUpdate],
    *,
    sequence: int,
    may_lack_reports: bool,
) -> Applied:
    newest = updates[-1]
    reports: tuple[StatusUpdate, ...] = ()
    if newest.framework_id in state.frameworks:  # A removed framework receives no updates.
        reports = _limit_reports([*task.reports, *updates])
    task = replace(
        task,
        state=newest.state,
        reports=reports,
        latest=newest,
        sequence=sequence,
        may_lack_reports=may_lack_reports,
        earlier=_earlier_updates(task, updates),
    )
    return Applied(task, _store_task(state, task), tuple(updates))


def _limit_reports(reports: list[StatusUpdate]) -> tuple[StatusUpdate, ...]:
    """Drop the oldest reports beyond the limit, first those that only repeat a state."""
    position = 1
    while len(reports) > REPORTS_MAX and position < len(reports) - 1:
        if reports[position].state is reports[position - 1].state:
            del reports[position]
        else:
            position += 1
    return tuple(reports[-REPORTS_MAX:])


def _earlier_updates(task: TaskRecord, updates: list[StatusUpdate]) -> tuple[StatusUpdate, ...]:
    """Return the new value of `task.earlier` after these updates."""
    earlier = task.earlier
    latest = task.latest
    for update in updates:
        if latest is not None and latest.state is not update.state:
            earlier = (*earlier, truncate_update(latest))[-EARLIER_MAX:]
        latest = update
    return earlier


def _store_task(state: RegistryState, task: TaskRecord) -> Resources:
    """Store the task and return the resources that it released by terminating."""
    # A terminated task stays until its reports are acknowledged, so that any later leader can still
    # deliver them.
    if task.state.is_terminal and not task.reports:
        return state.complete_task(task)
    return state.replace_task(task)


class LaunchTask(Command):
    """Launches a task on the resources of an accepted offer.

    Attributes:
        task: The task. Its fence is the log index of this command.
        shares_executor: Whether the executor already runs other tasks and holds its own resources.
            The launch is refused if the executor has terminated since.
        role: The role whose share the task counts against.
    """

    framework_id: FrameworkId
    task: TaskInfo
    shares_executor: bool = False
    role: str = DEFAULT_ROLE

    @property
    def takes(self) -> Resources:
        """Resources taken from the agent; the first task of an executor includes the executor's."""
        executor = self.task.executor
        if executor is None or self.shares_executor:
            return self.task.resources
        return self.task.resources + executor.resources

    @property
    def tasks(self) -> tuple[TaskInfo, ...]:
        return (self.task,)

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        refusal = _validate_launch(state, self)
        if refusal is not None:
            return refusal
        record = TaskRecord(
            self.framework_id,
            self.task,
            fence=commit.index,
            launched_at_ms=commit.at_ms,
            launch_skew_ms=commit.skew_ms,
            role=self.role,
        )
        state.add_task(record)
        return Applied(record)

    def __str__(self) -> str:
        return f"launch task {self.task.task_id} of {self.framework_id}"


class LaunchGroup(Command):
    """Launches tasks that share an executor: all of them, or none."""

    framework_id: FrameworkId
    tasks: tuple[TaskInfo, ...]
    shares_executor: bool = False
    role: str = DEFAULT_ROLE

    def __post_init__(self) -> None:
        if not self.tasks:
            raise ValueError("a group has at least one task")

    @property
    def takes(self) -> Resources:
        total = total_of(task.resources for task in self.tasks)
        executor = self.tasks[0].executor
        if executor is None or self.shares_executor:
            return total
        return total + executor.resources

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        refusal = _validate_launch(state, self)
        if refusal is not None:
            return refusal
        executor = self.tasks[0].executor
        is_custom = executor is not None and executor.kind is ExecutorKind.CUSTOM
        group_size = len(self.tasks) if is_custom else 0
        for task in self.tasks:
            record = TaskRecord(
                self.framework_id,
                task,
                fence=commit.index,
                launched_at_ms=commit.at_ms,
                launch_skew_ms=commit.skew_ms,
                group_size=group_size,
                role=self.role,
            )
            state.add_task(record)
        return APPLIED

    def __str__(self) -> str:
        return (
            f"launch tasks {', '.join(task.task_id for task in self.tasks)} of {self.framework_id}"
        )

    @property
    def weight(self) -> int:
        """A weight that gives each group its own log entry, and so its own fence.

        Agents identify a group by executor and fence. Two groups with the same executor and fence
        would merge into one, which would never be complete or would terminate as a whole.
        """
        return EXCLUSIVE_WEIGHT


def _validate_launch(state: RegistryState, command: LaunchTask | LaunchGroup) -> Refused | None:
    first = command.tasks[0]
    if command.framework_id not in state.frameworks:
        return refused(RefusalReason.FRAMEWORK_UNKNOWN, command.framework_id)
    for task in command.tasks:
        if TaskKey(command.framework_id, task.task_id) in state.tasks:
            return refused(RefusalReason.TASK_EXISTS, f"Task has duplicate ID: {task.task_id}")
    agent = state.agents.get(first.agent_id)
    if agent is None or not agent.is_reachable:
        return refused(RefusalReason.AGENT_GONE, "Agent removed")
    restriction = agent.restriction
    if restriction is not None and not restriction.admits(command.role, command.takes):
        return refused(RefusalReason.NOT_ALLOWED, f"Agent is kept for {restriction}")
    executor = executor_key(command.framework_id, first)
    others: dict[TaskKey, None] = {}
    if executor is not None:
        others = state.tasks_of_executor.get(executor, {})
    # The leader set `command.takes` aside when it proposed the launch. That amount includes the
    # executor only for its first task, so it is wrong if this has changed since.
    if command.shares_executor != bool(others):
        detail = "Executor terminated: its last task has just ended"
        return refused(RefusalReason.EXECUTOR_GONE, detail)
    # This check gives all tasks of an executor one role, so it need only look at one of them.
    if any(state.tasks[key].role != command.role for key in islice(others, 1)):
        detail = "Executor has tasks of another role"
        return refused(RefusalReason.INVALID, detail)
    # Each task takes a whole volume, so two tasks with the same volume exceed the total.
    total = state.total_on(first.agent_id)
    error = validate_parts(command.takes, total)
    if error is not None:
        return refused(RefusalReason.INVALID, error)
    if not total.covers(state.taken_on(first.agent_id) + command.takes):
        detail = f"{first.agent_id} has less than {command.takes} left"
        return refused(RefusalReason.NOT_ENOUGH_RESOURCES, detail)
    return None
