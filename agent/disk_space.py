"""Tracks whether the disk is nearly full, in which case the agent rejects new tasks."""

from agent.effects import AgentEffect
from agent.events import DiskSpaceChanged
from agent.state import AgentState
from trimast.model.agent_link import DiskSpace


def on_disk_space_changed(state: AgentState, event: DiskSpaceChanged) -> list[AgentEffect]:
    state.disk_shortage = event.shortage
    if state.link is None:
        return []  # The next hello contains it.
    return [DiskSpace(state.link.link_id, is_short=bool(event.shortage))]
