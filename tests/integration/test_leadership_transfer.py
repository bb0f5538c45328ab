"""Leadership is transferred on request, and before a leader stops."""

import asyncio
import os
import signal
import time

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.cluster.registry_client import RegistryClient
from trimast.cli.connection import Masters
from trimast.local.failover import leader_of
from trimast.local.processes import is_alive


def test_leadership_is_transferred_to_the_named_master(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=3, agents=0)

    async def story() -> None:
        client, api = RegistryClient(cluster), Masters(tuple(cluster.master_addresses), 10).api()
        try:
            for number in range(6):
                old = await leader_of(cluster, 10)
                assert await client.write(f"w-{number}")
                to = next(master.id for master in cluster.masters if master.id != old.id)
                assert api.write("POST", "/v1/leader/transfer", {"to": to}) == {"id": to}
                assert (await leader_of(cluster, 10)).id == to
                listed = {row["id"] for row in api.list("/v1/frameworks", completed=True)}
                assert listed >= set(client.acknowledged)
        finally:
            api.close()
            await client.close()

    asyncio.run(story())


def test_a_leader_that_is_stopped_transfers_leadership_first(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=3, agents=0)

    async def story() -> None:
        old = await leader_of(cluster, 10)
        assert old.process is not None
        began_s = time.monotonic()
        os.kill(old.process.pid, signal.SIGTERM)
        while (await leader_of(cluster, 10)).id == old.id:  # noqa: ASYNC110
            await asyncio.sleep(0.005)
        assert time.monotonic() - began_s < 2.0
        while is_alive(old.process):
            assert time.monotonic() - began_s < 5.0
            await asyncio.sleep(0.02)
        [log] = cluster.directory.rglob(f"{old.id}*.log")
        assert "transfer=transferred" in log.read_text(encoding="utf-8")

    asyncio.run(story())
