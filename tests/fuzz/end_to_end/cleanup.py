"""Stops all work that malformed requests have started. It must terminate and report any failure."""

import asyncio
import sys
from typing import Any, Final

import grpc.aio
from aiohttp import ClientError

from tests.fuzz.end_to_end.fuzzed_cluster import LASTING, FuzzedCluster
from trimast.net.client.api_client import quote_name

TERMINATION_TIMEOUT_S: Final = 30.0
PAUSE_S: Final = 0.02
_PROBE: Final = {"name": "probe", "command": ["true"], "cpus": 0.01, "memory": 1}


async def validate_work(cluster: FuzzedCluster) -> str | None:
    """Return an error unless a new job runs and all other jobs and tasks have finished."""
    work = _Work(cluster)
    try:
        async with asyncio.timeout(TERMINATION_TIMEOUT_S):
            await cluster.framework.pause()
            await work.run_a_job()
            await work.cancel_jobs()
            await work.kill_tasks()
            await cluster.framework.resume()
    except TimeoutError:
        return f"nothing happens: {work.waits_for}"
    except (ClientError, grpc.aio.AioRpcError) as error:
        return f"the leader does not answer: {error!r}, {work.waits_for}"
    return work.unexplained


class _Work:
    """The work that is left in a fuzzed cluster.

    Attributes:
        waits_for: text for people.
        unexplained: a job that has failed or was cancelled without a reason.
    """

    def __init__(self, cluster: FuzzedCluster) -> None:
        self._cluster = cluster
        self._agent_id = cluster.framework.known.agent_id
        self.waits_for = "the agent is activated"
        self.unexplained: str | None = None

    async def run_a_job(self) -> None:
        """Orders may have drained the agent."""
        await self._cluster.ask("POST", f"/v1/agents/{self._agent_id}/activate")
        await self._cluster.ask("POST", "/v1/jobs", _PROBE)
        while (await self._cluster.ask("GET", "/v1/jobs/probe"))["job"]["state"] != "done":
            explained = await self._cluster.ask("GET", "/v1/jobs/probe/explanation")
            self.waits_for = f"a new job runs, {explained}"
            await asyncio.sleep(PAUSE_S)

    async def cancel_jobs(self) -> None:
        while jobs := await self._jobs():
            self.waits_for = f"a job ends, {jobs[0]}"
            for job in jobs:
                if not _is_explained(job):
                    self.unexplained = f"a job has no reason: {job}"
                action = "cancel" if job["job"]["ended_at_ms"] is None else "forget"
                await self._cluster.ask("POST", f"/v1/jobs/{job['job']['name']}/{action}")
            await asyncio.sleep(PAUSE_S)

    async def _jobs(self) -> list[Any]:
        """Without those that run on agents which the fuzzer simulates."""
        rows = (await self._cluster.ask("GET", "/v1/jobs?completed=true"))["items"]
        names = [row["name"] for row in rows if row["name"] != LASTING]
        jobs = [await self._cluster.ask("GET", f"/v1/jobs/{name}") for name in names]
        return [
            job
            for job in jobs
            if job["job"]["state"] != "running"
            or any(instance["agent_id"] in {self._agent_id, ""} for instance in job["instances"])
        ]

    async def kill_tasks(self) -> None:
        """Those of the framework."""
        framework_id = self._cluster.framework.known.framework_id
        path = f"/v1/tasks?framework_id={framework_id}&agent_id={self._agent_id}"
        while True:
            rows = (await self._cluster.ask("GET", path))["items"]
            left = [row["id"] for row in rows if row["id"] != LASTING]
            if not left:
                return
            self.waits_for = f"a task ends, {left[0]}"
            for task_id in left:
                kill = f"/v1/tasks/{framework_id}/{quote_name(task_id)}/kill"
                await self._cluster.ask("POST", kill)
            await asyncio.sleep(PAUSE_S)


def _is_explained(job: Any) -> bool:
    match job["job"]["state"]:
        case "cancelled":
            return bool(job["job"]["reason"])
        case "failed":
            ends = job["failures"]
            return all(each["message"] or each["exit_code"] is not None for each in ends)
        case _:
            return True


async def validate_command(cluster: FuzzedCluster) -> str | None:
    """None if `trimast run` works."""
    await cluster.framework.pause()
    masters = ",".join(cluster.http_addresses)
    command = ("-m", "trimast.cli", "run", "--master", masters, "--", "true")
    process = await asyncio.create_subprocess_exec(
        sys.executable, *command, stderr=asyncio.subprocess.PIPE
    )
    try:
        async with asyncio.timeout(TERMINATION_TIMEOUT_S):
            _, errors = await process.communicate()
    except TimeoutError:
        process.kill()
        return f"`trimast run -- true` does not end within {TERMINATION_TIMEOUT_S} s"
    return f"`trimast run -- true` fails: {errors.decode()}" if process.returncode else None
