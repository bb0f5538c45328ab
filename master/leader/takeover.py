"""Builds the in-memory state of a new leader from the registry.

The leader's memory may be lost at any time. So all unfinished work must follow from the registry:
waiting jobs, staging launches, kills, unacknowledged updates and disconnected frameworks.
"""

from collections import deque

from trimast.master.leader.agents.absences import resume_absences
from trimast.master.leader.agents.loss import continue_removal
from trimast.master.leader.allocator.ledger import Accounts, AgentAccount
from trimast.master.leader.context import LeaderClock, SharedParts
from trimast.master.leader.periodic import ON_DEMAND, PeriodicTask
from trimast.master.leader.results.copy_schedule import schedule_survey
from trimast.master.leader.results.eviction import schedule_eviction
from trimast.master.leader.results.manifests import notice_new_manifests
from trimast.master.leader.scheduler.inherited_jobs import begin_inheritance
from trimast.master.leader.settings import LeaderSettings
from trimast.master.leader.state import LeaderState
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.records import Participant
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId
from trimast.model.jobs.info import JOBS
from trimast.model.releases import COMMAND_VERSION
from trimast.model.resources import NOTHING


def take_over(
    registry: RegistryState,
    settings: LeaderSettings,
    *,
    id_prefix: str,
    wall_offset_ms: int,
    now_ms: int,
    clock_ms: ClusterMs | None = None,
    resumes_jobs: bool = True,
    waiting_agents: int = 0,
) -> LeaderState:
    """Return the state of a new leader. Call this once its `BeginEpoch` is applied.

    No command of an earlier leader can take effect after that, so the registry is complete. Nothing
    is sent yet: undelivered launches, kills and status updates are in the registry, and are sent
    when their receivers connect.

    Args:
        clock_ms: The present time on the cluster clock, or None to begin at the wall clock.
        resumes_jobs: False to leave jobs alone, because they made a previous leader fail.
        waiting_agents: The number of agents that already have a stream to this master.
    """
    clock_offset_ms = wall_offset_ms if clock_ms is None else clock_ms - now_ms
    clock = LeaderClock(wall_offset_ms, clock_offset_ms)
    state = LeaderState(SharedParts(registry, settings, clock, id_prefix))
    for periodic_task in PeriodicTask:
        if periodic_task not in ON_DEMAND:
            state.schedule_by(periodic_task, now_ms + settings.tick_ms, now_ms)
    if registry.rules_version < COMMAND_VERSION:  # The first requests to a new cluster need them.
        state.schedule_by(PeriodicTask.ADOPT_RULES, now_ms, now_ms)
    # An agent that has returned while there was no leader gets time to register.
    registered_by_ms = now_ms + settings.agent_reregister_timeout_ms + settings.tick_ms // 2
    state.schedule_by(PeriodicTask.FORGET_DEAD_AGENTS, registered_by_ms, now_ms)
    state.lease_ends.takeover_ms = now_ms
    _resume_shares(state)
    _resume_accounts(state)
    resume_absences(state, waiting_agents, now_ms)
    for agent in registry.inactive_agents():
        state.outage_backlog.to_exclude[agent.agent_id] = None
        continue_removal(state.sessions, agent.agent_id, now_ms)
    for framework in registry.frameworks.values():
        timeout_ms = max(
            framework.info.failover_timeout_ms, settings.framework_reregister_timeout_ms
        )
        state.frameworks.removed_at_ms[framework.framework_id] = now_ms + timeout_ms
    for framework_id in registry.frameworks_with_tasks():
        if framework_id not in registry.frameworks and framework_id != JOBS:
            state.frameworks.retiring[framework_id] = deque(registry.task_ids_of(framework_id))
    if resumes_jobs:
        _inherit_jobs(state, now_ms)
    return state


def _resume_shares(state: LeaderState) -> None:
    """Copy the shares from the registry. Counting a million tasks would delay the takeover."""
    for framework_id, held in state.registry.held.items():
        for role, amounts in held.items():
            state.ledger.resume(Participant(framework_id, role), amounts)
    state.ledger.held_by_job = dict(state.registry.held_by_job)
    state.ledger.set_volume_sizes(state.registry.volume_mib)


def _resume_accounts(state: LeaderState) -> None:
    """Give each agent an account, from copies because the registry changes before the ledger."""
    registry = state.registry
    ledger = state.ledger
    agents = dict(registry.agents)
    used = dict(registry.used)

    def inherit(agent_id: AgentId) -> AgentAccount:
        total = agents.pop(agent_id).info.resources
        taken = used.pop(agent_id, NOTHING)
        return AgentAccount(total=total, free=total - taken, used=taken)

    ledger.accounts = Accounts(agents, inherit)
    for agent_id in registry.reserved:  # Idle reservations count against quotas from the start.
        if agents.pop(agent_id, None) is not None:
            del ledger.accounts[agent_id]
            ledger.add_agent(agent_id, registry.total_on(agent_id), registry.used_on(agent_id))
    if state.allocator.order.has_guarantees:
        state.allocator.order.resume_outside(registry.used, registry.total_used())


def _inherit_jobs(state: LeaderState, now_ms: int) -> None:
    """Continue what an earlier leader has begun: starts, stops and replacements of instances."""
    begin_inheritance(state.jobs, now_ms)
    notice_new_manifests(state.retention, now_ms)
    schedule_eviction(state, now_ms)
    schedule_survey(state, now_ms)
    for agent in state.registry.agents.values():
        if agent.last_port:
            state.jobs.ports.resume(agent.info, agent.last_port)
