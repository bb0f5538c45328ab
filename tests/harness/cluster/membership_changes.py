"""Changes the masters of a local cluster while a client writes."""

import asyncio
import dataclasses
import itertools
import json
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from random import Random

import aiohttp

from tests.harness.cluster.disasters import trimast
from tests.harness.cluster.registry_client import RegistryClient
from trimast.local.cluster_file import ClusterFile, Master, save
from trimast.local.lifecycle import cluster_in, free_ports, start_one


class Writer:
    """Writes all the time, and records when each write was acknowledged."""

    def __init__(self, cluster: ClusterFile) -> None:
        self.client = RegistryClient(cluster)
        self._told_s: list[float] = []

    async def write_on(self) -> None:
        for number in itertools.count():
            if await self.client.write(f"w-{number}"):
                self._told_s.append(time.monotonic())
            await asyncio.sleep(0.01)

    async def next_write(self) -> None:
        count = len(self._told_s)
        while len(self._told_s) < count + 2:  # noqa: ASYNC110 - the first may be from before
            await asyncio.sleep(0.005)

    async def gap_during(self, what: str, change: Callable[[], object]) -> None:
        """Make a change in a thread, wait until writes continue, and print the longest gap."""
        await self.next_write()
        began = len(self._told_s) - 1
        await asyncio.to_thread(change)
        await self.next_write()
        longest_s = max(b - a for a, b in itertools.pairwise(self._told_s[began:]))
        print(f"{what}: at most {1000 * longest_s:.0f} ms without an acknowledged write")  # noqa: T201


@asynccontextmanager
async def writing(cluster: ClusterFile) -> AsyncIterator[Writer]:
    writer = Writer(cluster)
    task = asyncio.create_task(writer.write_on())
    try:
        yield writer
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        await writer.client.close()


def with_more(cluster: ClusterFile, *master_ids: str) -> ClusterFile:
    """Return a cluster file with additional masters, which are neither started nor members."""
    used = [int(a.rpartition(":")[2]) for m in cluster.masters for a in (m.http, m.grpc, m.raft)]
    used += [int(agent.http.rpartition(":")[2]) for agent in cluster.agents]
    ports = free_ports(3 * len(master_ids), Random(), used)
    left = iter(f"127.0.0.1:{port}" for port in ports)
    more = [Master(name, next(left), next(left), next(left)) for name in master_ids]
    cluster = dataclasses.replace(cluster, masters=(*cluster.masters, *more))
    save(cluster)
    return cluster


def shape(cluster: ClusterFile, master_id: str) -> str:
    master = cluster.member(master_id)
    assert isinstance(master, Master)
    return f"{master.id}={master.raft}/{master.grpc}/{master.http}"


def start(directory: Path, *master_ids: str) -> None:
    for master_id in master_ids:
        start_one(cluster_in(directory), master_id)


def change(directory: Path, *arguments: str) -> list[str]:
    """Run `trimast master` with these arguments, and return the resulting members."""
    done = trimast("master", *arguments, "--dir", str(directory), "--json")
    members: list[str] = json.loads(done.stdout)["members"]
    return members


def voters(directory: Path) -> list[str]:
    rows = json.loads(trimast("master", "list", "--dir", str(directory), "--json").stdout)
    return [row["id"] for row in rows if row["votes"]]


@dataclasses.dataclass(frozen=True)
class OwnView:
    """The members and the role of a master according to itself."""

    configuration: int
    votes: bool
    disk_id: str
    raft: list[str]


async def members_by(cluster: ClusterFile, master_id: str) -> OwnView:
    """Return the view of this master, once it responds."""
    master = cluster.member(master_id)
    assert isinstance(master, Master)
    async with aiohttp.ClientSession(f"http://{master.http}") as session, asyncio.timeout(30):
        while True:
            with suppress(aiohttp.ClientConnectionError):
                votes = (await (await session.get("/health")).json())["votes"]
                shown = await (await session.get("/v1/masters?stale=true")).json()
                members = shown["members"]
                disk_id = next((each["disk_id"] for each in members if each["id"] == master_id), "")
                raft = [each["raft"] for each in members]
                return OwnView(shown["configuration"], votes, disk_id, raft)
            await asyncio.sleep(0.05)


def only(cluster: ClusterFile, *master_ids: str) -> ClusterFile:
    masters = tuple(master for master in cluster.masters if master.id in master_ids)
    return dataclasses.replace(cluster, masters=masters)
