"""Queries of the operator API about the cluster."""

import json
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    FRAMEWORK_INFO,
    LINK,
    STREAM,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_task,
)
from trimast.master.leader.events import AgentDisconnected, TeardownRequested
from trimast.master.mesos.legacy_json import executor_documents, task_document
from trimast.master.mesos.operator_events import event_of
from trimast.master.mesos.operator_queries import CLUSTER_QUERIES, ROLE_QUERIES
from trimast.master.views.frameworks.cluster_events import TaskAdded, TaskUpdated
from trimast.master.views.registry_view import RegistryView, take_view
from trimast.mesos.calls import JSON, PROTOBUF, in_slices
from trimast.mesos.operator_calls import empty_response
from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.ids import ExecutorId, TaskId
from trimast.model.resources import Resources
from trimast.model.task import ExecutorInfo
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.master import master_pb2

_Call = master_pb2.Call
HALF_A_CORE = Resources.of({"cpus": 500})


def response_to(view: RegistryView, kind: _Call.Type.ValueType) -> master_pb2.Response:
    response = empty_response(master_pb2.Response, _Call.Type.Name(kind))
    steps = CLUSTER_QUERIES[kind](response, view)
    whole = b"".join(in_slices(response, steps, PROTOBUF))
    return master_pb2.Response.FromString(whole)


def viewed(change: Callable[[LedCluster], object] = lambda _: None) -> RegistryView:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    change(cluster)
    return take_view(cluster.leader.state)


def test_tasks_have_their_statuses() -> None:
    [task] = response_to(viewed(), _Call.GET_TASKS).get_tasks.tasks
    assert (task.task_id.value, task.framework_id.value, task.agent_id.value) == ("t1", "f1", "a1")
    assert task.state == task.status_update_state == mesos_pb2.TASK_RUNNING
    [status] = task.statuses
    assert (status.state, len(status.uuid)) == (mesos_pb2.TASK_RUNNING, 16)
    assert [(r.name, r.scalar.value) for r in task.resources] == [("cpus", 1.0), ("mem", 512.0)]


def test_unreachable_tasks_are_listed_separately() -> None:
    def lose(cluster: LedCluster) -> None:
        cluster.feed(AgentDisconnected(LINK))
        cluster.wait(40_000)

    tasks = response_to(viewed(lose), _Call.GET_TASKS).get_tasks
    assert not tasks.tasks
    assert [task.state for task in tasks.unreachable_tasks] == [mesos_pb2.TASK_UNREACHABLE]
    assert not response_to(viewed(lose), _Call.GET_AGENTS).get_agents.agents


def test_agents_have_their_used_and_offered_resources() -> None:
    view = viewed(LedCluster.next_offer)
    [agent] = response_to(view, _Call.GET_AGENTS).get_agents.agents
    assert (agent.active, agent.pid, agent.agent_info.id.value) == (
        True,
        "slave(1)@host-1:5051",
        "a1",
    )
    for resources in (agent.allocated_resources, agent.offered_resources):
        assert [(r.name, r.scalar.value) for r in resources] == [("cpus", 1.0), ("mem", 512.0)]


def test_frameworks_have_their_offers_and_completed_ones_are_listed() -> None:
    found = response_to(viewed(LedCluster.next_offer), _Call.GET_FRAMEWORKS).get_frameworks
    [framework] = found.frameworks
    assert (framework.active, framework.recovered, len(framework.offers)) == (True, False, 1)
    assert not framework.framework_info.HasField("principal")
    over = viewed(lambda cluster: cluster.feed(TeardownRequested(STREAM)))
    found = response_to(over, _Call.GET_FRAMEWORKS).get_frameworks
    assert not found.frameworks
    [framework] = found.completed_frameworks
    assert (framework.connected, framework.HasField("unregistered_time")) == (False, True)


def test_executors_are_listed_once() -> None:
    executor = ExecutorInfo(ExecutorId("e1"), command=CommandInfo("./run"))
    view = viewed()
    [record] = view.tasks
    tasks = [
        replace(record, info=replace(a_task(TaskId(f"t{n}")), executor=executor)) for n in range(3)
    ]
    found = response_to(replace(view, tasks=tasks), _Call.GET_EXECUTORS).get_executors
    [told] = found.executors
    assert told.executor_info.executor_id.value == "e1"
    assert told.executor_info.framework_id.value == "f1"
    assert told.agent_id.value == "a1"


def test_no_listing_contains_commands_environments_or_data() -> None:
    secret = "hunter2"
    command = CommandInfo(f"serve {secret}", environment=(("TOKEN", secret),))
    executor = ExecutorInfo(ExecutorId("e1"), command=command, data=secret.encode())
    check = HealthCheck(Check(Probe(ProbeKind.COMMAND, command)))
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    view = take_view(cluster.leader.state)
    [record] = view.tasks
    assert record.latest is not None
    latest = replace(record.latest, data=secret.encode())
    info = replace(record.info, command=command, executor=executor, health_check=check)
    record = replace(record, info=info, latest=latest, reports=(latest,))
    view = replace(view, tasks=[record], completed_tasks=[record])
    state = response_to(view, _Call.GET_STATE)
    assert len(state.get_state.get_executors.executors) == 1
    added = event_of(cluster.leader.state, TaskAdded(record))
    updated = event_of(cluster.leader.state, TaskUpdated(latest))
    assert added is not None
    assert updated is not None
    for message in (state, added, updated):
        assert secret.encode() not in message.SerializeToString()
    documents = [task_document(view, record), *executor_documents([record])]
    assert secret not in json.dumps(documents)


