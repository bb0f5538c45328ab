"""Operators set the rules of an agent, and a malformed rule changes nothing."""

from tests.harness.master.job_api import JobEdge
from tests.harness.master.job_requests import Send, served


@served
async def test_only_valid_restrictions_are_stored_and_shown(edge: JobEdge, send: Send) -> None:
    [agent_id] = edge.cluster.registry.agents
    restrict = f"POST /v1/agents/{agent_id}/restrict"
    await send(restrict, {"roles": ["bio", "bio/*"]})
    for malformed in ({}, {"roles": ["b*o"]}, {"roles": [""]}, {"roles": [], "needs_gpus": True}):
        assert (await send(restrict, malformed))["status"] == 400
    assert (await send(f"GET /v1/agents/{agent_id}"))["agent"]["roles"] == "bio,bio/*"
    await send(restrict, {"roles": []})
    assert edge.cluster.registry.agents[agent_id].restriction is None
