"""Finds the agents to forget, and drops what the leader remembers of agents that are gone.

A round is a generator that yields None after a cheap step, and a list to end the event loop
iteration. The commands check its choices again.
"""

from collections.abc import Iterator
from typing import Final

from trimast.master.leader.agents.missing_tasks import report_task_removed
from trimast.master.leader.agents.state import AgentSessions
from trimast.master.leader.agents.successors import plan_replacements
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.results.state import AgentStep
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.cluster.agents import (
    ExpireAgent,
    ForgetAgent,
    is_agent_needed,
    is_dead,
    is_expired,
)
from trimast.master.registry.command import Command
from trimast.master.registry.job_commands.volume_commands import AgeVolumes, list_aging_volumes
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId

INTERVAL_MS: Final = 3_600_000
WATCH_INTERVAL_MS: Final = 5_000
WATCH_MS_PER_AGENT: Final = 10
"""The pause between rounds while an agent is absent. It grows with the length of a round."""
STEPS_MAX: Final = 500
REPORTED_MAX: Final = 100
"""The most tasks to report as gone in one event loop iteration."""


def forget_dead_agents(state: AgentSessions, now_ms: int) -> list[LeaderEffect]:
    """Continue the current round for a bounded time."""
    memory = state.retention
    if memory.agent_steps is None:
        memory.has_lost_agents = False
        memory.agent_steps = _plan_round(state, state.clock_ms(now_ms))
    for count, step in enumerate(memory.agent_steps):
        if step is None and count < STEPS_MAX:
            continue
        state.reschedule(PeriodicTask.FORGET_DEAD_AGENTS, now_ms, is_more=True)
        return [_propose_change(state, change, now_ms) for change in step or ()]
    memory.agent_steps = None
    pause_ms = min(INTERVAL_MS, state.settings.agent_retention_ms)
    state.schedule_by(PeriodicTask.FORGET_DEAD_AGENTS, now_ms + pause_ms, now_ms)
    if memory.has_lost_agents:
        watch_lost_agents(state, now_ms)
    return []


def watch_lost_agents(state: AgentSessions, now_ms: int) -> None:
    """Have the next round begin soon, since a lost agent may get a successor at any time."""
    state.retention.has_lost_agents = True
    pause_ms = WATCH_INTERVAL_MS + WATCH_MS_PER_AGENT * len(state.registry.agents)
    state.schedule_by(PeriodicTask.FORGET_DEAD_AGENTS, now_ms + pause_ms, now_ms)


def _propose_change(
    state: LeaderContext, change: Command | TaskRecord, now_ms: int
) -> LeaderEffect:
    if isinstance(change, Command):
        return propose(state, change, now_ms)
    message = "The agent was unreachable for longer than the masters' agent_retention_ms"
    return report_task_removed(state, change, now_ms, message)


def _plan_round(state: AgentSessions, at_ms: ClusterMs) -> Iterator[AgentStep]:
    registry = state.registry
    for agent_id in list(registry.agents):
        yield from _forget_if_dead(state, agent_id, at_ms)
        if agent_id in registry.volumes and list_aging_volumes(registry, agent_id, at_ms):
            yield [AgeVolumes(agent_id)]
    yield from plan_replacements(state, at_ms)
    yield from _expire_keys(registry, at_ms)
    state.jobs.agent_index.prune_cursors(len(registry.jobs.records) - len(registry.jobs.finished))
    yield from state.jobs.failing.prune(registry.agents)
    yield from state.jobs.ports.prune(agent.info for agent in list(registry.agents.values()))


def _forget_if_dead(
    state: LeaderContext, agent_id: AgentId, at_ms: ClusterMs
) -> Iterator[AgentStep]:
    if not _is_abandoned(state, agent_id, at_ms):
        yield None
        return
    if is_agent_needed(state.registry, agent_id):
        yield []  # That check may have examined many jobs.
        return
    tasks = [task for task in state.registry.tasks_of_agent(agent_id) if not task.state.is_terminal]
    for start in range(0, len(tasks), REPORTED_MAX):
        yield tasks[start : start + REPORTED_MAX]
        if not _is_abandoned(state, agent_id, at_ms):
            return
    yield [ForgetAgent(agent_id, state.settings.agent_retention_ms)]


def _is_abandoned(state: LeaderContext, agent_id: AgentId, at_ms: ClusterMs) -> bool:
    """Return whether an agent is dead. One that is stalled or registers is only unreachable."""
    agent = state.registry.agents.get(agent_id)
    if agent is None or agent_id in state.agents.link_of:
        return False
    return is_dead(agent, state.settings.agent_retention_ms, at_ms)


def _expire_keys(registry: RegistryState, at_ms: ClusterMs) -> Iterator[AgentStep]:
    candidates = dict.fromkeys(registry.removed_agents)
    # A machine may also have enrolled, and died before it registered.
    for kind, name in list(registry.access.identities):
        if kind is IdentityKind.AGENT:
            candidates[AgentId(name)] = None
        yield None
    for agent_id in candidates:
        if is_expired(registry, agent_id, at_ms):
            yield [ExpireAgent(agent_id)]
        else:
            yield None
