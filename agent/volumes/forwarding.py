"""Forwards orders about volumes from the master to the disk, and their results back."""

from agent.effects import AgentEffect, ReconcileVolumes
from agent.events import VolumesGone
from agent.state import AgentState
from trimast.model.agent_link import KeepVolumes, VolumesDestroyed


def on_keep_volumes(order: KeepVolumes) -> list[AgentEffect]:
    return [ReconcileVolumes(order.volumes)]


def on_volumes_gone(state: AgentState, event: VolumesGone) -> list[AgentEffect]:
    """Report destroyed volumes. Without a link, the next leader resends its order instead."""
    if state.link is None or not state.is_registered:
        return []
    return [VolumesDestroyed(state.link.link_id, event.volumes)]
