"""Withholds the resources of broken GPUs, and of agents that are stopping or short of space."""

from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.frameworks.offers import offer_resources_of, withdraw_offers_of_agent
from trimast.master.leader.presence import AgentLink
from trimast.master.leader.state import LeaderState
from trimast.master.registry.agents import RecordBrokenGpus, UpdateAgent
from trimast.model.agent_link import BrokenGpus, DiskSpace, StopAnnounced


def on_broken_gpus(state: LeaderState, event: BrokenGpus, now_ms: int) -> list[LeaderEffect]:
    link = state.agents.links.get(event.link_id)
    if link is None:
        return []
    link.last_message_ms = now_ms
    known = {broken.gpu for broken in link.broken_gpus}
    is_worse = any(broken.gpu not in known for broken in event.gpus)
    link.broken_gpus = event.gpus
    state.allocator.changed[link.agent_id] = None
    state.offer_soon((link.agent_id,), now_ms)
    withdrawn: list[LeaderEffect] = []
    if is_worse:  # Open offers may include the GPU that has just broken.
        withdrawn = withdraw_offers_of_agent(state, link.agent_id)
    return withdrawn + record_broken_gpus(state, link, now_ms)


def record_broken_gpus(state: LeaderState, link: AgentLink, now_ms: int) -> list[LeaderEffect]:
    """Propose the agent's broken GPUs if the registry is out of date.

    This is retried on every pong, because the command is refused while the log is overloaded or a
    master does not support it.
    """
    record = state.registry.agents.get(link.agent_id)
    if record is None or record.broken_gpus == link.broken_gpus:
        return []
    return [propose(state, RecordBrokenGpus(link.agent_id, link.broken_gpus), now_ms)]


def on_disk_pressure_changed(
    state: LeaderState, event: DiskSpace, now_ms: int
) -> list[LeaderEffect]:
    link = state.agents.links.get(event.link_id)
    if link is None:
        return []
    link.last_message_ms = now_ms
    link.is_short_of_space = event.is_short
    if event.is_short:
        state.allocator.remove_agent(link.agent_id)
        return withdraw_offers_of_agent(state, link.agent_id)
    offer_resources_of(state, link.agent_id, now_ms)
    return []


def on_stop_announced(state: LeaderState, event: StopAnnounced, now_ms: int) -> list[LeaderEffect]:
    """Stop using an agent. This precedes the reports about its tasks, so no retry lands there."""
    link = state.agents.links.get(event.link_id)
    if link is None:
        return []
    link.last_message_ms = now_ms
    link.is_stopping = True
    state.allocator.remove_agent(link.agent_id)
    return withdraw_offers_of_agent(state, link.agent_id) + record_link(state, link, now_ms)


def record_link(state: LeaderState, link: AgentLink, now_ms: int) -> list[LeaderEffect]:
    """Propose the agent's incarnation and stop if the registry differs. Each pong retries this."""
    record = state.registry.agents.get(link.agent_id)
    if record is None or not state.registry.has_rules_of_1_1:
        return []
    if record.incarnation == link.incarnation and record.has_announced_stop == link.is_stopping:
        return []
    update = UpdateAgent(link.agent_id, link.info, link.incarnation, link.is_stopping)
    return [propose(state, update, now_ms)]
