"""Machines are taken out of service and back, also when the leader is killed in between."""

import asyncio
import json
from typing import Any

import pytest

from tests.conformance.outages import LEADER_WITHIN_S
from tests.conformance.strict_client import Client, Response
from tests.harness.cluster.local_cluster import StartCluster
from trimast.local.failover import leader_of
from trimast.local.lifecycle import kill_member

MACHINE = {"hostname": "127.0.0.1"}
WINDOW = {"machine_ids": [MACHINE], "unavailability": {"start": {"nanoseconds": 5}}}


@pytest.mark.long
def test_agents_on_a_machine_that_is_down_take_no_tasks(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=3, agents=1)

    async def ask(path: str, body: object = None) -> Response:
        leader = await leader_of(cluster, LEADER_WITHIN_S)
        async with Client() as client:
            connection = await client.open(leader.http)
            if body is None:
                return await connection.ask(path, method="GET")
            return await connection.ask(path, json.dumps(body).encode())

    async def state_of_agent() -> tuple[Any, Any]:
        [agent] = json.loads((await ask("/slaves")).body)["slaves"]
        return agent["deactivated"], agent.get("drain_info", {}).get("state")

    async def story() -> None:
        assert (await ask("/machine/down", [MACHINE])).status == 400
        assert (await ask("/maintenance/schedule", {"windows": [WINDOW]})).status == 200
        assert await state_of_agent() == (False, None)
        assert (await ask("/machine/down", [MACHINE])).status == 200
        leader = await leader_of(cluster, LEADER_WITHIN_S)
        await asyncio.to_thread(kill_member, cluster, leader.id)
        assert json.loads((await ask("/maintenance/status")).body) == {"down_machines": [MACHINE]}
        assert json.loads((await ask("/maintenance/schedule")).body) == {"windows": [WINDOW]}
        assert await state_of_agent() == (True, "DRAINED")
        [agent] = json.loads((await ask("/slaves")).body)["slaves"]
        refusal = await ask(f"/v1/agents/{agent['id']}/activate", {})
        assert (refusal.status, b"down for maintenance" in refusal.body) == (409, True)
        assert (await ask("/machine/up", [MACHINE])).status == 200
        assert json.loads((await ask("/maintenance/schedule")).body) == {}
        assert await state_of_agent() == (False, None)

    asyncio.run(story())
