"""An operator trusts an agent with all that it claims, or with what the request names."""

from msgspec.structs import replace

from tests.harness.master.job_api import JobEdge
from tests.harness.master.job_requests import Send, served
from trimast.model.access import IdentityRecord
from trimast.model.attributes import Attribute
from trimast.model.identity import IdentityKind


@served
async def test_an_agent_gets_what_it_is_trusted_with(edge: JobEdge, send: Send) -> None:
    registry = edge.cluster.registry
    [(agent_id, agent)] = registry.agents.items()
    registry.access.put_identity(IdentityRecord(IdentityKind.AGENT, agent_id, (b"key",)))
    claimed = replace(agent.info.traits, attributes=(Attribute("zone", "secure"),))
    registry.agents[agent_id] = replace(agent, claimed=claimed)
    trust = f"POST /v1/agents/{agent_id}/trust"
    await send(trust, {"resources": "cpus:1"})
    info = registry.agents[agent_id].info
    assert (str(info.resources), info.attributes) == ("cpus:1", ())
    await send(trust)
    assert registry.agents[agent_id].info.traits == claimed
    assert (await send("POST /v1/agents/a9/trust"))["status"] == 404
    assert "cpus" in (await send(trust, {"resources": "cpus"}))["error"]
