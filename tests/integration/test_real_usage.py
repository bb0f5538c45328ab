"""Operators see what really happens on the machines of agents."""

import json
from typing import Any

import pytest

from tests.harness.cluster.local_cluster import StartCluster, trimast
from tests.harness.conditions import eventually
from trimast.local.cluster_file import ClusterFile

pytestmark = [pytest.mark.long, pytest.mark.timeout(180)]


def only_agent(cluster: ClusterFile) -> Any:
    [row] = json.loads(trimast(cluster, "agents", "--json").stdout)
    return row


def test_usage_and_missing_limits_are_shown(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, settings='[agent]\nisolation = "process"\n')
    assert eventually(lambda: only_agent(cluster)["usage"] is not None)
    usage = only_agent(cluster)["usage"]
    assert 0 < usage["memory_used_bytes"] < usage["memory_bytes"]
    assert "cpu_wait:" in trimast(cluster, "agents").stdout
    assert "not enforced on 1 agent" in trimast(cluster, "status").stdout
