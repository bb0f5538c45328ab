"""Runs launches on offers that have expired, were rescinded, or came from an earlier leader.

The launch names its agent, so it needs no offer: it succeeds if the agent has enough free of what
the framework may use. What is offered to others stays theirs.
"""

from master.allocator.allowances import within
from master.leader.accept_steps import can_launch_on, run_steps
from master.leader.effects import LeaderEffect
from master.leader.offering import update_shares, withdraw_own_offers
from master.leader.proposing_launches import tasks_of
from master.leader.state import Accept, LeaderState
from master.leader.steps import InvalidOperation
from master.leader.usable import usable_free
from trimast.model.operation import Operation
from trimast.model.resource_kind import visible_to
from trimast.model.resources import Resources, total_of


def run_on_free_resources(state: LeaderState, accept: Accept, now_ms: int) -> list[LeaderEffect]:
    """Execute the steps on the agent's free resources.

    The agent need not be connected yet: committed launches are sent when it connects.
    """
    if state.frameworks.subscribed(accept.stream_id) is None or not can_launch_on(
        state, accept.agent_id
    ):
        return run_steps(state, accept, now_ms)
    rescinded = _make_room(state, accept, now_ms)
    return rescinded + run_steps(state, accept, now_ms)


def _make_room(state: LeaderState, accept: Accept, now_ms: int) -> list[LeaderEffect]:
    """Set `accept.left`, rescinding the framework's own offers of this agent if it is short.

    A new leader may have offered the agent again before the launch arrived.
    """
    accept.left = _usable(state, accept)
    wanted = total_of(
        task.resources
        for step in accept.steps
        if not isinstance(step, Operation | InvalidOperation)
        for task in tasks_of(step)
    )
    if accept.left.covers(wanted):
        return []
    effects = withdraw_own_offers(state, accept.agent_id, accept.framework_id, now_ms)
    accept.left = _usable(state, accept)
    return effects


def _usable(state: LeaderState, accept: Accept) -> Resources:
    """Return what the framework could be offered now, including its still valid offers."""
    agent_id = accept.agent_id
    is_reserved = agent_id in state.allocator.reserved_for
    link = state.agents.link_of.get(agent_id)
    is_short_of_space = link is not None and link.is_short_of_space
    if is_reserved or is_short_of_space or state.registry.agents[agent_id].drain is not None:
        return accept.left
    update_shares(state)
    allowed = state.allocator.order.allowed(accept.holder)
    return within(visible_to(usable_free(state, agent_id), accept.role), allowed)
