"""A launch as the scheduler has requested it."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from trimast.model.framework import REFUSE_DEFAULT_MS
from trimast.model.ids import AgentId, OfferId
from trimast.model.operation import Operation
from trimast.model.task import ExecutorInfo, TaskInfo


@dataclass(frozen=True, slots=True)
class Launch:
    """The contents of an ACCEPT call. See `SchedulerDriver.launch` for the fields.

    Attributes:
        agent_id: The agent of all offers.
        group: The executor of a task group, or None if the tasks are independent.
    """

    offer_ids: tuple[OfferId, ...]
    agent_id: AgentId
    tasks: tuple[TaskInfo, ...]
    refuse_ms: int = REFUSE_DEFAULT_MS
    group: ExecutorInfo | None = None
    operations: tuple[Operation, ...] = ()

    def parts(self) -> Iterator[Launch]:
        """Yield the units that a leader commits or drops atomically: single tasks, or a group."""
        if self.group is not None or len(self.tasks) == 1:
            yield self
            return
        for task in self.tasks:
            yield replace(self, tasks=(task,))
