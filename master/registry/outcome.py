"""Result of a command: applied, or refused with a reason."""

from typing import Final

from master.registry.records import Participant, TaskRecord
from trimast.model.ids import AgentId
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.resources import NOTHING, Resources
from trimast.model.status_update import StatusUpdate
from trimast.model.value import Value


class Applied(Value):
    """The command took effect.

    Attributes:
        task: the changed task, if the command was about one.
        freed: resources that the task released by ending.
        reports: new reports about tasks. Those of a framework are to be delivered to it.
        tasks: tasks of a job that the command started or stopped.
        freed_on: resources released by tasks of jobs: on which agent, and whose share they were.
        began: tasks of jobs that took over the resources of others.
    """

    task: TaskRecord | None = None
    freed: Resources = NOTHING
    reports: tuple[StatusUpdate, ...] = ()
    tasks: tuple[TaskRecord, ...] = ()
    freed_on: tuple[tuple[AgentId, Participant, Resources], ...] = ()
    began: tuple[TaskRecord, ...] = ()


Outcome = Applied | Refused
APPLIED: Final = Applied()


def refused(reason: RefusalReason, detail: str) -> Refused:
    return Refused(reason, detail)
