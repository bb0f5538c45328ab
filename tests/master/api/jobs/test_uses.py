"""A submission binds `uses` to services, and waits for them."""

from typing import Any

from tests.harness.leader.job_cluster import an_agent
from tests.harness.master.job_api import JobEdge
from tests.harness.master.job_requests import Send, served
from trimast.master.views.jobs.definition import define_job

DB = {"name": "db", "command": "db", "service": True, "ports": 1}
WEB = {"name": "web", "command": "web", "service": True, "ports": 1}


async def submit(edge: JobEdge, send: Send, job: dict[str, Any], **changes: Any) -> Any:
    if "a2" not in edge.cluster.running:
        edge.cluster.connect("a2", an_agent(ports=(31_000, 31_009)))
    return await send("POST /v1/jobs", job | changes)


@served
async def test_a_job_first_starts_when_its_service_is_ready(edge: JobEdge, send: Send) -> None:
    await submit(edge, send, DB)
    await submit(edge, send, WEB, uses=["db"])
    assert edge.cluster.all_running == ["db.0.0"]
    edge.cluster.settle()
    assert edge.cluster.all_running == ["db.0.0", "web.0.0"]
    definition = define_job(edge.cluster.job("web"), may_read_output=False)
    assert (definition["uses"], "after" in definition) == (["db"], False)
    assert not (await submit(edge, send, WEB, uses=["db"]))["is_changed"]


@served
async def test_services_may_use_each_other_and_themselves(edge: JobEdge, send: Send) -> None:
    await submit(edge, send, DB, count=0, uses=["db"])
    await submit(edge, send, WEB, uses=["db"])
    await submit(edge, send, DB, uses=["db", "web"])
    edge.cluster.settle(500)
    assert edge.cluster.all_running == ["db.0.0", "web.0.0"]


@served
async def test_an_update_that_drops_a_service_no_longer_waits(edge: JobEdge, send: Send) -> None:
    await submit(edge, send, DB, count=0)
    await submit(edge, send, WEB, uses=["db"])
    await submit(edge, send, WEB)
    edge.cluster.settle()
    assert edge.cluster.all_running == ["web.0.0"]
    assert not edge.cluster.registry.jobs.dependents


@served
async def test_only_a_live_service_with_a_port_can_be_used(edge: JobEdge, send: Send) -> None:
    await submit(edge, send, DB, name="batch", service=False)
    await submit(edge, send, DB, name="mute", ports=0)
    await submit(edge, send, DB, count=0)
    await send("POST /v1/jobs/db/cancel", {})
    for name, error in {
        "typo": "there is no service typo",
        "batch": "there is no service batch",
        "ann/db": "there is no service ann/db",
        "mute": "mute has no port",
        "db": "db has stopped",
    }.items():
        response = await submit(edge, send, WEB, uses=[name])
        assert response["status"] == 400
        assert error in str(response)