def test_resources_name_the_role_that_uses_them() -> None:
    cluster = LedCluster()
    cluster.agent_connects()
    cluster.framework_subscribes(info=replace(FRAMEWORK_INFO, roles=("eng", "ops")))
    executor = ExecutorInfo(ExecutorId("e"), command=CommandInfo("true"), resources=HALF_A_CORE)
    cluster.running_task(replace(a_task(resources=HALF_A_CORE), executor=executor))
    cluster.next_offer()
    view = take_view(cluster.leader.state)
    [task] = response_to(view, _Call.GET_TASKS).get_tasks.tasks
    [framework] = response_to(view, _Call.GET_FRAMEWORKS).get_frameworks.frameworks
    [executed] = response_to(view, _Call.GET_EXECUTORS).get_executors.executors
    used = view.tasks[0].role
    for resources, role in (
        (task.resources, used),
        (executed.executor_info.resources, used),
        (framework.allocated_resources, used),
        (framework.offered_resources, view.offers[0].role),
    ):
        assert {each.allocation_info.role for each in resources} == {role}
    assert task_document(view, view.tasks[0])["role"] == used


def test_the_state_contains_all_other_listings() -> None:
    state = response_to(viewed(), _Call.GET_STATE).get_state
    assert len(state.get_tasks.tasks) == len(state.get_agents.agents) == 1
    assert len(state.get_frameworks.frameworks) == 1
    assert state.HasField("get_executors")


@pytest.mark.parametrize("kind", CLUSTER_QUERIES)
def test_json_and_protobuf_are_equivalent(kind: _Call.Type.ValueType) -> None:
    response = empty_response(master_pb2.Response, _Call.Type.Name(kind))
    steps = CLUSTER_QUERIES[kind](response, viewed())
    text: dict[str, Any] = json.loads(b"".join(in_slices(response, steps, JSON)))
    assert text["type"] == _Call.Type.Name(kind)
    written = text[text["type"].lower()]
    assert {name for name, value in written.items() if value != []} == {
        field.name for field, _ in getattr(response, text["type"].lower()).ListFields()
    }


def test_many_tasks_are_written_in_small_pieces() -> None:
    view = viewed()
    many = replace(view, tasks=view.tasks * 500)
    response = empty_response(master_pb2.Response, "GET_STATE")
    pieces = list(in_slices(response, CLUSTER_QUERIES[_Call.GET_STATE](response, many), JSON))
    assert max(map(len, pieces)) < 2_000
    assert len(json.loads(b"".join(pieces))["get_state"]["get_tasks"]["tasks"]) == 500


def test_a_framework_uses_nothing_on_an_unreachable_agent() -> None:
    view = viewed(lambda cluster: (cluster.feed(AgentDisconnected(LINK)), cluster.wait(62_000)))
    [framework] = response_to(view, _Call.GET_FRAMEWORKS).get_frameworks.frameworks
    assert not framework.allocated_resources


def responses_of(cluster: LedCluster) -> list[Any]:
    """Without their type."""
    found = []
    for kind, fill in ROLE_QUERIES.items():
        response = empty_response(master_pb2.Response, _Call.Type.Name(kind))
        steps = fill(response, cluster.leader.state)
        found.append(json.loads(b"".join(in_slices(response, steps, JSON))))
        del found[-1]["type"]
    return found


def test_an_empty_cluster_has_none() -> None:
    assert responses_of(LedCluster()) == [{"get_roles": {}}, {"get_quota": {"status": {}}}, {}]


def test_roles_quota_and_weights_are_listed() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.set_role("eng", limit="cpus:3", guarantee="cpus:1")
    cluster.set_role("ops", weight=2.5)
    roles, quota, weights = responses_of(cluster)
    assert roles["get_roles"]["roles"] == [
        {
            "name": "*",
            "weight": 1.0,
            "frameworks": [{"value": "f1"}],
            "resources": [scalar("cpus", 1.0), scalar("mem", 512.0)],
        },
        {"name": "eng", "weight": 1.0},
        {"name": "ops", "weight": 2.5},
    ]
    one, three = {"cpus": {"value": 1.0}}, {"cpus": {"value": 3.0}}
    assert quota["get_quota"]["status"] == {
        "infos": [{"role": "eng", "guarantee": [scalar("cpus", 1.0)]}],
        "configs": [{"role": "eng", "guarantees": one, "limits": three}],
    }
    assert weights == {"get_weights": {"weight_infos": [{"weight": 2.5, "role": "ops"}]}}


def scalar(name: str, value: float) -> dict[str, Any]:
    return {"name": name, "type": "SCALAR", "scalar": {"value": value}}
