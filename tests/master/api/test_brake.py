"""An operator sees what the brake holds, and releases it."""

from tests.harness.master.job_api import JobEdge
from tests.harness.master.job_requests import Send, served

REMEDY = "trimast agent release-brake"


@served
async def test_what_the_brake_holds_names_its_release(edge: JobEdge, send: Send) -> None:
    cluster = edge.cluster
    lost = [cluster.connect(f"b{number}") for number in range(10)]
    cluster.submit(count=11, strategy="spread", lost_after="5s")
    for agent_id in lost:
        cluster.disconnect(agent_id)
    cluster.wait(40_000)
    assert await send("GET /v1/brake") == {"is_engaged": True, "unresponsive": 10, "connected": 1}
    assert REMEDY in (await send("DELETE /v1/agents/b0"))["error"]
    assert REMEDY not in (await send("DELETE /v1/agents/a1"))["error"]
    assert REMEDY in str(await send("GET /v1/jobs/job/explanation"))
    await send("POST /v1/brake/release")
    assert edge.audited == ["release the brake"]
    assert not cluster.leader.state.brake.is_reported
    assert REMEDY not in str(await send("GET /v1/jobs/job/explanation"))
    cluster.wait(2_000)
    assert "error" not in await send("DELETE /v1/agents/b0")
