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


@served
async def test_a_drain_is_planned_only_for_the_future(edge: JobEdge, send: Send) -> None:
    [agent_id] = edge.cluster.registry.agents
    path = f"/v1/agents/{agent_id}"
    at_ms = edge.cluster.leader.state.wall_ms(edge.cluster.now_ms) + 3_600_000
    await send(f"POST {path}/drain", {"at_ms": at_ms})
    assert "has passed" in (await send(f"POST {path}/drain", {"at_ms": 5}))["error"]
    agent = (await send(f"GET {path}"))["agent"]
    assert (agent["state"], agent["drain_at_ms"]) == ("active", at_ms)
    await send(f"POST {path}/activate")
    assert (await send(f"GET {path}"))["agent"]["drain_at_ms"] is None
