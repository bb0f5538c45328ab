"""Result of a command: applied, or refused with a reason."""

from typing import Final

from trimast.master.registry.records import Account, TaskRecord
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.ranges import RangeResult
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.resources import NOTHING, Resources
from trimast.model.status_update import StatusUpdate
from trimast.model.value import Value


class Applied(Value):
    """The outcome of a command that took effect.

    Attributes:
        task: The changed task, if the command concerned a single task.
        freed: The resources that the task released when it terminated.
        reports: New status updates. Those of a framework must be delivered to it.
        tasks: The job tasks that the command started or stopped.
        freed_on: The resources that job tasks released, with their agent and account.
        began: The heirs of ranges, which have become tasks of their own.
        revived: The cancelled jobs that continue because their dependency was retried.
        ranges: The ranges that have been settled, as they were before, with their results.
    """

    task: TaskRecord | None = None
    freed: Resources = NOTHING
    reports: tuple[StatusUpdate, ...] = ()
    tasks: tuple[TaskRecord, ...] = ()
    freed_on: tuple[tuple[AgentId, Account, Resources], ...] = ()
    began: tuple[TaskRecord, ...] = ()
    revived: tuple[JobName, ...] = ()
    ranges: tuple[tuple[TaskRecord, RangeResult], ...] = ()


Outcome = Applied | Refused
APPLIED: Final = Applied()


def refused(reason: RefusalReason, detail: str) -> Refused:
    return Refused(reason, detail)
