"""Agents as the placement of jobs sees them."""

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
    """All agents, also those that are unreachable or drained."""
    known = [agent_id for agent_id in state.ledger.accounts if agent_id in state.registry.agents]
    rooms = [room_on(state, agent_id) for agent_id in known]
    look_at(state, job, rooms)
    return rooms


def ready_rooms_for(state: LeaderState, job: JobInfo) -> list[Room]:
    """Agents that take new tasks now: connected, and with space on their disks."""
    links = map(state.agents.active_link, list(state.ledger.accounts))
    ready = [link.agent_id for link in links if link is not None and not link.is_short_of_space]
    rooms = [room_on(state, agent_id) for agent_id in ready if agent_id in state.registry.agents]
    look_at(state, job, rooms)
    return rooms


def look_at(state: LeaderState, job: JobInfo, rooms: list[Room]) -> None:
    """Fill in what the rooms say about this job."""
    running = state.registry.jobs.running_on(job.name)
    failing, kept = state.jobs.failing.of(job.name), state.jobs.kept_free
    for room in rooms:
        room.running, room.ports = running[room.agent_id], []
        room.is_failing = room.agent_id in failing
        room.is_kept_free = (
            kept is not None and kept.job != job.name and room.agent_id in kept.agent_ids
        )
