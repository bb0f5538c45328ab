"""On a cluster with certificates, every route refuses the callers who lack its permission."""

import asyncio
import re
from pathlib import Path

import aiohttp
import pytest

from tests.harness.cluster.joined_cluster import JoinedCluster
from trimast.auth.own_identity import OwnIdentity
from trimast.model.access import Grant, Level, Verb
from trimast.model.identity import IdentityKind
from trimast.net.client.http_peer import HttpPeer

LEVELS = (Level.VIEWER, Level.DEVELOPER, Level.OPERATOR)


async def check_routes(address: str, identities: dict[str, OwnIdentity]) -> int:
    """Return the number of requests that had to be refused."""
    peers = {
        name: HttpPeer(address, identity, IdentityKind.MASTER)
        for name, identity in identities.items()
    }
    refused = 0
    async with aiohttp.ClientSession() as session:
        async with session.get(f"https://{address}/openapi.json", ssl=False) as response:
            paths = (await response.json())["paths"]
        async with session.get(f"https://{address}/v1/misspelled", ssl=False) as response:
            assert response.status == 404
        for template, methods in paths.items():
            path = re.sub(r"\{\w+\}", "x", template)
            for method, operation in methods.items():
                if operation["x-permission"] is None:
                    continue
                verb = Verb(operation["x-permission"])
                async with session.request(method, f"https://{address}{path}", ssl=False) as sent:
                    assert (await sent.json())["code"] == "unauthenticated", (method, path)
                lacking = [level for level in LEVELS if not Grant(level).extent(verb)]
                for name in ("agent", *lacking):
                    peer = peers[name]
                    async with session.request(method, peer.url(path), **peer.options) as sent:
                        assert (await sent.json())["code"] == "denied", (name, method, path)
                    refused += 1
    return refused


@pytest.mark.timeout(600)
def test_every_route_refuses_a_caller_without_its_permission(tmp_path: Path) -> None:
    cluster = JoinedCluster(tmp_path, in_process=True)
    try:
        cluster.set_up("init", "--cluster", "prod")
        cluster.set_up("join", cluster.token("agent"))
        identities = {"agent": OwnIdentity(cluster.machines[1] / "agent" / "identity")}
        for level in LEVELS:
            cluster.log_in(level, level)
            identities[level] = OwnIdentity(tmp_path / "users" / level / "prod")
        address = f"{cluster.address(cluster.machines[0])}:5050"
        assert asyncio.run(check_routes(address, identities)) > 100
    finally:
        cluster.close()
