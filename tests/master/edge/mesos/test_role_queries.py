"""Queries of the operator API about roles, compared with answers of Mesos 1.11.0."""

import json
from typing import Any

from master.edge.mesos.role_queries import ROLE_QUERIES
from protos.mesos.v1.master import master_pb2
from tests.master.led_cluster import LedCluster, a_cluster_with_agent_and_framework
from trimast.edge.mesos.calls import JSON, in_slices
from trimast.edge.mesos.operator_calls import empty_response

_Call = master_pb2.Call


def answers(cluster: LedCluster) -> list[Any]:
    """Without their type."""
    found = []
    for kind, fill in ROLE_QUERIES.items():
        response = empty_response(master_pb2.Response, _Call.Type.Name(kind))
        steps = fill(response, cluster.leader.state)
        found.append(json.loads(b"".join(in_slices(response, steps, JSON))))
        del found[-1]["type"]
    return found


def test_an_empty_cluster_has_none() -> None:
    assert answers(LedCluster()) == [{"get_roles": {}}, {"get_quota": {"status": {}}}, {}]


def test_roles_quota_and_weights_are_listed() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.set_role("eng", limit="cpus:3", guarantee="cpus:1")
    cluster.set_role("ops", weight=2.5)
    roles, quota, weights = answers(cluster)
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
