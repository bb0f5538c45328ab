"""Converts calls of the operator API that take agents out of service to commands."""

from typing import Final

from master.registry.agents import DrainAgent, RemoveAgent
from master.registry.records import Drain
from master.registry.state import RegistryState
from protos.mesos.v1.master import master_pb2
from trimast.edge.mesos.calls import Refusal
from trimast.model.ids import AgentId

_Call = master_pb2.Call
AGENT_COMMANDS: Final = frozenset(
    {_Call.DRAIN_AGENT, _Call.DEACTIVATE_AGENT, _Call.REACTIVATE_AGENT, _Call.MARK_AGENT_GONE}
)


def agent_command(
    registry: RegistryState, call: _Call, now_ms: int
) -> DrainAgent | RemoveAgent | None:
    """Return the command for a call, or None if the agent is already in the requested state.

    Args:
        now_ms: The wall-clock time.

    Raises:
        Refusal: The call is invalid. The status and message are those of Mesos, where it has one.
    """
    body = getattr(call, _Call.Type.Name(call.type).lower())
    agent_id = AgentId(body.agent_id.value)
    agent = registry.agents.get(agent_id)
    if call.type == _Call.MARK_AGENT_GONE:
        if agent is None:
            raise Refusal(404, f"Agent '{agent_id}' not found")
        return RemoveAgent(agent_id)
    if call.type == _Call.REACTIVATE_AGENT:
        if agent is None or agent.drain is None:
            raise Refusal(400, "Agent is not deactivated")
        return DrainAgent(agent_id, None)
    if agent is None:
        raise Refusal(400, "Unknown agent")
    if call.type == _Call.DEACTIVATE_AGENT:
        return None if agent.drain is not None else DrainAgent(agent_id, Drain(None))
    if call.drain_agent.mark_gone:
        raise Refusal(501, "DRAIN_AGENT with mark_gone is not supported yet")
    is_draining = agent.drain is not None and agent.drain.deadline_ms is not None
    return None if is_draining else DrainAgent(agent_id, Drain(now_ms))
