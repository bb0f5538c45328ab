"""Sizes the instances of exclusive jobs, which take all CPUs, memory and GPUs of their agents.

Services with `every_agent` belong to the machine, and keep their resources. So do the roles that
have reserved some.
"""

from typing import Final

from trimast.master.leader.allocator.shares import times_within
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.usable_resources import usable_total
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JOBS, AgentId, JobName
from trimast.model.jobs.info import JobInfo, JobPolicy
from trimast.model.jobs.rules import validate_job_rules
from trimast.model.resources import SCALAR_MILLI_MAX, Resources, total_scalars

_NAMES: Final = ("cpus", "gpus", "mem")
ANY_AGENT: Final = Resources.of(dict.fromkeys(_NAMES, SCALAR_MILLI_MAX))
"""Whoever must leave this much alone gets nothing of an agent."""


def size_on(state: LeaderContext, job: JobInfo, agent_id: AgentId) -> Resources:
    """Return what an instance of an exclusive job takes on an agent."""
    registry = state.registry
    total = usable_total(state, agent_id)
    policies = _list_policies(registry, agent_id)
    residents = {name for name, policy in policies.items() if policy.is_on_every_agent}
    if residents:
        tasks = (task for task in registry.tasks_of_agent(agent_id) if task.framework_id == JOBS)
        held = (
            task.info.resources
            for task in tasks
            if task.holds_resources and task.instance_id.job in residents
        )
        total -= total.common(total_scalars(held))
    return fill_up(job, total)


def fill_up(job: JobInfo, total: Resources) -> Resources:
    """Return the request of a job, raised to the CPUs, the memory and the whole GPUs of `total`."""
    needed = job.run.template.resources
    amounts = {name: total.scalar_milli(name) for name in _NAMES}
    amounts["gpus"] -= amounts["gpus"] % 1000
    extra = {name: max(0, milli - needed.scalar_milli(name)) for name, milli in amounts.items()}
    return needed + Resources.of(extra)


def exceeds_limits(state: LeaderContext, job: JobInfo, size: Resources) -> bool:
    """Return whether a quota or a rule never allows the job on agents of this size."""
    limits = state.allocator.order.limits_of(job.policy.role)
    if times_within(size, limits, job.min_started) < job.min_started:
        return True
    rules = state.registry.job_rules
    return bool(rules and validate_job_rules(rules, job.with_resources(size)))


def is_taken(registry: RegistryState, agent_id: AgentId) -> bool:
    """Return whether an exclusive job runs on an agent."""
    for name in registry.jobs.census.tasks_on.get(agent_id, ()):
        record = registry.jobs.records.get(name)
        if record is not None and not record.info.policy.is_on_every_agent:
            return record.info.policy.is_exclusive
    return False


def _list_policies(registry: RegistryState, agent_id: AgentId) -> dict[JobName, JobPolicy]:
    names = registry.jobs.census.tasks_on.get(agent_id, ())
    records = filter(None, map(registry.jobs.records.get, names))
    return {record.info.name: record.info.policy for record in records}
