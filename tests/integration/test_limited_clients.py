"""A developer cannot use up what is for all clients of a cluster."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import aiohttp
import pytest

from tests.harness.clients.url_opener import opener_for
from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from trimast.auth.own_identity import OwnIdentity
from trimast.model.identity import IdentityKind
from trimast.net.client.http_peer import HttpPeer


def check(cluster: JoinedCluster) -> None:
    cluster.log_in("greedy", "developer")
    identity = OwnIdentity(cluster.directory / "users" / "greedy" / "prod")
    peer = HttpPeer(f"{cluster.address(cluster.leader())}:5050", identity, IdentityKind.MASTER)
    subscribe = {
        "type": "SUBSCRIBE",
        "subscribe": {"framework_info": {"user": "nobody", "name": "silent"}},
    }

    async def story() -> None:
        async with AsyncExitStack() as held, asyncio.timeout(120):
            connector = aiohttp.TCPConnector(limit=0)
            session = await held.enter_async_context(aiohttp.ClientSession(connector=connector))

            async def begin(path: str, body: object) -> tuple[int, str]:
                request = session.post(peer.url(path), json=body, **peer.options)
                response = await held.enter_async_context(request)
                return response.status, (await response.content.read(300)).decode()

            for _ in range(100):
                assert "SUBSCRIBED" in (await begin("/api/v1/scheduler", subscribe))[1]
            _, refused = await begin("/api/v1/scheduler", subscribe)
            assert "greedy has reached the limit of frameworks (100)" in refused
            watching = [await begin("/api/v1", {"type": "SUBSCRIBE"}) for _ in range(201)]
            assert [status for status, _ in watching] == [200] * 200 + [429]
            assert "greedy has reached the limit of open calls (300)" in watching[-1][1]
            assert await asyncio.to_thread(cluster.run, "run", "--", "echo", "hi") == "hi\n"

    asyncio.run(story())


def check_agent(cluster: JoinedCluster) -> None:
    """A client holds all requests that it may have at an agent, and others use the agent."""
    cluster.log_in("busy", "viewer")
    identity = OwnIdentity(cluster.directory / "users" / "busy" / "prod")
    peer = HttpPeer(f"{cluster.address(cluster.machines[1])}:5051", identity)

    async def story() -> None:
        is_over = asyncio.Event()

        async def slow() -> AsyncIterator[bytes]:
            yield b"{"
            await is_over.wait()

        connector = aiohttp.TCPConnector(limit=0)
        async with (
            asyncio.timeout(60),
            aiohttp.ClientSession(connector=connector) as session,
            asyncio.TaskGroup() as held,
        ):

            async def ask(body: Any) -> tuple[int, str]:
                kind = {"Content-Type": "application/json"}
                request = session.post(peer.url("/api/v1"), data=body, headers=kind, **peer.options)
                async with request as response:
                    return response.status, await response.text()

            for _ in range(100):
                held.create_task(ask(slow()))
            while (response := await ask(b"{}"))[0] != 429:
                pass
            assert "busy has reached the limit of open calls (100)" in response[1]
            cluster.log_in("calm", "developer")
            assert cluster.run("run", "--", "echo", "hi", user="calm") == "hi\n"
            is_over.set()

    asyncio.run(story())


def check_reservations(cluster: JoinedCluster) -> None:
    """`trimast revoke` gives back what a client has reserved."""
    cluster.log_in("hoarder", "operator")
    agent_id = json.loads(cluster.run("agents", "--json"))[0]["id"]
    by = {"type": "DYNAMIC", "role": "web", "principal": "hoarder"}
    disk = {"name": "disk", "type": "SCALAR", "scalar": {"value": 8}, "reservations": [by]}
    form = urlencode({"slaveId": agent_id, "resources": json.dumps([disk])}).encode()
    identity = OwnIdentity(cluster.directory / "users" / "hoarder" / "prod")
    peer = HttpPeer(f"{cluster.address(cluster.leader())}:5050", identity, IdentityKind.MASTER)
    with opener_for(peer).open(str(peer.url("/reserve")), form, timeout=60) as response:
        assert response.status == 202
    cluster.run("revoke", "user", "hoarder")
    assert "disk(web,hoarder)" in cluster.run("agents", "--json")
    cluster.run("revoke", "user", "hoarder", "--cancel")
    assert "hoarder" not in cluster.run("agents", "--json")


@pytest.mark.long
def test_the_frameworks_and_calls_of_a_client_are_limited(tmp_path: Path) -> None:
    cluster = JoinedCluster(tmp_path)
    try:
        _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        cluster.set_up("join", for_agents)
        check_reservations(cluster)
        check_agent(cluster)
        check(cluster)
    finally:
        cluster.close()
