"""Descriptions of who holds the resources that a waiting job needs."""

from collections import Counter

from trimast.master.leader.state import LeaderState
from trimast.master.registry.access.ownership import owner_of_framework
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.jobs.info import JOBS, InstanceId
from trimast.model.jobs.names import name_of
from trimast.model.resources import Resources
from trimast.model.task import TaskInfo
from trimast.model.units import format_clock


def holder_of(state: LeaderState, agent_id: AgentId, resource: str) -> str:
    """Describe the largest holder of a resource on an agent, or return "" if there is none.

    The description names the framework or job, its owner, and since when it holds the resource.
    """
    held: Counter[str] = Counter()
    since_ms: dict[str, int] = {}

    def add(holder: str, resources: Resources, from_ms: int) -> None:
        if milli := resources.amounts.scalar_milli(resource):
            held[holder] += milli
            since_ms[holder] = min(from_ms, since_ms.get(holder, from_ms))

    for opened in state.ledger.opened_on(agent_id):
        name = _describe_framework(state.registry, opened.offer.framework_id)
        add(f"offered to {name}", opened.offer.resources, state.wall_ms(opened.made_ms))
    for task in state.registry.tasks_of_agent(agent_id):
        if not task.state.is_terminal:
            name = _describe_task_owner(state.registry, task.framework_id, task.info)
            add(f"used by {name}", task.info.resources, task.launched_at_ms)
    if not held:
        return ""
    [(largest, _)] = held.most_common(1)
    description = f"{largest} since {format_clock(since_ms[largest])}"
    if len(held) > 1:
        description += f", and {len(held) - 1} more"
    return description


def _describe_task_owner(registry: RegistryState, framework_id: FrameworkId, task: TaskInfo) -> str:
    if framework_id != JOBS:
        return _describe_framework(registry, framework_id)
    job = InstanceId.parse(task.task_id).job
    return f"job {name_of(job)}{_owner_suffix(registry.jobs.owner_of(job))}"


def _describe_framework(registry: RegistryState, framework_id: FrameworkId) -> str:
    known = registry.frameworks.get(framework_id)
    name: str = framework_id
    if known is not None:
        name = f"{known.info.name} ({framework_id})"
    return f"framework {name}{_owner_suffix(owner_of_framework(registry, framework_id))}"


def _owner_suffix(owner: str) -> str:
    if not owner:
        return ""
    return f" of {owner}"
