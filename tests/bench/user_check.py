"""Measures the cost of the user check, with one master that checks the user of each caller and one
that does not.

python -m tests.bench.user_check [--seconds 2] [--rounds 5] [--json]

Both masters run at the same time and are called alternately. The figure is the CPU time of each
master.
"""

import argparse
import asyncio
import json
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import grpc.aio

from tests.bench.http.calls import Caller
from tests.bench.processes import cpu_s
from tests.harness.cluster.lone_processes import LoneProcess, running_master
from trimast.net.grpc.channel import CHANNEL_OPTIONS, open_channel
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc

CALLERS: Final = 8
_WITHOUT_CHECK: Final = """
from trimast.master.__main__ import main
from trimast.auth.local_users import LocalUsers
from trimast.auth.principal import ANYBODY
assert hasattr(LocalUsers, "principal")
LocalUsers.principal = lambda *arguments: ANYBODY
main()
"""
_GET: Final = b"GET /frameworks HTTP/1.1\r\nHost: localhost\r\n\r\n"

_Client = Callable[[LoneProcess, float], Awaitable[int]]
"""Calls a master until this time by perf_counter(). Returns the number of calls."""


async def call_over_grpc(master: LoneProcess, ends_s: float) -> int:
    count = 0
    async with open_channel(master.told("grpc"), None) as channel:
        stub = cluster_pb2_grpc.ClusterStub(channel)
        while time.perf_counter() < ends_s:
            await stub.GetLeader(cluster_pb2.GetLeaderRequest())
            count += 1
    return count


async def connect_over_grpc(master: LoneProcess, ends_s: float) -> int:
    """Each connection is used for one call."""
    # Otherwise channels to the same address share a connection.
    options = (*CHANNEL_OPTIONS, ("grpc.use_local_subchannel_pool", 1))
    count = 0
    while time.perf_counter() < ends_s:
        async with grpc.aio.insecure_channel(master.told("grpc"), options=options) as channel:
            await cluster_pb2_grpc.ClusterStub(channel).GetLeader(cluster_pb2.GetLeaderRequest())
        count += 1
    return count


async def connect_over_http(master: LoneProcess, ends_s: float) -> int:
    """Each connection is used for one request."""
    count = 0
    while time.perf_counter() < ends_s:
        caller = await Caller.dial(master.told("http"))
        assert await caller.ask(_GET) == 200
        caller.close()
        count += 1
    return count


CLIENTS: Final[dict[str, _Client]] = {
    "gRPC calls": call_over_grpc,
    "new gRPC connections": connect_over_grpc,
    "new HTTP connections": connect_over_http,
}


@dataclass(frozen=True, slots=True)
class Cost:
    """The throughput and CPU cost of one kind of call.

    Attributes:
        per_s: calls per second.
        cpu_ms: CPU time of the master for each call.
    """

    per_s: float
    cpu_ms: float


async def cost(client: _Client, master: LoneProcess, seconds: float) -> Cost:
    cpu_before_s, began_s = cpu_s(master.process.pid), time.perf_counter()
    calls = sum(await asyncio.gather(*(client(master, began_s + seconds) for _ in range(CALLERS))))
    took_s = time.perf_counter() - began_s
    return Cost(calls / took_s, (cpu_s(master.process.pid) - cpu_before_s) * 1000 / calls)


async def compare(
    client: _Client, checked: LoneProcess, unchecked: LoneProcess, seconds: float, rounds: int
) -> dict[str, float]:
    """Returns medians, and the ratio of the costs with and without the check."""
    pairs = [
        (await cost(client, checked, seconds), await cost(client, unchecked, seconds))
        for _ in range(rounds)
    ]
    return {
        "per_s": round(statistics.median(with_check.per_s for with_check, _ in pairs)),
        "per_s_ratio": round(statistics.median(a.per_s / b.per_s for a, b in pairs), 3),
        "cpu_ms": round(statistics.median(with_check.cpu_ms for with_check, _ in pairs), 3),
        "cpu_ratio": round(statistics.median(a.cpu_ms / b.cpu_ms for a, b in pairs), 3),
    }


def measured(seconds: float, rounds: int) -> dict[str, dict[str, float]]:
    with tempfile.TemporaryDirectory(prefix="trimast-bench-") as directory:
        (first := Path(directory, "checked")).mkdir()
        (second := Path(directory, "unchecked")).mkdir()
        with (
            running_master(first) as checked,
            running_master(second, program=("-c", _WITHOUT_CHECK)) as unchecked,
        ):
            return {
                title: asyncio.run(compare(client, checked, unchecked, seconds, rounds))
                for title, client in CLIENTS.items()
            }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--seconds", type=float, default=2.0)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    found = measured(options.seconds, options.rounds)
    if options.json:
        print(json.dumps(found))
        return
    for title, figures in found.items():
        print(
            f"{title}: {figures['per_s']:.0f}/s, {figures['per_s_ratio']:.2f} times as many as "
            f"without the check; {figures['cpu_ms']:.2f} ms of CPU each, "
            f"{figures['cpu_ratio']:.2f} times as much"
        )


if __name__ == "__main__":
    main()
