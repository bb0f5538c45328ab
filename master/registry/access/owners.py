"""Finds whose work a command changes, and whether a client may change it.

A leader asks before it proposes a command of a client, so that most refusals cost nothing. `apply`
asks again, since the work may have come to belong to somebody else in between: two clients can
submit a job with the same new name at the same moment.
"""

from typing import Final

from master.registry.command import Command
from master.registry.frameworks import RemoveFramework
from master.registry.jobs.permitting import why_not_start
from master.registry.jobs.stopping import StopInstances
from master.registry.jobs.submitting import ControlJob, JobAction, SubmitJob
from master.registry.state import RegistryState
from master.registry.tasks import RequestKill
from trimast.model.access import Grant, Verb, validate_permission, validate_run
from trimast.model.ids import FrameworkId, JobName, TaskId, TaskKey
from trimast.model.job import JOBS

OWNED: Final = (SubmitJob, ControlJob, StopInstances, RequestKill, RemoveFramework)
"""Commands of clients about work that has an owner."""
_STARTING: Final = {JobAction.RELEASE, JobAction.RETRY, JobAction.RESTART}


def why_not_changed(
    state: RegistryState, command: Command, client: str, grant: Grant | None
) -> str | None:
    """Why the client may not change this work; None if it may, or if the command is not in `OWNED`.

    Its results decide what `apply` does. So a change here, or of the levels in
    `trimast/model/access.py`, is a changed rule: see docs/checklists.md.
    """
    match command:
        case SubmitJob(info=info):
            why = validate_permission(client, grant, Verb.RUN) or validate_run(
                client, grant, info.role, (info.template.command.user,)
            )
            if why is None and info.name in state.jobs.records:  # It changes that job.
                return validate_permission(
                    client, grant, Verb.CONTROL, owner_of_job(state, info.name)
                )
            return why
        case ControlJob() | StopInstances():
            why = validate_permission(client, grant, Verb.CONTROL, owner_of_job(state, command.job))
            job = state.jobs.records.get(command.job)
            if why is None and job is not None and _starts_tasks(command):
                return why_not_start(client, grant, job)
            return why
        case RequestKill():
            owner = owner_of_task(state, command.framework_id, command.task_id)
            return validate_permission(client, grant, Verb.CONTROL, owner)
        case RemoveFramework():
            owner = owner_of_framework(state, command.framework_id)
            return validate_permission(client, grant, Verb.CONTROL, owner)
        case _:
            return None


def _starts_tasks(command: ControlJob | StopInstances) -> bool:
    """Whether instances are started again, or for the first time."""
    return isinstance(command, StopInstances) or command.order in _STARTING


def owner_of_task(state: RegistryState, framework_id: FrameworkId, task_id: TaskId) -> str:
    """The client that has started its framework or job; "" if unknown."""
    if framework_id != JOBS:
        return owner_of_framework(state, framework_id)
    task = state.tasks.get(TaskKey(JOBS, task_id))
    return owner_of_job(state, name_of_job(task_id)) if task is None else state.owner_of(task)


def name_of_job(task_id: TaskId) -> JobName:
    """Also for an id that a client has invented: then there is no such job."""
    return JobName(task_id.rsplit(".", 2)[0])


def owner_of_framework(state: RegistryState, framework_id: FrameworkId) -> str:
    framework = state.frameworks.get(framework_id) or state.completed_frameworks.get(framework_id)
    return "" if framework is None else framework.info.principal


def owner_of_job(state: RegistryState, name: JobName) -> str:
    job = state.jobs.records.get(name)
    return "" if job is None else job.owner
