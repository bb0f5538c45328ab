"""Finds the work of users who were revoked, or may no longer run any."""

from collections import Counter

from trimast.master.registry.auth_state import AccessState
from trimast.master.registry.jobs.command import validate_start
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.state import RegistryState
from trimast.model.access import Verb, validate_permission
from trimast.model.identity import IdentityKind


def count_orphans(registry: RegistryState) -> dict[str, int]:
    """Return the number of unfinished jobs and frameworks of each user who may not run work.

    The time does not depend on the number of jobs.
    """
    work = Counter(framework.info.principal for framework in registry.frameworks.values())
    work.update(registry.jobs.open_of)
    return {user: work[user] for user in sorted(work) if _has_lost_access(registry.access, user)}


def is_forbidden(registry: RegistryState, job: JobRecord) -> bool:
    """Return whether the owner may still run work, but not in this job's role or Unix account."""
    if job.cancelled or not job.is_enrolled or _has_lost_access(registry.access, job.owner):
        return False
    return validate_start(job.owner, registry.grant_of(job.owner), job) is not None


def _has_lost_access(access: AccessState, user: str) -> bool:
    # Masters, local users and users with a password own work without ever having had a grant.
    has_login = (IdentityKind.USER, user) in access.identities
    if not (has_login or user in access.accounts or user in access.revoked_users):
        return False
    return validate_permission(user, access.grant_of(user), Verb.RUN) is not None
