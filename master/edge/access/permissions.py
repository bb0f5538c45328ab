"""Authorizes requests to the leader, based on what they change and who owns it."""

from typing import Final

from master.leader import events as ev
from master.registry.access.identities import EnrollIdentity
from master.registry.access.owners import (
    OWNED_COMMANDS,
    name_of_job,
    owner_of_task,
    validate_access,
)
from master.registry.agents import DrainAgent, RemoveAgent, TrustAgent
from master.registry.command import Command
from master.registry.epochs import ConfirmQuorum
from master.registry.jobs.permitting import validate_start
from master.registry.jobs.records import JobRecord
from master.registry.jobs.submitting import SubmitJob
from master.registry.maintenance import ScheduleMaintenance, SetMachineMode
from master.registry.state import RegistryState
from master.registry.tasks import RequestKill
from trimast.edge.access.principal import Principal
from trimast.model.access import Verb
from trimast.model.job import JOBS

_CLUSTER_COMMANDS: Final = (
    *(DrainAgent, RemoveAgent, TrustAgent, ConfirmQuorum),
    *(ScheduleMaintenance, SetMachineMode),
)


def validate_event_access(
    principal: Principal, event: ev.LeaderEvent, registry: RegistryState
) -> str | None:
    """Return why the principal may not make this request, or None if it may."""
    match event:
        case (
            ev.FrameworkUpdateRequested()
            | ev.OffersAccepted()
            | ev.KillRequested()
            | ev.TeardownRequested()
        ):
            return None  # The event comes from a call of the framework itself.
        case ev.CommandRequested(command=EnrollIdentity()):
            return None  # A token is the proof, and the registry checks it.
        case ev.CommandRequested() if isinstance(event.command, OWNED_COMMANDS):
            name, grant = principal.name, principal.grant
            error = validate_access(registry, event.command, name, grant)
            if error is None and grant is not None and isinstance(event.command, SubmitJob):
                return grant.validate_priority(event.command.info.priority)
            job = _job_killed_in(event.command, registry)
            return error if error is not None or job is None else validate_start(name, grant, job)
        case ev.PauseRequested():
            owner = owner_of_task(registry, event.framework_id, event.task_id)
            return principal.validate_permission(Verb.CONTROL, owner)
        case ev.ConversionRequested():
            return principal.validate_permission(Verb.CONTROL)
        case ev.CommandRequested() if isinstance(event.command, _CLUSTER_COMMANDS):
            return principal.validate_permission(Verb.OPERATE)
        case _:
            return principal.validate_permission(Verb.ADMIN)


def _job_killed_in(command: Command, registry: RegistryState) -> JobRecord | None:
    """Return the job whose instance the command kills, since a replacement instance may start."""
    if not isinstance(command, RequestKill) or command.framework_id != JOBS:
        return None
    return registry.jobs.records.get(name_of_job(command.task_id))
