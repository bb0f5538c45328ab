"""The HTTP API for jobs."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from master.api.old_job_routes import JobRoutes
from tests.master.api.job_api import JobEdge
from trimast.net.http_server import BODIES, BodyBudget

_Client = TestClient[web.Request, web.Application]
JOB = {"name": "job", "command": ["true"], "count": 3}


def served(edge: JobEdge, story: Callable[[_Client], Awaitable[None]]) -> None:
    async def run() -> None:
        app = web.Application()
        app[BODIES] = BodyBudget()
        JobRoutes(edge.leader_check, edge.requests, edge.waits).mount(app)
        async with TestClient(TestServer(app)) as client:
            await story(client)

    asyncio.run(run())


async def answer(client: _Client, method: str, path: str, **more: Any) -> tuple[int, Any]:
    async with client.request(method, path, allow_redirects=False, **more) as response:
        return response.status, await response.json()


def test_a_job_can_be_submitted_shown_held_and_cancelled() -> None:
    edge = JobEdge()

    async def story(client: _Client) -> None:
        assert await answer(client, "POST", "/jobs", json=JOB) == (
            200,
            {"name": "job", "has_ended": False, "warnings": []},
        )
        _, listed = await answer(client, "GET", "/jobs")
        assert [(job["name"], job["count"]) for job in listed["jobs"]] == [("job", 3)]
        _, shown = await answer(client, "GET", "/jobs/job")
        assert [each["task_id"] for each in shown["instances"]] == ["job.0.0", "job.1.0", "job.2.0"]
        assert (await answer(client, "PUT", "/jobs/job?order=hold"))[0] == 200
        assert edge.cluster.job().held == "by an operator"
        _, explained = await answer(client, "GET", "/jobs/job/explain")
        assert "3 of 3 instances running" in explained["lines"][0]
        assert await answer(client, "DELETE", "/jobs/job") == (200, {"order": "cancel"})
        _, again = await answer(client, "POST", "/jobs", json=JOB)
        assert again["has_ended"]

    served(edge, story)


def test_a_job_that_fits_nowhere_is_accepted_with_a_warning() -> None:
    async def story(client: _Client) -> None:
        _, submitted = await answer(client, "POST", "/jobs", json={**JOB, "cpus": 99})
        assert submitted["warnings"] == [
            "no agent can ever run it, unless a larger or matching one is added",
            "1 agent is too small: a1 (cpus:2 total)",
        ]
        _, busy = await answer(client, "POST", "/jobs", json={**JOB, "name": "b", "count": 99})
        assert busy["warnings"] == []

    served(JobEdge(), story)


def test_errors_have_a_status_and_a_reason() -> None:
    async def story(client: _Client) -> None:
        assert await answer(client, "GET", "/jobs/none") == (
            404,
            {"error": "there is no job none", "code": "not_found"},
        )
        status, error = await answer(client, "POST", "/jobs", json={**JOB, "count": -1})
        assert (status, "count: must be" in error["error"]) == (400, True)
        await answer(client, "POST", "/jobs", json=JOB)
        assert (await answer(client, "POST", "/jobs", json={**JOB, "cpus": 4}))[0] == 409

    served(JobEdge(), story)


def test_a_follower_redirects_to_the_leader() -> None:
    edge = JobEdge()
    edge.leader = None

    async def story(client: _Client) -> None:
        async with client.get("/jobs?completed=1", allow_redirects=False) as response:
            assert response.status == 307
            assert response.headers["Location"] == "http://10.0.0.2:5050/jobs?completed=1"

    served(edge, story)


def test_a_deposed_leader_lists_no_old_jobs() -> None:
    edge = JobEdge()
    edge.has_quorum = False

    async def story(client: _Client) -> None:
        async with client.get("/jobs", allow_redirects=False) as response:
            assert response.status == 307

    served(edge, story)


def test_a_role_can_be_set_up_and_reset() -> None:
    edge = JobEdge()

    async def story(client: _Client) -> None:
        for path in ("/roles/eng/ml", "/roles/eng%2Fweb"):
            assert await answer(client, "PUT", path, json={"limit": "cpus:2"}) == (200, {})
        assert list(edge.cluster.registry.roles) == ["eng/ml", "eng/web"]
        assert await answer(client, "DELETE", "/roles/eng/ml") == (200, {})
        assert list(edge.cluster.registry.roles) == ["eng/web"]
        too_much = {"guarantee": "cpus:3"}
        status, refused = await answer(client, "PUT", "/roles/eng", json=too_much)
        assert (status, "force" in refused["error"]) == (409, True)
        assert await answer(client, "PUT", "/roles/eng", json={**too_much, "force": True}) == (
            200,
            {},
        )

    served(edge, story)
