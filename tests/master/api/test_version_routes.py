"""Services list their versions, and return to earlier ones."""

from tests.harness.master.job_api import JobEdge
from tests.harness.master.job_requests import Send, served


@served
async def test_a_rollback_keeps_the_count_and_may_be_repeated(edge: JobEdge, send: Send) -> None:
    service = {"name": "web", "service": True, "env": {"PASSWORD": "hidden"}}
    await send("POST /v1/jobs", {**service, "command": "v1"})
    await send("POST /v1/jobs", {**service, "command": "v2", "count": 3})
    for is_changed in (True, False):
        result = await send("POST /v1/jobs/web/rollback", {"version": 1})
        assert (result["version"], result["is_changed"]) == (3, is_changed)
    assert edge.cluster.job("web").is_updating
    history = await send("GET /v1/jobs/web/versions")
    assert [row["fields"]["command"] for row in history["versions"]] == ["v1", "v2", "v1"]
    assert history["versions"][0]["fields"]["count"] == 3
    assert "hidden" not in str(history)
    assert (await send("POST /v1/jobs/web/rollback", {"version": 9}))["status"] == 404


@served
async def test_a_pull_needs_a_tag_and_may_be_repeated(edge: JobEdge, send: Send) -> None:
    service = {"name": "web", "service": True, "command": "serve"}
    await send("POST /v1/jobs", service)
    assert (await send("POST /v1/jobs/web/pull", {"nonce": 1}))["status"] == 409
    await send("POST /v1/jobs", {**service, "image": "app:latest"})
    for _ in range(2):
        await send("POST /v1/jobs/web/pull", {"nonce": 1})
        assert edge.cluster.job("web").version == 3
