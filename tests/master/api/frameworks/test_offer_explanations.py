"""Explanations for large clusters give way to other work."""

import asyncio

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT_INFO,
    FRAMEWORK,
    a_cluster_with_agent_and_framework,
)
from trimast.master.api.frameworks import offer_explanations
from trimast.master.api.frameworks.offer_explanations import explain_offers
from trimast.model.agent_link import LinkId
from trimast.model.ids import AgentId


def test_all_agents_are_counted_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(offer_explanations, "AGENTS_PER_BATCH", 2)
    pauses = []

    async def rest() -> None:
        pauses.append(1)

    monkeypatch.setattr(offer_explanations, "rest", rest)
    cluster = a_cluster_with_agent_and_framework()
    for number in range(2, 6):
        info = replace(AGENT_INFO, hostname=f"host-{number}")
        cluster.agent_connects(AgentId(f"a{number}"), link_id=LinkId(number), info=info)
    lines = asyncio.run(explain_offers(cluster.leader.state, FRAMEWORK))
    assert lines == ["5 of 5 agents: will be offered when the framework is next in line"]
    assert len(pauses) == 2
