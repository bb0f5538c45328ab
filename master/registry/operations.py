"""Keeps the results of operations until their frameworks acknowledge them."""

from typing import Final

from master.registry.command import Command, Commit
from master.registry.outcome import APPLIED, Outcome, refused
from master.registry.state import RegistryState
from trimast.model.ids import FrameworkId, OperationId
from trimast.model.refusal import RefusalReason

UNACKNOWLEDGED_MAX: Final = 10_000
"""Limit for each framework, so that one that never acknowledges cannot fill the registry."""


def fault_of_operation_id(
    state: RegistryState, framework_id: FrameworkId, operation_id: OperationId | None
) -> str | None:
    if operation_id is None:
        return None
    unacknowledged = state.operations.get(framework_id, {})
    if operation_id in unacknowledged:
        return f"Operation has duplicate ID: {operation_id}"
    if len(unacknowledged) >= UNACKNOWLEDGED_MAX:
        return f"the framework has {UNACKNOWLEDGED_MAX} unacknowledged operations"
    return None


class AcknowledgeOperation(Command):
    """The framework has received the status of this operation, so the registry forgets it."""

    framework_id: FrameworkId
    operation_id: OperationId
    uuid: bytes

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        record = state.operation(self.framework_id, self.operation_id)
        if record is None or record.uuid != self.uuid:
            return refused(
                RefusalReason.NOTHING_TO_DO,
                f"{self.operation_id} has no such unacknowledged result",
            )
        state.forget_operation(record)
        return APPLIED

    def __str__(self) -> str:
        return f"acknowledge operation {self.operation_id} of {self.framework_id}"
