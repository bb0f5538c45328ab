"""Says who has the resources of an agent, for the explanation why a job waits."""

from collections import Counter

from master.jobs.explaining import clock_text
from master.leader.state import LeaderState
from master.registry.access.owners import owner_of_framework, owner_of_job
from master.registry.state import RegistryState
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.job import JOBS, InstanceId
from trimast.model.resources import Resources
from trimast.model.task import TaskInfo


def holder_of(state: LeaderState, agent_id: AgentId, resource: str) -> str:
    """The framework or job that has most of a resource of an agent, its client, and since when.
    Empty if nobody has any."""
    held: Counter[str] = Counter()
    since_ms: dict[str, int] = {}

    def add(holder: str, resources: Resources, from_ms: int) -> None:
        if milli := resources.amounts.scalar_milli(resource):
            held[holder] += milli
            since_ms[holder] = min(from_ms, since_ms.get(holder, from_ms))

    for opened in state.ledger.opened_on(agent_id):
        name = _framework(state.registry, opened.offer.framework_id)
        add(f"offered to {name}", opened.offer.resources, state.wall_ms(opened.made_ms))
    for task in state.registry.tasks_of_agent(agent_id):
        if not task.state.is_terminal:
            name = _user(state.registry, task.framework_id, task.info)
            add(f"used by {name}", task.info.resources, task.launched_at_ms)
    if not held:
        return ""
    [(most, _)] = held.most_common(1)
    others = f", and {len(held) - 1} more" if len(held) > 1 else ""
    return f"{most} since {clock_text(since_ms[most])}{others}"


def _user(registry: RegistryState, framework_id: FrameworkId, task: TaskInfo) -> str:
    if framework_id != JOBS:
        return _framework(registry, framework_id)
    job = InstanceId.parse(task.task_id).job
    return f"job {job}{_of(owner_of_job(registry, job))}"


def _framework(registry: RegistryState, framework_id: FrameworkId) -> str:
    known = registry.frameworks.get(framework_id)
    name = framework_id if known is None else f"{known.info.name} ({framework_id})"
    return f"framework {name}{_of(owner_of_framework(registry, framework_id))}"


def _of(client: str) -> str:
    return f" of {client}" if client else ""
