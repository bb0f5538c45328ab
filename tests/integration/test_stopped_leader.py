"""A leader is frozen and resumed: another one leads by then, and the old one has no effect."""

import asyncio
import json
import signal
import urllib.request
from typing import Any

import pytest

from tests.harness.cluster.long_task import TaskHolder, all_started, driver_for
from tests.harness.conditions import until
from trimast.local.cluster_file import ClusterFile, Master
from trimast.local.failover import leader_of
from trimast.local.processes import send

pytestmark = pytest.mark.timeout(600)

FROZEN_S = 10.0


def health_of(master: Master) -> dict[str, Any]:
    with urllib.request.urlopen(f"http://{master.http}/health", timeout=5) as reply:
        response: dict[str, Any] = json.load(reply)
    return response


def connected_agents(master: Master) -> float:
    with urllib.request.urlopen(f"http://{master.http}/metrics", timeout=5) as reply:
        lines = reply.read().decode().splitlines()
    [line] = (line for line in lines if line.startswith("trimast_master_agents_connected "))
    return float(line.split()[1])


async def other_leader(cluster: ClusterFile, old: Master) -> Master:
    # A frozen process keeps its connections, so clients may believe in it for a moment.
    while (leader := await leader_of(cluster, 10)).id == old.id:  # noqa: ASYNC110
        await asyncio.sleep(0.02)
    return leader


def test_a_leader_that_was_frozen_does_not_lead_afterwards(quorum: ClusterFile) -> None:
    async def story() -> None:
        holder = TaskHolder(4, quorum.directory / "frozen.ledger")
        async with asyncio.timeout(60), driver_for(holder, quorum):
            processes = await all_started(holder)
            old = await leader_of(quorum, 10)
            assert old.process is not None
            epoch = health_of(old)["epoch"]
            send(old.process, signal.SIGSTOP)
            try:
                new = await other_leader(quorum, old)
                await holder.again.wait()
                earlier = len(holder.offers_seen)
                await asyncio.sleep(FROZEN_S)
                # The agents have disconnected from it, too, although their connections were open.
                await until(lambda: connected_agents(new) == 2)
            finally:
                send(old.process, signal.SIGCONT)
            # The resumed master follows from its first response on.
            assert health_of(old)["leading"] is False
            while health_of(old)["epoch"] < health_of(new)["epoch"]:  # noqa: ASYNC110
                await asyncio.sleep(0.02)
            health = health_of(new)
            assert (health["leading"], health["epoch"]) == (True, epoch + 1)
            # Its late messages had no effect: no second start, no exit, no offer.
            holder.assert_untouched(processes)
            own = f"{quorum.name}-{epoch + 1}-"
            assert all(offer_id.startswith(own) for offer_id in holder.offers_seen[earlier:])

    asyncio.run(story())
