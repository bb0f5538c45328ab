"""A leader with a cron job."""

from typing import Any

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.led_cluster import WALL_OFFSET_MS
from trimast.model.ids import JobName

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
NIGHTLY = JobName("nightly")


def scheduled(cron: Any = "*/10 * * * *", **fields: Any) -> JobCluster:
    """Return a cluster with a cron job that was submitted at 1970-01-01T01:00Z."""
    cluster = JobCluster()
    cluster.now_ms = HOUR_MS - WALL_OFFSET_MS
    cluster.connect("a1", an_agent(cpus=20, mem_mib=9_000))
    cluster.submit(name=NIGHTLY, cron=cron, **fields)
    return cluster


def pass_time(cluster: JobCluster, minutes: int, *, ends: bool = True) -> None:
    for _ in range(minutes):
        cluster.wait(MINUTE_MS)
        if ends:
            cluster.end(*cluster.all_running)
