"""Derives each user's job limits from the leader's settings."""

from master.leader.state import LeaderState
from master.registry.jobs.budget import JobBudget
from trimast.model.access import OPERATOR_RESERVE_DIVISOR, Grant


def budget_for(state: LeaderState, grant: Grant | None) -> JobBudget:
    """Return the limits on jobs for a user with these permissions."""
    settings = state.settings
    jobs, size = settings.jobs_max, settings.job_bytes_max
    if grant is not None and grant.is_operator:
        return JobBudget(jobs, size, jobs, size)
    return JobBudget(
        settings.client_jobs_max,
        settings.client_job_bytes_max,
        jobs - jobs // OPERATOR_RESERVE_DIVISOR,
        size - size // OPERATOR_RESERVE_DIVISOR,
    )
