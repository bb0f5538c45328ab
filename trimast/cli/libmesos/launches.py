"""Tracks launches whose response was lost in a failover, until the next leader reconciles them."""

from collections import deque
from typing import Final

from protos.mesos.v1.mesos_pb2 import FrameworkID, Offer, TaskStatus
from protos.mesos.v1.scheduler.scheduler_pb2 import Call

_UNKNOWN: Final = "Reconciliation: Task is unknown"


class UnconfirmedLaunches:
    """Launches that may or may not have been committed.

    Attributes:
        missing: calls that launch the tasks that the leader does not know.
    """

    def __init__(self) -> None:
        self.missing: deque[Call] = deque()
        self._open: dict[str, Call] = {}
        """For each task, the call that launches it alone, or with its group."""

    def __len__(self) -> int:
        return len(self._open)

    def add(self, accept: Call) -> None:
        """Track the launches of an ACCEPT call.

        Other operations are not retried. The next offers show whether they were applied.
        """
        for operation in accept.accept.operations:
            if operation.type == Offer.Operation.LAUNCH_GROUP:
                group_launch = _with_only(accept, operation)
                for task in operation.launch_group.task_group.tasks:
                    self._open[task.task_id.value] = group_launch
            for task in operation.launch.task_infos:
                launch = Offer.Operation(type=Offer.Operation.LAUNCH)
                launch.launch.task_infos.append(task)
                self._open[task.task_id.value] = _with_only(accept, launch)

    def reconcile_call(self, framework_id: FrameworkID) -> Call:
        """Return a call that reconciles all unconfirmed tasks."""
        call = Call(type=Call.RECONCILE, framework_id=framework_id)
        for task_id in self._open:
            call.reconcile.tasks.add().task_id.value = task_id
        return call

    def is_missing(self, status: TaskStatus) -> bool:
        """Return whether this status reports an unconfirmed task as unknown.

        If so, its launch is added to `missing`, and the framework must not see the status.
        """
        launch = self._open.pop(status.task_id.value, None)
        if launch is None or status.message != _UNKNOWN:
            return False
        if launch not in self.missing:  # The tasks of a group share one launch.
            self.missing.append(launch)
        return True


def _with_only(accept: Call, operation: Offer.Operation) -> Call:
    call = Call()
    call.CopyFrom(accept)
    del call.accept.operations[:]
    call.accept.operations.append(operation)
    return call
