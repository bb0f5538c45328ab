"""Checks the rules for jobs and machines without the scheduler's code."""

from collections.abc import Iterable
from math import inf

from trimast.master.registry.records import AgentRecord, TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.jobs.info import JOBS, JobInfo
from trimast.model.resources import Resources

Use = tuple[str, str, Resources]
"""An owner, a role, and what one instance takes."""


def is_within(role: str, ancestor: str) -> bool:
    return ancestor == "/" or f"{role}/".startswith(f"{ancestor}/")


def list_uses(registry: RegistryState, tasks: Iterable[TaskRecord]) -> list[Use]:
    of_jobs = (task for task in tasks if task.framework_id == JOBS)
    return [(registry.owner_of(task), task.role, task.info.resources) for task in of_jobs]


def rules_left(registry: RegistryState, job: JobInfo, uses: list[Use]) -> float:
    """Return how many more instances the rules allow. It is negative if one is broken."""
    left = inf
    needed = job.run.template.resources
    for scope, rules in registry.job_rules.items():
        if not is_within(job.policy.role, scope):
            continue
        if (job.run.template.max_completion_ms or inf) > (rules.job_max.time_ms or inf):
            return -1
        for bound in rules.job_max.amounts.each:
            if needed.scalar_milli(bound.name) * job.min_started > bound.milli:
                return -1
        owner = registry.jobs.records[job.name].owner
        own = [used for user, role, used in uses if user == owner and is_within(role, scope)]
        for bound in rules.user_limit.amounts.each:
            if milli := needed.scalar_milli(bound.name):
                taken = sum(used.scalar_milli(bound.name) for used in own)
                left = min(left, (bound.milli - taken) // milli)
    return left


def is_admitted(agent: AgentRecord, job: JobInfo, clock_ms: int) -> bool:
    """Return whether a job may start on an agent that is kept, or will be drained."""
    template = job.run.template
    if agent.restriction and not agent.restriction.admits(job.policy.role, template.resources):
        return False
    if agent.planned_drain is None or job.policy.is_service:
        return True
    return clock_ms + (template.max_completion_ms or inf) <= agent.planned_drain.at_ms
