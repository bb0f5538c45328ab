"""Builds the views of agents that job placement uses."""

from master.jobs.fitting import Room
from master.leader.state import LeaderState
from master.leader.usable import usable_free, usable_total
from trimast.model.ids import AgentId
from trimast.model.job import JobInfo


def room_on(state: LeaderState, agent_id: AgentId) -> Room:
    link = state.agents.link_of.get(agent_id)
    return Room(
        state.registry.agents[agent_id],
        usable_total(state, agent_id),
        usable_free(state, agent_id),
        is_connected=link is not None,
        can_bridge=link is None or link.can_bridge,
    )


def rooms_for(state: LeaderState, job: JobInfo) -> list[Room]:
    """Return rooms for all agents, including unreachable and draining ones."""
    known = [agent_id for agent_id in state.ledger.accounts if agent_id in state.registry.agents]
    rooms = [room_on(state, agent_id) for agent_id in known]
    prepare_rooms(state, job, rooms)
    return rooms


def ready_rooms_for(state: LeaderState, job: JobInfo) -> list[Room]:
    """Return rooms for the agents that are connected and have disk space."""
    links = map(state.agents.active_link, list(state.ledger.accounts))
    ready = [link.agent_id for link in links if link is not None and not link.is_short_of_space]
    rooms = [room_on(state, agent_id) for agent_id in ready if agent_id in state.registry.agents]
    prepare_rooms(state, job, rooms)
    return rooms


def prepare_rooms(state: LeaderState, job: JobInfo, rooms: list[Room]) -> None:
    """Fill in the job-specific fields of the rooms."""
    running = state.registry.jobs.running_on(job.name)
    failing, reserved = state.jobs.failing.of(job.name), state.jobs.reservation
    for room in rooms:
        room.running, room.ports = running[room.agent_id], []
        room.is_failing = room.agent_id in failing
        room.is_reserved = (
            reserved is not None
            and reserved.job != job.name
            and room.agent_id in reserved.agent_ids
        )
