"""Decides who owns the routes that services publish for Traefik in their labels.

Traefik merges the labels of all services into one configuration. So the names of routers, services
and middlewares, and the host names in rules, belong to the first user who has a job with them.
The labels were parsed before the proposal: see `trimast/model/jobs/routes.py`.
"""

from trimast.master.registry.command import Commit
from trimast.master.registry.state import RegistryState
from trimast.model.access import Verb, validate_permission
from trimast.model.ids import JobName
from trimast.model.jobs.info import JobInfo


def validate_routes(state: RegistryState, info: JobInfo, commit: Commit) -> str | None:
    """Return an error if the user may not publish the routes of a service, or None."""
    error = validate_route_labels(state, info, commit.by, is_enrolled=commit.is_enrolled)
    if error is not None or info.run.routes is None or not commit.by:
        return error
    known = state.jobs.records.get(info.name)
    owner = commit.by if known is None else known.owner
    first_claim_of: dict[JobName, str] = {}
    for claim in info.run.routes.claims:
        for claimant, names in state.jobs.route_claims.get(claim, {}).items():
            if claimant != owner:
                for name in names:
                    first_claim_of.setdefault(name, claim)
    if not first_claim_of:
        return None
    # The error goes to the audit log, so it must not depend on the order of the index.
    rival = min(first_claim_of, key=lambda name: (state.jobs.records[name].index, name))
    return (
        f"the {first_claim_of[rival]} belongs to the service {rival} of "
        f"{state.jobs.records[rival].owner}; choose another one, or have that job forgotten"
    )


def validate_route_labels(
    state: RegistryState, info: JobInfo, user: str, *, is_enrolled: bool
) -> str | None:
    """Return an error if the labels are malformed or need an operator, or None."""
    routes = info.run.routes
    if routes is None:
        return None
    if routes.syntax_error:
        return routes.syntax_error
    if not user or not is_enrolled or not routes.operator_only:
        return None
    is_operator = validate_permission(user, state.access.grant_of(user), Verb.OPERATE) is None
    if is_operator:
        return None
    return routes.operator_only
