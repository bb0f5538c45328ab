"""Runs stories against the scheduler API of a real cluster."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Sequence

from tests.conformance.scenarios import leader_and_follower
from tests.conformance.strict_client import JSON, Client, Connection
from tests.harness.cluster.local_cluster import StartCluster
from trimast.local.cluster_file import ClusterFile

PATH = "/api/v1/scheduler"
Story = Callable[[Client, ClusterFile, str, str], Awaitable[None]]


def told(start_cluster: StartCluster, story: Story) -> None:
    cluster = start_cluster(masters=3, agents=1)

    async def tell() -> None:
        async with Client() as client:
            await story(client, cluster, *await leader_and_follower(client, cluster))

    asyncio.run(tell())


async def first_response(client: Client, addresses: Sequence[str], call: bytes) -> Connection:
    """The response of the first master that does not redirect."""
    async with asyncio.timeout(30):
        for address in itertools.cycle(addresses):
            connection = await client.open(address)
            status, _ = await connection.begin(PATH, call, Content_Type=JSON)
            if status == 200:
                return connection
            await asyncio.sleep(0.1)
    raise AssertionError("nobody leads")
