"""Commands about frameworks: registration, disconnection, removal."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from trimast.master.registry.command import Command, Commit
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.records import FrameworkRecord, FrameworkState, KillRequest
from trimast.master.registry.state import RegistryState
from trimast.model.framework import FRAMEWORK_REMOVED_MESSAGE, FrameworkInfo
from trimast.model.ids import FrameworkId, TaskId, TaskKey
from trimast.model.refusal import RefusalReason

PRINCIPAL_CHANGED: Final = "Changing framework's principal is not allowed."


class AdmitFramework(Command):
    """Registers a framework, or a new subscription of a known one."""

    framework_id: FrameworkId
    info: FrameworkInfo

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        framework_id = self.framework_id
        info = self.info
        if framework_id in state.completed_frameworks:
            return refused(RefusalReason.FRAMEWORK_REMOVED, FRAMEWORK_REMOVED_MESSAGE)
        known = state.frameworks.get(framework_id)
        if known is None:
            state.frameworks[framework_id] = FrameworkRecord(
                framework_id=framework_id,
                info=info,
                state=FrameworkState.ACTIVE,
                subscription=1,
                admitted_at_ms=commit.at_ms,
                changed_at_ms=commit.at_ms,
            )
            return APPLIED
        if known.info.principal != info.principal:
            return refused(RefusalReason.INVALID, PRINCIPAL_CHANGED)
        # Running tasks were started with the old user and checkpoint setting, so both stay.
        kept = replace(info, user=known.info.user, checkpoint=known.info.checkpoint)
        state.frameworks[framework_id] = replace(
            known,
            info=kept,
            state=FrameworkState.ACTIVE,
            subscription=known.subscription + 1,
            changed_at_ms=commit.at_ms,
        )
        return APPLIED

    def __str__(self) -> str:
        return f"framework {self.framework_id} subscribes"


class MarkFrameworkDisconnected(Command):
    """Marks a framework as disconnected, unless it has subscribed again since."""

    framework_id: FrameworkId
    subscription: int

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        known = state.frameworks.get(self.framework_id)
        if known is None or known.subscription != self.subscription:
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.framework_id} has subscribed again")
        state.frameworks[self.framework_id] = replace(
            known, state=FrameworkState.DISCONNECTED, changed_at_ms=commit.at_ms
        )
        return APPLIED

    def __str__(self) -> str:
        return f"framework {self.framework_id} has disconnected"


class RemoveFramework(Command):
    """Removes a framework; `RetireTasks` commands then kill its tasks, in batches.

    Attributes:
        subscription: The command has no effect if the framework has subscribed again since this
            subscription. With None, the framework is always removed.
    """

    framework_id: FrameworkId
    subscription: int | None

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        """Remove the framework. Its tasks hold resources until they are reported terminated."""
        known = state.frameworks.get(self.framework_id)
        if known is None:
            return refused(RefusalReason.FRAMEWORK_UNKNOWN, self.framework_id)
        if self.subscription not in (None, known.subscription):
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.framework_id} has subscribed again")
        state.forget_operations_of(self.framework_id)  # No framework is left to receive them.
        state.complete_framework(
            replace(known, state=FrameworkState.REMOVED, changed_at_ms=commit.at_ms)
        )
        return APPLIED

    def __str__(self) -> str:
        return f"remove framework {self.framework_id}"


class RetireTasks(Command):
    """Kills the running tasks of a removed framework and drops its finished ones."""

    framework_id: FrameworkId
    task_ids: tuple[TaskId, ...]

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        if self.framework_id in state.frameworks:
            return refused(RefusalReason.INVALID, f"{self.framework_id} has not been removed")
        _retire(state, self.framework_id, self.task_ids)
        return APPLIED

    def __str__(self) -> str:
        return f"retire tasks {', '.join(self.task_ids)} of {self.framework_id}"


def _retire(state: RegistryState, framework_id: FrameworkId, task_ids: Iterable[TaskId]) -> None:
    for task_id in task_ids:
        task = state.tasks.get(TaskKey(framework_id, task_id))
        if task is None:
            continue  # The task has finished in the meantime.
        if task.state.is_terminal:
            state.complete_task(replace(task, reports=()))
        else:
            state.replace_task(replace(task, reports=(), kill=task.kill or KillRequest(None)))
