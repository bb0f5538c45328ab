"""Compares jobs with those of Nomad: three masters and agents, three servers and clients.

python -m tests.bench.beside_nomad [--times 10] [--count 100] [--json]

The clusters run one after the other. Measures how long a single task waits for its start, the rate
of an array of `/bin/true`, and the time from `kill -9` of the leader until a new job is accepted
and until its task runs.
"""

import argparse
import asyncio
import json
import tempfile
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final, Protocol

from tests.bench import nomad
from tests.bench.build_cluster import BuildCluster, cluster_of
from tests.bench.peers import report_missing
from tests.bench.spread import Median
from trimast.jobs.connections import connect
from trimast.jobs.description import new_name

TIMEOUT_S: Final = 60.0
POLL_S: Final = 0.005


class Cluster(Protocol):
    async def submit(self, command: Sequence[str], count: int = 1) -> str:
        """Returns the name of the job once it is accepted."""

    async def wait(self, name: str, count: int) -> None:
        """Wait until all tasks of the job have finished."""

    async def kill_leader(self) -> int:
        """Returns the wall clock at the kill, in ns."""

    async def revive(self) -> None:
        """Start what was killed, and wait until it serves."""


class Trimast:
    """Implements `Cluster`."""

    def __init__(self, cluster: BuildCluster) -> None:
        self._joined = cluster.joined
        self._client = connect(())
        self._killed: list[Path] = []

    async def submit(self, command: Sequence[str], count: int = 1) -> str:
        fields = {"name": new_name(command), "command": list(command), "count": count}
        submitted = await asyncio.to_thread(
            self._client.submit, {**fields, "cpus": 0.01, "memory": 10}
        )
        return str(submitted["name"])

    async def wait(self, name: str, count: int) -> None:
        [ended] = await asyncio.to_thread(self._client.wait, [name])
        assert ended["done"] == count

    async def kill_leader(self) -> int:
        leader = self._joined.leader()
        killed_ns = time.time_ns()
        self._joined.kill(leader)
        self._killed.append(leader)
        return killed_ns

    async def revive(self) -> None:
        self._joined.revive(self._killed.pop())


@dataclass(frozen=True, slots=True)
class Found:
    """Medians.

    Attributes:
        to_run_s: from the submission of a single task until it runs.
        true_per_s: rate of an array of `/bin/true`.
        accepted_s, runs_s: from the death of the leader.
    """

    to_run_s: float
    true_per_s: float
    accepted_s: float
    runs_s: float


async def measure(cluster: Cluster, directory: Path, times: int, count: int) -> Found:
    to_run_s = [(await _one_task(cluster, directory, time.time_ns()))[1] for _ in range(times)]
    began_s = time.perf_counter()
    await cluster.wait(await cluster.submit(["/bin/true"], count), count)
    took_s = time.perf_counter() - began_s
    failovers = []
    for _ in range(times):
        killed_ns = await cluster.kill_leader()
        failovers.append(await _one_task(cluster, directory, killed_ns))
        await cluster.revive()
    accepted_s, runs_s = map(Median, zip(*failovers, strict=True))
    return Found(Median(to_run_s), round(count / took_s, 1), accepted_s, runs_s)


async def _one_task(cluster: Cluster, directory: Path, began_ns: int) -> tuple[float, float]:
    """Seconds from `began_ns` until it is accepted, and until it runs."""
    file = Path(tempfile.mktemp(dir=directory))
    await cluster.submit(["/usr/bin/touch", str(file)])
    accepted_ns = time.time_ns()
    async with asyncio.timeout(TIMEOUT_S):
        while not (ran_ns := _written_ns(file)):  # noqa: ASYNC110 - the task writes it
            await asyncio.sleep(POLL_S)
    return (accepted_ns - began_ns) / 1e9, (ran_ns - began_ns) / 1e9


def _written_ns(file: Path) -> int:
    """0 if it does not exist."""
    return file.stat().st_mtime_ns if file.exists() else 0


async def bench(times: int, count: int) -> dict[str, Found]:
    with cluster_of() as cluster:
        found = {"Trimast": await measure(Trimast(cluster), cluster.scratch, times, count)}
    with tempfile.TemporaryDirectory(prefix="trimast-bench-") as name:
        directory = Path(name)
        async with nomad.running(directory) as peer:
            found["Nomad"] = await measure(peer, directory, times, count)
    return found


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--times", type=int, default=10)
    parser.add_argument("--count", type=int, default=100)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if nomad.program() is None:
        report_missing("Nomad")
        return
    found = asyncio.run(bench(options.times, options.count))
    if options.json:
        print(json.dumps({name: asdict(each) for name, each in found.items()}))
        return
    for name, each in found.items():
        print(
            f"{name:8} a task runs after {each.to_run_s:.2f} s; {each.true_per_s} /bin/true per s; "
            f"leader killed: job accepted after {each.accepted_s:.2f} s, "
            f"runs after {each.runs_s:.2f} s"
        )


if __name__ == "__main__":
    main()
