"""Tells agents about changed time limits, after the commit and at each registration."""

from collections.abc import Iterable, Iterator

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import LeaderEffect, SendOrder
from trimast.master.registry.jobs.history import definition_of_attempt
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.agent_link import SetTimeLimit
from trimast.model.ids import JOBS, JobName


def list_attempts(registry: RegistryState, name: JobName) -> Iterator[TaskRecord]:
    """Yield the tasks of the running instances of a job."""
    for number, instance in registry.jobs.instances.get(name, {}).items():
        if instance.is_running:
            yield registry.task_of_instance(name, number)


def send_time_limits(state: LeaderContext, tasks: Iterable[TaskRecord]) -> list[LeaderEffect]:
    """Return an order for each of these tasks whose limit was changed, if its agent is active."""
    effects: list[LeaderEffect] = []
    for task in tasks:
        if task.framework_id != JOBS:
            continue
        job = state.registry.jobs.records.get(task.instance_id.job)
        if job is None or job.index >= task.fence:
            continue
        change = definition_of_attempt(job, task.instance_id.attempt).policy.time_limit_change
        if change is None:
            continue
        link = state.agents.active_link(task.agent_id)
        if link is not None:
            order = SetTimeLimit(task.info.task_id, change.limit_ms)
            effects.append(SendOrder(link.link_id, order))
    return effects
