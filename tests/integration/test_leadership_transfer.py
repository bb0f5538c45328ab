"""Leadership is transferred on request, and before a leader stops."""

import asyncio
import os
import signal

from tests.harness.cluster.registry_client import RegistryClient
from tests.harness.conditions import until
from trimast.cli.connection import Masters
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.processes import is_alive
from trimast.local.startup import log_of


def test_leadership_is_transferred_to_the_named_master(quorum: ClusterFile) -> None:
    async def story() -> None:
        client, api = RegistryClient(quorum), Masters(tuple(quorum.master_addresses), 10).api()
        try:
            for number in range(6):
                old = await leader_of(quorum, 10)
                assert await client.write(f"w-{number}")
                to = next(master.id for master in quorum.masters if master.id != old.id)
                assert api.write("POST", "/v1/leader/transfer", {"to": to}) == {"id": to}
                assert (await leader_of(quorum, 10)).id == to
                listed = {row["id"] for row in api.list("/v1/frameworks", completed=True)}
                assert listed >= set(client.acknowledged)
        finally:
            api.close()
            await client.close()

    asyncio.run(story())


def test_a_leader_that_is_stopped_transfers_leadership_first(quorum: ClusterFile) -> None:
    async def story() -> None:
        old = await leader_of(quorum, 10)
        assert old.process is not None
        log = log_of(quorum, old)
        earlier_bytes = log.stat().st_size
        os.kill(old.process.pid, signal.SIGTERM)
        await until(lambda: not is_alive(old.process))
        assert (await leader_of(quorum, 10)).id != old.id
        assert b"transfer=transferred" in log.read_bytes()[earlier_bytes:]

    asyncio.run(story())
