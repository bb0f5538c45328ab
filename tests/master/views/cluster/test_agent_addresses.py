"""Cloned and reinstalled machines are recognized by their addresses."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import AGENT_INFO
from trimast.master.registry.records import AgentCopy, AgentRecord, AgentState
from trimast.master.views.cluster.agent_addresses import COPY_SHOWN_MS, AgentAddresses
from trimast.model.ids import AgentId
from trimast.model.status import CopiedAgent


def agent_at(name: str, hostname: str, admitted_at_ms: int = 5) -> AgentRecord:
    info = replace(AGENT_INFO, hostname=hostname)
    return AgentRecord(AgentId(name), info, AgentState.ACTIVE, admitted_at_ms, admitted_at_ms)


@pytest.mark.parametrize("hostname", ["original", "clone"])
def test_a_copy_is_shown_for_a_day_or_until_it_joins(hostname: str) -> None:
    copy = AgentCopy(f"{hostname}:5051", seen_at_ms=0)
    addresses = AgentAddresses()
    addresses.add(replace(agent_at("a1", "original"), copy=copy), is_connected=True)
    shown = CopiedAgent("a1", "original:5051", copy.address)
    assert addresses.list_copies(COPY_SHOWN_MS - 1) == [shown]
    assert addresses.list_copies(COPY_SHOWN_MS) == []
    addresses.add(agent_at("a2", hostname), is_connected=True)
    assert addresses.list_copies(0) == []


@pytest.mark.parametrize(
    ("hostname", "admitted_at_ms", "is_connected", "successors"),
    [
        ("host", 6, True, {"a1": "a2"}),
        ("host", 5, True, {}),
        ("host", 6, False, {}),
        ("other", 6, True, {}),
    ],
)
def test_a_successor_is_newer_connected_and_at_the_same_address(
    hostname: str, admitted_at_ms: int, is_connected: bool, successors: dict[str, str]
) -> None:
    addresses = AgentAddresses()
    addresses.add(agent_at("a1", "host"), is_connected=False)
    addresses.add(agent_at("a2", hostname, admitted_at_ms), is_connected=is_connected)
    assert addresses.find_successors(["a1"]) == successors
