"""Decides which attempts hold a lease, and may renew it. See docs/decisions/0196-leases.md."""

from trimast.master.leader.context import LeaderContext
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JOBS, AgentId, TaskId, TaskKey
from trimast.model.jobs.leases import needs_lease
from trimast.model.releases import FeatureGate


def has_shared_mounts(state: LeaderContext, agent_id: AgentId) -> bool:
    """Return what the start of an attempt on this agent records about its mounts."""
    link = state.agents.link_of.get(agent_id)
    if link is None or not link.machine.has_shared_mounts or state.settings.is_local:
        return False
    return state.registry.follows(FeatureGate.LEASES_FOLLOW_MOUNTS)


def holds_lease(state: LeaderContext, job: JobRecord, task: TaskRecord) -> bool:
    """Return whether an attempt runs only while it has a lease."""
    if state.settings.is_local or not state.registry.follows(FeatureGate.LEASES):
        return False
    return needs_lease(job.info, has_shared_mounts=task.has_shared_mounts)


def can_renew(state: LeaderContext, agent_id: AgentId) -> bool:
    """Return whether a leader that a quorum has just confirmed may renew an agent's lease."""
    agent = state.registry.agents.get(agent_id)
    if agent is None or not state.agents.status(agent_id).is_working:
        return False
    # An outage that outlasts a lease is recorded, and the record is removed after the outage. So
    # every command that has given up an attempt during the outage is decided by then.
    return agent.absence is None


def still_counts(registry: RegistryState, agent_id: AgentId, task_id: TaskId, fence: int) -> bool:
    """Return whether an attempt has not been given up, so that it can have no successor."""
    task = registry.tasks.get(TaskKey(JOBS, task_id))
    if task is None or (task.agent_id, task.fence) != (agent_id, fence):
        return registry.restore.is_held  # The hold leaves unknown tasks alone, and starts none.
    return registry.is_awaited(task)
