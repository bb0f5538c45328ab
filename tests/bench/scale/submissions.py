"""Measures large jobs: how fast they are accepted and started, and the memory of waiting ones."""

import asyncio
import statistics
import time
from pathlib import Path
from typing import Any, Final

from tests.bench.scale.workload import with_agents
from trimast.jobs.api import JobApi
from trimast.net.client.api_client import ApiClient

SUBMISSIONS: Final = 20
ACCEPTED_COUNT: Final = 100_000
WAITING_COUNT: Final = 1_000_000
TOO_LARGE: Final = {"command": ["true"], "cpus": 100_000}
"""Fits on no agent, so that all instances wait."""


async def jobs(directory: Path, *, agents: int, tasks: int, patience_s: float) -> dict[str, Any]:
    async with with_agents(directory, agents, patience_s) as (masters, linked):
        before = await masters.leader()
        assert before is not None
        client = JobApi(ApiClient(masters.cluster.master_addresses, patience_s))
        accepted_ms = []
        for number in range(SUBMISSIONS):
            began_s = time.perf_counter()
            fields = {**TOO_LARGE, "name": f"many{number}", "count": ACCEPTED_COUNT}
            await asyncio.to_thread(client.submit, fields)
            accepted_ms.append((time.perf_counter() - began_s) * 1000)
        memory_mib = masters.memory_mib()
        await asyncio.to_thread(
            client.submit, {**TOO_LARGE, "name": "million", "count": WAITING_COUNT}
        )
        grown_mib = [mib - memory_mib[name] for name, mib in masters.memory_mib().items()]

        started = linked.figures["started"]
        began_s = time.perf_counter()
        small = {"command": ["true"], "cpus": 0.01, "memory": 1, "count": tasks}
        await asyncio.to_thread(client.submit, {**small, "name": "starts"})
        all_started = await linked.until(lambda f: f["started"] - started >= tasks, patience_s)
        took_s = time.perf_counter() - began_s
        after = await masters.leader()
        return {
            "agents": agents,
            "tasks": tasks,
            "accepted_ms_p50": round(statistics.median(accepted_ms), 1),
            "accepted_ms_max": round(max(accepted_ms), 1),
            "million_waiting_mib": round(max(grown_mib), 2),
            "all_answered": all_started,
            "starts_per_s": round((linked.figures["started"] - started) / took_s),
            "leaders_lost": after.epoch - before.epoch if after else None,
            "duplicated": linked.figures["duplicated"],
        }
