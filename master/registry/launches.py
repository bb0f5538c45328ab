"""Commands that launch tasks and task groups."""

from itertools import islice

from master.registry.command import EXCLUSIVE_WEIGHT, Command, Commit
from master.registry.outcome import APPLIED, Applied, Outcome, refused
from master.registry.records import AgentState, TaskRecord, executor_key
from master.registry.reservations import fault_of_parts
from master.registry.state import RegistryState
from trimast.model.executor import ExecutorKind
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.ids import FrameworkId, TaskKey
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.resources import Resources, total_of
from trimast.model.task import TaskInfo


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
        return total if executor is None or self.shares_executor else total + executor.resources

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
    if agent is None or agent.state is not AgentState.ACTIVE:
        return refused(RefusalReason.AGENT_GONE, "Agent removed")
    executor = executor_key(command.framework_id, first)
    others = state.tasks_of_executor.get(executor, {}) if executor is not None else {}
    if command.shares_executor != bool(others):
        detail = "Executor terminated: its last task has just ended"
        return refused(RefusalReason.EXECUTOR_GONE, detail)
    if any(state.tasks[key].role != command.role for key in islice(others, 1)):
        detail = "Executor has tasks of another role"
        return refused(RefusalReason.INVALID, detail)
    # Each task takes a whole volume, so two tasks with the same volume exceed the total.
    total = state.total_on(first.agent_id)
    error = fault_of_parts(command.takes, total)
    if error is not None:
        return refused(RefusalReason.INVALID, error)
    if not total.covers(state.used_on(first.agent_id) + command.takes):
        detail = f"{first.agent_id} has less than {command.takes} left"
        return refused(RefusalReason.NOT_ENOUGH_RESOURCES, detail)
    return None
