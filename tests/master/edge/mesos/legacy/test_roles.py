"""Roles with their frameworks and resources."""

import json

from master.edge.mesos.legacy.pages import render_roles
from master.views.registry_view import take_view
from master.views.role_rows import role_rows
from tests.master.led_cluster import FRAMEWORK, a_cluster_with_agent_and_framework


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
