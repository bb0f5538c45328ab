"""Agents as in `/slaves`."""

from typing import Any

from msgspec.structs import replace

from master.edge.mesos.legacy.agents import agent_documents, full_agent_documents
from master.leader.events import AgentDisconnected
from master.registry.records import Drain
from master.views.registry_view import take_view
from tests.master.led_cluster import (
    AGENT,
    AGENT_INFO,
    LINK,
    LedCluster,
    a_cluster_with_agent_and_framework,
)
from trimast.model.attributes import attributes_from_text


def test_an_agent_has_all_required_fields() -> None:
    cluster = LedCluster()
    attributes = attributes_from_text("rack:r1;generation:3;nan:nan")
    cluster.agent_connects(info=replace(AGENT_INFO, attributes=attributes, version="0.1"))
    cluster.framework_subscribes()
    cluster.next_offer()
    [agent] = agent_documents(take_view(cluster.leader.state))
    amounts = {"cpus": 2.0, "gpus": 0.0, "mem": 1024.0, "disk": 0.0}
    nothing = dict.fromkeys(amounts, 0.0)
    assert agent.pop("capabilities")
    assert agent == {
        "id": "a1",
        "hostname": "host-1",
        "port": 5051,
        "attributes": {"rack": "r1", "generation": 3.0, "nan": "nan"},
        "pid": "slave(1)@host-1:5051",
        "registered_time": 1001.0,
        "resources": amounts,
        "used_resources": nothing,
        "offered_resources": amounts,
        "reserved_resources": {},
        "unreserved_resources": amounts,
        "active": True,
        "deactivated": False,
        "version": "0.1",
    }


def test_full_resources_are_shown_on_request() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.next_offer()
    view = take_view(cluster.leader.state)
    [agent] = full_agent_documents(view, {AGENT: view.tasks})
    for name in ("used_resources_full", "offered_resources_full"):
        rows = agent[name]
        assert [row["name"] for row in rows] == ["cpus", "mem"]
        assert {row["allocation_info"]["role"] for row in rows} == {"*"}
    assert agent["reserved_resources_full"] == {}


def test_disconnected_agents_are_inactive_and_unreachable_ones_hidden() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.feed(AgentDisconnected(LINK))
    [agent] = agent_documents(take_view(cluster.leader.state))
    assert agent["active"] is False
    cluster.wait(40_000)
    assert list(agent_documents(take_view(cluster.leader.state))) == []


def test_drained_agents_are_deactivated() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    view = take_view(cluster.leader.state)

    def shown(drain: Drain) -> dict[str, Any]:
        view.agents[AGENT] = replace(view.agents[AGENT], drain=drain)
        [agent] = agent_documents(view)
        assert (agent["active"], agent["deactivated"]) == (False, True)
        return agent

    assert "drain_info" not in shown(Drain(None))
    draining = shown(Drain(5_000))
    assert draining["drain_info"] == {"state": "DRAINING", "config": {"mark_gone": False}}
    assert draining["estimated_drain_start_time_seconds"] == 5.0
    view.used.clear()
    assert shown(Drain(5_000))["drain_info"]["state"] == "DRAINED"
