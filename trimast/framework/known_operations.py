"""Tracks operations, so that the scheduler receives each terminal update exactly once."""

from collections.abc import Iterable

from trimast.model.ids import AgentId, FrameworkId, OperationId
from trimast.model.operation import Operation, OperationState, OperationUpdate


class KnownOperations:
    """The open operations of a framework, and their recent updates.

    Args:
        remembered_max: The number of updates that are remembered to detect duplicates.
    """

    def __init__(self, remembered_max: int) -> None:
        self._remembered_max = remembered_max
        self._seen: dict[bytes, bool] = {}
        """Whether each update was acknowledged."""
        self._open: dict[OperationId, None] = {}
        self._asks_for_all = False

    @property
    def open_ids(self) -> tuple[OperationId, ...]:
        """Operations that were started or queried, without a terminal update."""
        return tuple(self._open)

    def record_started(self, operations: Iterable[Operation]) -> None:
        for operation in operations:
            if operation.operation_id is not None:
                self._open[operation.operation_id] = None

    def record_query(self, operation_ids: Iterable[OperationId]) -> None:
        self._open.update(dict.fromkeys(operation_ids))

    def record_query_for_all(self) -> None:
        self._asks_for_all = True

    def take(self, update: OperationUpdate) -> bool:
        """Record an update, and return whether the scheduler should receive it."""
        if update.uuid:
            is_new = update.uuid not in self._seen
            self._remember(update.uuid, is_acknowledged=self.is_acknowledged(update.uuid))
        else:
            is_new = update.operation_id in self._open or self._asks_for_all
        if update.state.is_terminal:
            self._open.pop(update.operation_id, None)
        return is_new

    def acknowledged(self, uuid: bytes) -> None:
        self._remember(uuid, is_acknowledged=True)

    def is_acknowledged(self, uuid: bytes) -> bool:
        return self._seen.get(uuid, False)

    def _remember(self, uuid: bytes, *, is_acknowledged: bool) -> None:
        self._seen[uuid] = is_acknowledged
        while len(self._seen) > self._remembered_max:
            del self._seen[next(iter(self._seen))]


def make_dropped_updates(
    framework_id: FrameworkId, agent_id: AgentId, operations: Iterable[Operation], reason: str
) -> list[OperationUpdate]:
    """Return DROPPED updates for operations that no leader has received."""
    return [
        OperationUpdate(
            framework_id, operation.operation_id, agent_id, OperationState.DROPPED, reason
        )
        for operation in operations
        if operation.operation_id is not None
    ]
