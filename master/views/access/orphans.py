"""Finds the work of users who were revoked, or may no longer run any."""

from collections import Counter
from collections.abc import Iterator

from trimast.master.registry.access.auth_state import AccessState
from trimast.master.registry.jobs.command import validate_start
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.state import JobsState
from trimast.master.registry.state import RegistryState
from trimast.model.access import Verb, validate_permission
from trimast.model.identity import IdentityKind


def count_orphans(registry: RegistryState) -> dict[str, int]:
    """Return the number of unfinished jobs and frameworks of each user who may not run work.

    Somebody with a password or a local account may have the same name. Their work does not count.
    """
    work = Counter(_list_framework_owners(registry))
    users = work.keys() | registry.jobs.open_of.keys()
    barred = {user for user in users if _has_lost_access(registry.access, user)}
    work.update(registry.jobs.census.enrolled_of)
    if barred:  # Usually there is no need to visit the cron jobs.
        work.update(_list_run_owners(registry.jobs))
    return {user: work[user] for user in sorted(barred) if work[user]}


def _list_framework_owners(registry: RegistryState) -> Iterator[str]:
    for framework in registry.frameworks.values():
        user = framework.info.principal
        revoked_at_ms = registry.access.revoked_users.get(user)
        # A revoked user cannot subscribe, so a later framework is that of somebody else.
        if revoked_at_ms is None or framework.admitted_at_ms <= revoked_at_ms:
            yield user


def _list_run_owners(jobs: JobsState) -> Iterator[str]:
    """Yield the owner of each unfinished run whose cron job depends on stored permissions."""
    for job in jobs.select(jobs.census.cron_jobs):
        if job.schedule is None or not job.is_enrolled:
            continue
        for name in job.schedule.runs:
            if name in jobs.records and name not in jobs.finished:
                yield job.owner


def is_forbidden(registry: RegistryState, job: JobRecord) -> bool:
    """Return whether the owner may still run work, but not in this job's role or Unix account."""
    if job.cancelled or not job.is_enrolled or _has_lost_access(registry.access, job.owner):
        return False
    return validate_start(job.owner, registry.access.grant_of(job.owner), job) is not None


def _has_lost_access(access: AccessState, user: str) -> bool:
    # Masters, local users and users with a password own work without ever having had a grant.
    has_login = (IdentityKind.USER, user) in access.identities
    if not (has_login or user in access.accounts or user in access.revoked_users):
        return False
    return validate_permission(user, access.grant_of(user), Verb.RUN) is not None
