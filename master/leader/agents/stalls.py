"""Handles agents that answer pings, but report that they cannot start tasks.

A stalled agent gets no new work, and the deadlines of a lost agent run for it. Its link stays open,
so that it learns which tasks were replaced before it could start them late.
See docs/decisions/0072-stalled-agents.md.
"""

from typing import Final

from trimast.master.leader.agents.absences import begin_absence, end_absence
from trimast.master.leader.effects import CloseAgentLink, LeaderEffect, LogAgentStall, propose
from trimast.master.leader.frameworks.offers import offer_resources_of, withdraw_offers_of_agent
from trimast.master.leader.presence import AgentLink
from trimast.master.leader.state import LeaderState
from trimast.master.registry.agents import RecordAgentStall
from trimast.model.agent_link import Stall

COMMON_CAUSE_MS: Final = 5_000
"""Deadlines begin this long after a stall is reported. Agents that stall for a common cause report
it within this time, so the brake engages before the first of them loses its work."""


def on_stall_reported(state: LeaderState, event: Stall, now_ms: int) -> list[LeaderEffect]:
    link = state.agents.links.get(event.link_id)
    if link is None:
        return []
    link.last_message_ms = now_ms
    if event.reason == state.agents.stalled.get(link.agent_id, ""):
        return []
    if not event.reason and state.is_marked_unreachable(link.agent_id):
        # Only a registration makes an unreachable agent and its tasks active again.
        return [CloseAgentLink(link.link_id, f"{link.agent_id} has recovered from a stall")]
    return follow_stall(state, link, event.reason, now_ms)


def follow_stall(
    state: LeaderState, link: AgentLink, reason: str, now_ms: int
) -> list[LeaderEffect]:
    """Count a connected agent as lost if `reason` names a stall, or else end its stall."""
    agent_id = link.agent_id
    effects = _announce(state, link, reason, now_ms)
    if not reason and state.agents.active_link(agent_id) is None:
        # Its deadlines keep running, since it may be rejected or never finish its handshake.
        state.agents.stalled.pop(agent_id, None)
        state.agents.registering.add(agent_id)
        return effects
    if not reason:
        end_absence(state, agent_id, now_ms)
        offer_resources_of(state, agent_id, now_ms)
        return effects
    state.agents.registering.discard(agent_id)
    state.agents.stalled[agent_id] = reason
    begin_absence(state, agent_id, state.listening_ms(now_ms) + COMMON_CAUSE_MS, now_ms)
    state.allocator.remove_agent(agent_id)
    return effects + withdraw_offers_of_agent(state, agent_id)


def _announce(state: LeaderState, link: AgentLink, reason: str, now_ms: int) -> list[LeaderEffect]:
    """Tell operators of a change. No decision waits for the command, which may be refused."""
    if reason == state.agents.announced_stalls.get(link.agent_id, ""):
        return []
    state.agents.announced_stalls[link.agent_id] = reason
    return [
        LogAgentStall(link.agent_id, link.info.hostname, reason),
        propose(state, RecordAgentStall(link.agent_id, reason), now_ms),
    ]
