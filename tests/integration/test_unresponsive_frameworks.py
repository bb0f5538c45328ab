"""Frameworks that subscribe and never respond do not stop the work of others."""

import asyncio
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress

import aiohttp
import pytest

from tests.harness.cluster.local_cluster import StartCluster
from trimast.framework import Offer, Scheduler, SchedulerDriver

LASTING_OFFERS = "[master]\noffer_timeout_ms = 3600000\n"
"""No offer expires, so a job starts only if the leader rescinds offers for it."""
SUBSCRIBE = {
    "type": "SUBSCRIBE",
    "subscribe": {"framework_info": {"user": "nobody", "name": "silent"}},
}


class UnresponsiveScheduler(Scheduler):
    def __init__(self, has_offer: asyncio.Event) -> None:
        self._has_offer = has_offer

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        self._has_offer.set()


async def subscribe_over_http(address: str, has_offer: asyncio.Event) -> None:
    async with (
        aiohttp.ClientSession() as session,
        session.post(f"http://{address}/api/v1/scheduler", json=SUBSCRIBE) as stream,
    ):
        assert stream.status == 200
        async for data in stream.content.iter_any():
            if b'"OFFERS"' in data:
                has_offer.set()


def run_a_job(masters: str) -> str:
    command = [sys.executable, "-m", "trimast.cli", "run", "--master", masters, "--", "echo", "hi"]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout


@pytest.mark.long
def test_a_job_starts_beside_eight_unresponsive_frameworks(start_cluster: StartCluster) -> None:
    cluster = start_cluster(
        masters=1, agents=2, resources="cpus:1;mem:256", settings=LASTING_OFFERS
    )
    [master] = cluster.masters
    grpc = ",".join(cluster.master_addresses)

    async def story() -> None:
        has_offer = asyncio.Event()
        unresponsive = [
            asyncio.create_task(each)
            for _ in range(4)
            for each in (
                subscribe_over_http(master.http, has_offer),
                SchedulerDriver(UnresponsiveScheduler(has_offer), "silent", grpc).run(),
            )
        ]
        await has_offer.wait()
        for _ in range(2):
            assert await asyncio.to_thread(run_a_job, master.http) == "hi\n"
        for each in unresponsive:
            assert not each.done(), each
            each.cancel()
        for each in unresponsive:
            with suppress(asyncio.CancelledError):
                await each

    asyncio.run(story())
