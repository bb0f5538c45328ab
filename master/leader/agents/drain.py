"""Moves work away from agents that an operator drains."""

from functools import cache, partial
from typing import Final

from master.leader.effects import LeaderEffect, RespondToOperator, propose
from master.leader.events import CommandDecided
from master.leader.frameworks.offers import offer_resources_of, withdraw_offers_of_agent
from master.leader.jobs.feasibility import unschedulable_reason
from master.leader.jobs.prefetch import revoke_prefetched
from master.leader.jobs.rolling_updates import is_instance_up
from master.leader.jobs.starts import rooms_for
from master.leader.periodic import PeriodicTask
from master.leader.state import LeaderState
from master.registry.agents import DrainAgent
from master.registry.jobs.records import StopReason
from master.registry.jobs.reports import StopInstances
from master.registry.records import AgentRecord
from master.registry.tasks import RequestKill
from trimast.model.ids import JobName
from trimast.model.jobs.info import JOBS
from trimast.model.refusal import Refused

MOVED_MAX: Final = 20
"""The most service instances to move in one check."""
STOPPED_MAX: Final = 200


def on_drain_decided(
    state: LeaderState, command: DrainAgent, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    response = RespondToOperator(event.correlation_id, event.outcome, event.index)
    if isinstance(event.outcome, Refused):
        return [response]
    if command.drain is None:
        link = state.agents.active_link(command.agent_id)
        if link is not None and not link.is_short_of_space:
            offer_resources_of(state, command.agent_id, now_ms)
        return [response]
    state.allocator.remove_agent(command.agent_id)
    state.schedule_by(PeriodicTask.DRAIN_AGENTS, now_ms, now_ms)
    revocations = revoke_prefetched(state, state.registry.tasks_of_agent(command.agent_id))
    return [response, *withdraw_offers_of_agent(state, command.agent_id), *revocations]


def drain_agents(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Move services that fit elsewhere off draining agents, and stop all tasks at the deadline."""
    state.reschedule(PeriodicTask.DRAIN_AGENTS, now_ms, is_more=False)
    effects: list[LeaderEffect] = []
    for agent in state.registry.agents.values():
        if agent.drain is not None:
            effects += _drain(state, agent, now_ms)
    return effects


def _drain(state: LeaderState, agent: AgentRecord, now_ms: int) -> list[LeaderEffect]:
    assert agent.drain is not None
    deadline_ms = agent.drain.deadline_ms
    is_overdue = deadline_ms is not None and state.wall_ms(now_ms) >= deadline_ms
    can_move = cache(partial(_can_move, state))  # This scans all agents, so cache it per job.
    moving: dict[JobName, list[int]] = {}
    effects: list[LeaderEffect] = []
    limit = STOPPED_MAX if is_overdue else MOVED_MAX
    for task in state.registry.tasks_of_agent(agent.agent_id):
        if task.state.is_terminal or task.kill is not None or limit == 0:
            continue
        if state.registry.restore.protects(task):
            continue
        if task.framework_id == JOBS:
            instance_id = task.instance_id
            name, number, attempt = instance_id.job, instance_id.number, instance_id.attempt
            if is_overdue or (can_move(name) and _may_move(state, name, number, attempt)):
                moving.setdefault(name, []).append(number)
                limit -= 1
        elif is_overdue:
            order = RequestKill(task.framework_id, task.info.task_id, None)
            effects.append(propose(state, order, now_ms))
            limit -= 1
    effects += [
        propose(state, StopInstances(name, tuple(numbers), StopReason.DRAINED), now_ms)
        for name, numbers in moving.items()
    ]
    return effects


def _may_move(state: LeaderState, name: JobName, number: int, attempt: int) -> bool:
    """Return whether the instance may move now.

    As in a rolling update, only a few move at a time, so that the service stays available.
    """
    moved = state.jobs.moved.setdefault(name, {})
    for each, before in list(moved.items()):
        instance = state.registry.jobs.instance(name, each)
        if instance is None or (instance.attempt != before and is_instance_up(state, name, each)):
            del moved[each]
    if len(moved) >= state.registry.jobs.records[name].info.update.max_parallel:
        return moved.get(number) == attempt
    moved[number] = attempt
    return True


def _can_move(state: LeaderState, name: JobName) -> bool:
    job = state.registry.jobs.records[name].info
    return job.is_service and any(
        unschedulable_reason(job, room) is None for room in rooms_for(state, job)
    )
