"""Tasks as in `/tasks` and `/state`."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    AGENT_INFO,
    FRAMEWORK,
    FRAMEWORK_INFO,
    LINK,
    ONE_CORE,
    STREAM,
    TASK,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_task,
)
from trimast.master.leader.events import AgentDisconnected, FrameworkDisconnected, TeardownRequested
from trimast.master.mesos.legacy_json import (
    TaskQuery,
    agent_documents,
    executor_documents,
    full_agent_documents,
    selected_tasks,
    task_document,
)
from trimast.master.mesos.legacy_listings import render_frameworks, render_roles
from trimast.master.registry.records import Drain, TaskRecord
from trimast.master.views.cluster.roles import role_rows
from trimast.master.views.registry_view import RegistryView, take_view
from trimast.model.attributes import attributes_from_text
from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerStatus
from trimast.model.ids import ExecutorId, FrameworkId, TaskId
from trimast.model.task import DiscoveryInfo, ExecutorInfo, NamedPort, TaskInfo, Visibility


def a_view(task: TaskInfo | None = None) -> RegistryView:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task(task)
    return take_view(cluster.leader.state)


def test_a_command_task_has_all_required_fields() -> None:
    view = a_view()
    [task] = view.tasks
    assert task_document(view, task) == {
        "id": "t1",
        "name": "test",
        "framework_id": "f1",
        "executor_id": "",
        "slave_id": "a1",
        "state": "TASK_RUNNING",
        "resources": {"cpus": 1.0, "gpus": 0.0, "mem": 512.0, "disk": 0.0},
        "role": "*",
        "statuses": [{"state": "TASK_RUNNING", "timestamp": 0.005}],
    }


def test_optional_fields_of_a_task_are_shown() -> None:
    check = HealthCheck(Check(Probe(ProbeKind.TCP, port=80)))
    task = replace(
        a_task(),
        labels=(("k", "v"),),
        health_check=check,
        limits=(("cpus", None), ("mem", 600_000)),
        command=CommandInfo("true", user="web"),
        discovery=DiscoveryInfo(Visibility.CLUSTER, "web", ports=(NamedPort(80, "http", "tcp"),)),
    )
    view = a_view(task)
    document = task_document(view, view.tasks[0])
    assert document["labels"] == [{"key": "k", "value": "v"}]
    assert document["health_check"]["type"] == "TCP"
    assert document["limits"] == {"cpus": "Infinity", "mem": 600.0}
    assert document["user"] == "web"
    assert document["discovery"] == {
        "visibility": "CLUSTER",
        "name": "web",
        "ports": {"ports": [{"number": 80, "name": "http", "protocol": "tcp"}]},
    }


def test_a_status_has_the_whole_container_status() -> None:
    view = a_view()
    [record] = view.tasks
    assert record.latest is not None
    container = ContainerStatus("7-ab", pid=42, ip_address="10.0.0.7")
    latest = replace(record.latest, container=container)
    [status] = task_document(view, replace(record, reports=(), latest=latest))["statuses"]
    assert status["container_status"] == {
        "container_id": {"value": "7-ab"},
        "network_infos": [{"ip_addresses": [{"protocol": "IPv4", "ip_address": "10.0.0.7"}]}],
    }


def test_an_executor_is_listed_once_for_all_its_tasks() -> None:
    executor = ExecutorInfo(ExecutorId("e1"), command=CommandInfo("./run"), name="mine")
    task = replace(a_task(resources=ONE_CORE), executor=executor)
    view = a_view()
    records = [replace(r, info=task) for r in view.tasks * 2]
    [document] = executor_documents(records)
    assert (document["executor_id"], document["slave_id"]) == ("e1", "a1")
    assert task_document(view, records[0])["executor_id"] == "e1"


def a_record(view: RegistryView, number: int, framework_id: str = "f1") -> TaskRecord:
    [record] = view.tasks
    info = replace(record.info, task_id=TaskId(f"t{number}"))
    return replace(
        record,
        framework_id=FrameworkId(framework_id),
        info=info,
        fence=number,
        launched_at_ms=number,
    )


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        (TaskQuery(), ["t5", "t4", "t3", "t2", "t1"]),
        (TaskQuery(oldest_first=True, limit=2), ["t1", "t2"]),
        (TaskQuery(limit=2, offset=1), ["t4", "t3"]),
        (TaskQuery(limit=None, offset=4), ["t1"]),
        (TaskQuery(limit=0), []),
        (TaskQuery(framework_id=FrameworkId("f2")), ["t5"]),
        (TaskQuery(task_id=TASK), ["t1"]),
        (TaskQuery(task_id=TaskId("t9")), []),
    ],
)
def test_tasks_are_selected_newest_first(query: TaskQuery, expected: list[str]) -> None:
    view = a_view()
    view = replace(
        view,
        tasks=[a_record(view, 3), a_record(view, 4), a_record(view, 5, "f2")],
        completed_tasks=[a_record(view, 1, FRAMEWORK), a_record(view, 2)],
    )
    assert [task.info.task_id for task in selected_tasks(view, query)] == expected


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


def shown(cluster: LedCluster) -> dict[str, Any]:
    page: dict[str, Any] = json.loads(
        "".join(render_frameworks(take_view(cluster.leader.state), None))
    )
    return page


def test_a_framework_has_its_tasks_and_offers() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.next_offer()
    [framework] = shown(cluster)["frameworks"]
    assert [task["id"] for task in framework["tasks"]] == ["t1"]
    assert framework["resources"] == {"cpus": 2.0, "gpus": 0.0, "mem": 1024.0, "disk": 0.0}
    assert framework["used_resources"]["cpus"] == framework["offered_resources"]["cpus"] == 1.0
    [offer] = framework["offers"]
    assert (offer["slave_id"], offer["framework_id"]) == ("a1", "f1")
    assert (framework["role"], "roles" in framework, "pid" in framework) == ("*", False, False)
    assert (framework["active"], framework["connected"], framework["recovered"]) == (
        True,
        True,
        False,
    )
    for name in ("unreachable_tasks", "completed_tasks", "executors"):
        assert framework[name] == []


def test_roles_and_principal_are_shown() -> None:
    cluster = LedCluster()
    capabilities = frozenset({"MULTI_ROLE"})
    info = replace(
        FRAMEWORK_INFO,
        roles=("a", "b"),
        capabilities=capabilities,
        principal="p",
        labels=(("k", "v"),),
    )
    cluster.framework_subscribes(info=info)
    [framework] = shown(cluster)["frameworks"]
    assert (framework["roles"], "role" in framework) == (["a", "b"], False)
    assert framework["principal"] == "p"
    assert framework["labels"] == [{"key": "k", "value": "v"}]


def test_disconnected_frameworks_are_recovered_or_inactive() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.feed(FrameworkDisconnected(STREAM))
    [framework] = shown(cluster)["frameworks"]
    assert (framework["connected"], framework["recovered"]) == (False, False)
    cluster = a_cluster_with_agent_and_framework()
    cluster.elect("m2")
    [framework] = shown(cluster)["frameworks"]
    assert (framework["connected"], framework["recovered"]) == (False, True)


def test_removed_frameworks_are_completed() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.feed(TeardownRequested(STREAM))
    page = shown(cluster)
    assert page["frameworks"] == page["unregistered_frameworks"] == []
    [framework] = page["completed_frameworks"]
    assert framework["unregistered_time"] > 0
    assert framework["connected"] is False


def test_a_role_has_its_settings_and_its_resources() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.set_role("*", weight=2, limit="cpus:2", guarantee="mem:0")
    rows = role_rows(cluster.registry, cluster.leader.state)
    page = render_roles(take_view(cluster.leader.state), rows)
    [document] = json.loads("".join(page))["roles"]
    used = {"cpus": 1.0, "mem": 512.0}
    quota = {"role": "*", "guarantee": {"mem": 0.0}, "limit": {"cpus": 2.0}, "consumed": used}
    assert document == {
        "name": "*",
        "weight": 2.0,
        "quota": quota,
        "resources": used,
        "allocated": used,
        "offered": {},
        "reserved": {},
        "frameworks": [FRAMEWORK],
        "set_by": "alice",
        "waiting_jobs": 0,
    }
