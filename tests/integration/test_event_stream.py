"""The event stream continues at another master when the leader is killed."""

import asyncio
import json
from typing import Any

import aiohttp
import pytest

from tests.harness.cluster.local_cluster import StartCluster
from trimast.cli.cluster.events import RETRY_S
from trimast.jobs import submit
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import kill_member


async def read_until(address: str, after: int, subject: str, state: str) -> list[dict[str, Any]]:
    """The events after `after`, up to the next one of this kind."""
    found: list[dict[str, Any]] = []
    async with (
        asyncio.timeout(20),
        aiohttp.ClientSession() as session,
        session.ws_connect(f"http://{address}/watch?after={after}") as socket,
    ):
        async for message in socket:
            content = json.loads(message.data)
            assert content["type"] not in {"resync", "skipped"}
            if content["type"] == "events":
                found += content["events"]
                if any((e["subject"], e["state"]) == (subject, state) for e in found):
                    return found
    raise AssertionError(f"{address} has closed the stream")


async def failover_seen_at(address: str) -> dict[str, Any]:
    """The first complete report."""
    while True:
        async with (
            asyncio.timeout(20),
            aiohttp.ClientSession() as session,
            session.ws_connect(f"http://{address}/watch") as socket,
        ):
            failovers = (await socket.receive_json())["failovers"]
            if failovers and failovers[-1]["agents"]["returned"] == 1:
                newest: dict[str, Any] = failovers[-1]
                return newest
        await asyncio.sleep(RETRY_S)


@pytest.mark.long
def test_every_master_has_the_same_events_under_the_same_index(
    start_cluster: StartCluster,
) -> None:
    cluster = start_cluster(masters=3, agents=1)
    submit_to(cluster, "before")
    leader = asyncio.run(leader_of(cluster, 20))
    others = [master for master in cluster.masters if master.id != leader.id]
    before = asyncio.run(read_until(leader.http, 0, "task", "finished"))
    kill_member(cluster, leader.id)
    asyncio.run(leader_of(cluster, 20))
    submit_to(cluster, "after")

    cursor = before[-1]["index"]
    rest = [asyncio.run(read_until(m.http, cursor, "task", "finished")) for m in others]
    whole = [asyncio.run(read_until(m.http, 0, "job", "submitted")) for m in others]
    assert rest[0] == rest[1]
    assert rest[0][0]["subject"] == "leader"
    assert all(events[: len(before)] == before for events in whole)

    reports = [asyncio.run(failover_seen_at(master.http)) for master in others]
    assert reports[0] == reports[1]
    assert reports[0]["old_leader"] == leader.id
    assert reports[0]["new_leader"] in {master.id for master in others}
    assert (reports[0]["lost"], reports[0]["duplicated"], reports[0]["restarted"]) == (0, 0, 0)


def submit_to(cluster: ClusterFile, name: str) -> None:
    submit(["true"], name=name, masters=",".join(cluster.master_addresses)).wait()
