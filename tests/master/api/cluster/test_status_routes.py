"""The summary of a cluster says what its lists lack."""

import asyncio
from unittest.mock import Mock

from tests.harness.leader.job_cluster import JobCluster
from trimast.master.api.cluster.status_routes import AGENTS_NAMED_MAX, StatusRoutes


def test_missing_agents_that_are_not_named_are_counted() -> None:
    cluster = JobCluster()
    for number in range(AGENTS_NAMED_MAX + 2):
        cluster.disconnect(cluster.connect(f"a{number}"))
    master = Mock(registry=cluster.registry)
    master.leadership.leader = cluster.leader
    routes = StatusRoutes(*[master] * 12)
    agents = asyncio.run(routes._summarize_agents())
    assert (len(agents.missing), agents.omitted) == (AGENTS_NAMED_MAX, {"missing": 2})
