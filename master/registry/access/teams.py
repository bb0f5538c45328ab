"""The rules for the jobs of roles: who may share one, and what happens when a user leaves.

The owner of a shared job is the team of its role, so it has that team's Unix user, volumes, caches
and directory in a store, and nothing of any member. See decision 171.
"""

from trimast.master.registry.access.secrets import validate_member
from trimast.master.registry.jobs.records import HoldCause
from trimast.master.registry.state import RegistryState
from trimast.model.access import Grant, team_of
from trimast.model.jobs.info import JobInfo


def choose_owner(state: RegistryState, info: JobInfo, user: str) -> str:
    """Return the owner for whom a user submits a job. A cluster without users has no teams."""
    if info.policy.is_shared and state.access.has_authority:
        return team_of(info.policy.role)
    return user


def validate_sharing(state: RegistryState, info: JobInfo, user: str) -> str | None:
    """Return an error if the user may not choose the code of this shared job, or None."""
    if not info.policy.is_shared:
        return None
    return validate_member(state, user, info.policy.role)


def hold_jobs_of_leavers(state: RegistryState, earlier: dict[str, Grant], at_ms: int) -> None:
    """Hold the unfinished jobs in the roles that users have lost since they had these grants."""
    grants = state.access.grants
    changed = {
        user: grant
        for user, grant in grants.items()
        if user in earlier and grant.roles != earlier[user].roles and user in state.jobs.open_of
    }
    if not changed:
        return
    for job in list(state.jobs.records.values()):
        grant = changed.get(job.owner)
        is_active = job.ended_at_ms is None and not (job.held or job.cancelled)
        if grant is None or not is_active or not (job.is_enrolled or job.is_run):
            continue
        if error := grant.validate_run(job.info.policy.role, users=()):
            state.jobs.put(job.with_hold(HoldCause.PERMISSIONS, f"{job.owner}: {error}"), at_ms)
