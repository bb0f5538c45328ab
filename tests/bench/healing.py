"""Compares how soon a quorum heals with Nomad. Both autopilots have their default settings.

python -m tests.bench.healing [--times 3]

The leader of three masters is killed, and a new master with another name and address starts at
once. The clock stops when the voters could lose one more. To prove that, a second of the original
masters is then killed at once, and a job must be accepted. Each round has a new cluster.
"""

import argparse
import asyncio
import json
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path
from typing import Final, Protocol

from tests.bench import nomad
from tests.bench.peers import report_missing
from tests.bench.spread import Median
from tests.harness.cluster.joined_cluster import JoinedCluster, response_to
from trimast.replication.membership import is_majority

MASTERS: Final = 3
RATIO_MAX: Final = 0.5
POLL_S: Final = 0.1
SETTLE_S: Final = 2.0
"""A new cluster runs this long first, so that its last election is over."""
TIMEOUT_S: Final = 300.0


class Quorum(Protocol):
    """Masters that are numbered from 0, in the order of their starts."""

    async def find_leader(self) -> int: ...

    async def list_voters(self) -> set[int]:
        """Return the voters, or an empty set while no leader responds."""

    async def add_server(self) -> None:
        """Start a master with an empty disk, as the template of a machine would."""

    def kill_server(self, number: int) -> None: ...

    async def submit(self, command: list[str]) -> str:
        """Return once a job is accepted."""


class Trimast:
    """Implements `Quorum` for a cluster from `trimast init`, with TLS."""

    def __init__(self, cluster: JoinedCluster) -> None:
        self._cluster = cluster
        self._token = cluster.token("master")

    async def find_leader(self) -> int:
        return self._cluster.machines.index(await asyncio.to_thread(self._cluster.leader))

    async def list_voters(self) -> set[int]:
        hosts = [self._cluster.address(machine) for machine in self._cluster.machines]
        for host in hosts:
            url = f"master {host}:5050 /v1/masters"
            try:
                status, body = await asyncio.to_thread(response_to, self._cluster, "admin", url)
            except OSError:
                continue
            if status == 200:
                members = json.loads(body)["members"]
                return {hosts.index(member["http"].rpartition(":")[0]) for member in members}
        return set()

    async def add_server(self) -> None:
        await asyncio.to_thread(self._cluster.set_up, "join", self._token)

    def kill_server(self, number: int) -> None:
        self._cluster.kill(self._cluster.machines[number])

    async def submit(self, command: list[str]) -> str:
        return await asyncio.to_thread(self._cluster.run, "submit", "--", *command)


@asynccontextmanager
async def run_trimast(directory: Path) -> AsyncIterator[Trimast]:
    cluster = JoinedCluster(directory)
    try:
        cluster.set_up("init", "--cluster", "prod")
        for _ in range(MASTERS - 1):
            cluster.set_up("join", cluster.token("master"))
        yield Trimast(cluster)
    finally:
        cluster.close()


async def wait_until_tolerant(quorum: Quorum, *, dead: set[int]) -> None:
    """Wait until the running voters would still be a majority without one of them."""
    while True:
        voters = await quorum.list_voters()
        if is_majority(len(voters - dead) - 1, len(voters)):
            return
        await asyncio.sleep(POLL_S)


async def measure(start: Callable[[Path], AbstractAsyncContextManager[Quorum]]) -> float:
    """Return the seconds from the first death until a second one was survived."""
    with tempfile.TemporaryDirectory(prefix="trimast-bench-") as directory:
        async with start(Path(directory)) as quorum, asyncio.timeout(TIMEOUT_S):
            await wait_until_tolerant(quorum, dead=set())
            await asyncio.sleep(SETTLE_S)
            first_victim = await quorum.find_leader()
            killed_s = time.perf_counter()
            quorum.kill_server(first_victim)
            await quorum.add_server()
            await wait_until_tolerant(quorum, dead={first_victim})
            quorum.kill_server((first_victim + 1) % MASTERS)
            healed_s = time.perf_counter()
            await quorum.submit(["/bin/true"])
    return healed_s - killed_s


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--times", type=int, default=3)
    rounds = range(parser.parse_args().times)
    if nomad.program() is None:
        report_missing("Nomad")
        return
    trimast_s = Median(asyncio.run(measure(run_trimast)) for _ in rounds)
    print(f"Trimast survives a second death after {trimast_s:.1f} s", flush=True)
    nomad_s = Median(asyncio.run(measure(nomad.running)) for _ in rounds)
    print(f"Nomad survives a second death after {nomad_s:.1f} s")
    print(f"ratio {trimast_s / nomad_s:.2f}; the target is at most {RATIO_MAX}")


if __name__ == "__main__":
    main()
