"""`trimast proxy` serves clusters without certificates, and hides failovers from frameworks."""

import asyncio
import json
from contextlib import closing
from http.client import HTTPConnection

import pytest

from tests.conformance.outages import LEADER_WITHIN_S, proxy_to
from tests.conformance.scenarios import Framework, Served, a_task, subscribe
from tests.conformance.strict_client import Client
from tests.harness.cluster.local_cluster import StartCluster
from trimast.local.failover import leader_of
from trimast.local.lifecycle import kill_member


async def run_task(framework: Framework) -> None:
    offer = await framework.offer()
    await framework.launch(a_task(offer), offer)
    await framework.status_of("TASK_FINISHED")


def test_the_proxy_serves_a_cluster_without_certificates(served: Served) -> None:
    with proxy_to(served.cluster) as address:

        async def story(client: Client) -> None:
            framework = await subscribe(client, address)
            await run_task(framework)
            invalid = await framework.call("ACKNOWLEDGE")
            assert (invalid.status, b"Expecting 'acknowledge'" in invalid.body) == (400, True)
            await framework.end()
            state = await (await client.open(address)).ask("/state", method="GET")
            assert state.status == 200

        served.run(story)
        with closing(HTTPConnection(address)) as connection:  # As curl, it accepts no encoding.
            connection.putrequest("GET", "/state", skip_accept_encoding=True)
            connection.endheaders()
            assert json.load(connection.getresponse())["slaves"]


@pytest.mark.long
def test_a_framework_keeps_its_stream_over_a_failover(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=3, agents=1)

    async def story(address: str) -> None:
        async with Client() as client:
            framework = await subscribe(client, address, failover_timeout=60)
            await run_task(framework)
            killed = await leader_of(cluster, LEADER_WITHIN_S)
            await asyncio.to_thread(kill_member, cluster, killed.id)
            assert (await framework.call("REVIVE")).status == 202
            await run_task(framework)
            await framework.end()

    with proxy_to(cluster) as address:
        asyncio.run(story(address))
