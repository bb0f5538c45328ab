"""Measures a build of Trimast with one filled queue, through its HTTP API and its command line."""

import asyncio
import os
import signal
import statistics
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import aiohttp

from tests.bench.build_cluster import CpuMeter, cluster_of
from tests.bench.queue.workload import (
    AGENT_CPUS,
    AGENTS,
    CLIENTS,
    TIMEOUT_S,
    Figure,
    Figures,
    QueuedJob,
    StartCounter,
    measure_starts,
    measure_submissions,
    time_ms,
)
from tests.harness.clients.url_opener import opener_for
from trimast.net.client.http_peer import HttpPeer

WATCHERS: Final = 250
"""A user may have 300 open calls."""
WATCHED_CHANGES: Final = 7
CHANGE_INTERVAL_S: Final = 0.3
HOLD_REASON: Final = "held by the benchmark"
STARTS_AFTER_FAILOVER: Final = 20


def measure_build(checkout: str, _directory: Path, jobs: Sequence[QueuedJob]) -> Figures:
    resources = f"cpus:{AGENT_CPUS};mem:8000;disk:8000"
    limits = {"user_jobs_max": len(jobs) + 1, "jobs_max": 2 * len(jobs)}
    with cluster_of(
        checkout, agents=AGENTS, resources=resources, master_settings=limits
    ) as cluster:
        trimast = cluster.trimast
        machine = cluster.joined.leader()
        leader = cluster.peer_of(machine)
        pid = cluster.joined.pid(machine)
        starts = StartCounter(cluster.scratch)
        _fill_agents(leader, starts)
        specs = [_describe(job, starts.command) for job in jobs]
        figures = measure_submissions(pid, len(jobs), lambda: asyncio.run(_submit(leader, specs)))
        figures[Figure.SCRAPE] = time_ms(lambda: _scrape(leader), times=5)
        figures[Figure.STATUS] = time_ms(lambda: trimast("status"))
        figures[Figure.LISTING] = time_ms(lambda: trimast("jobs"))
        watched = [job.name for job in jobs[-WATCHERS:]]
        figures[Figure.BLOCKING_QUERY] = asyncio.run(_measure_blocking_query(leader, watched))
        assert starts.count == AGENTS, "a job has started on a full agent"
        meter = CpuMeter(cluster)
        trimast("cancel", "blocker")
        figures |= measure_starts(pid, starts, len(jobs))
        figures[Figure.TOTAL_CPU] = sum(meter.read_ms(starts.count - AGENTS).values())
        assert _is_leading(leader), "the leader has changed during the round"
        os.kill(pid, signal.SIGKILL)
        resumed = starts.count + STARTS_AFTER_FAILOVER
        figures[Figure.FAILOVER] = time_ms(lambda: starts.wait_for(resumed), times=1)
        return figures


def _scrape(master: HttpPeer) -> bytes:
    with opener_for(master).open(str(master.url("/metrics")), timeout=TIMEOUT_S) as response:
        return bytes(response.read())


def _is_leading(master: HttpPeer) -> bool:
    return b"\ntrimast_master_leading 1" in _scrape(master)


def _describe(job: QueuedJob, command: str) -> dict[str, Any]:
    return {"name": job.name, "command": command, "cpus": job.cpus, "memory": job.memory_mib}


def _fill_agents(leader: HttpPeer, starts: StartCounter) -> None:
    blocker = QueuedJob("blocker", AGENT_CPUS, memory_mib=32)
    spec = _describe(blocker, f"{starts.command}; exec sleep 86400")
    asyncio.run(_submit(leader, [{**spec, "count": AGENTS}]))
    starts.wait_for(AGENTS)


def _open_session(leader: HttpPeer) -> aiohttp.ClientSession:
    async def check(response: aiohttp.ClientResponse) -> None:
        assert response.ok, await response.text()

    async def name_server(
        request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        request.server_hostname = leader.host_name
        return await send(request)

    connector = aiohttp.TCPConnector(limit=0, ssl=leader.options["ssl"])
    return aiohttp.ClientSession(
        leader.url(""), connector=connector, raise_for_status=check, middlewares=[name_server]
    )


async def _submit(leader: HttpPeer, specs: Sequence[dict[str, Any]]) -> None:
    unsubmitted = iter(specs)

    async def run_client() -> None:
        async with _open_session(leader) as session:
            for spec in unsubmitted:
                async with session.post("/v1/jobs", json=spec) as response:
                    await response.read()

    await asyncio.gather(*(run_client() for _ in range(CLIENTS)))


async def _measure_blocking_query(leader: HttpPeer, names: Sequence[str]) -> float:
    """Watch each job. Return the median ms from a request to hold one until its watcher sees it."""
    delays_ms = []
    async with _open_session(leader) as session, asyncio.TaskGroup() as group:
        watchers = {}
        for name in names:
            index, _ = await _read_job(session, name)
            watchers[name] = group.create_task(_wait_until_held(session, name, index))
        for name in names[:: len(names) // WATCHED_CHANGES]:
            await asyncio.sleep(CHANGE_INTERVAL_S)
            began_s = time.perf_counter()
            async with session.post(f"/v1/jobs/{name}/hold", json={"reason": HOLD_REASON}):
                await asyncio.wait_for(watchers[name], TIMEOUT_S)
            delays_ms.append(1000 * (time.perf_counter() - began_s))
        for watcher in watchers.values():
            watcher.cancel()
    return statistics.median(delays_ms)


async def _wait_until_held(session: aiohttp.ClientSession, name: str, index: str) -> None:
    body = ""
    while HOLD_REASON not in body:
        index, body = await _read_job(session, name, index=index)


async def _read_job(session: aiohttp.ClientSession, name: str, **query: str) -> tuple[str, str]:
    """Return the index and the body of the response."""
    async with session.get(f"/v1/jobs/{name}", params=query) as response:
        return response.headers["Trimast-Index"], await response.text()
