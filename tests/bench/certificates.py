"""Measures the cost of certificates: three masters with them, then three without.

python -m tests.bench.certificates [--agents 1000] [--tasks 5000] [--seconds 3]

Prints calls and launches per second, and the time from the death of the leader until all agents are
connected to the next one. The simulated agents run in one process on the same machine, so compare
its CPU time, too.
"""

import argparse
import asyncio
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import Any, Final

from tests.bench.processes import cpu_s
from tests.bench.scale.identities import ADMIN, AGENTS_FILE, create_identities
from tests.bench.scale.simulators import Simulator
from trimast.auth.known_clusters import IDENTITY_VARIABLE
from trimast.auth.own_identity import OwnIdentity
from trimast.local.lifecycle import HOST, free_ports
from trimast.net.grpc.channel import open_channel
from trimast.net.grpc.leader_finder import LeaderFinder
from trimast.net.server.open_files import raise_open_files_limit
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc

CLUSTER: Final = "bench"
MASTERS: Final = ("m1", "m2", "m3")
CALLERS: Final = 8
PATIENCE_S: Final = 120.0


class Quorum:
    """Three masters, with or without certificates.

    Attributes:
        identity: directory of a client; None without certificates.
    """

    def __init__(self, directory: Path, *, is_secured: bool) -> None:
        ports = iter(free_ports(3 * len(MASTERS), Random()))
        kinds = ("raft", "grpc", "http")
        self._directory = directory
        self._where = {name: {kind: f"{HOST}:{next(ports)}" for kind in kinds} for name in MASTERS}
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self.identity = directory / ADMIN if is_secured else None

    @property
    def addresses(self) -> str:
        return ",".join(master["grpc"] for master in self._where.values())

    @property
    def environment(self) -> dict[str, str]:
        """Environment variables for clients."""
        return {} if self.identity is None else {IDENTITY_VARIABLE: str(self.identity)}

    @property
    def agents_file(self) -> Path:
        return self._directory / AGENTS_FILE

    def found(self, agents: int) -> None:
        create_identities(self._directory, CLUSTER, self._where, agents)

    def start(self) -> None:
        peers = [f"{name}={a['raft']}/{a['grpc']}/{a['http']}" for name, a in self._where.items()]
        for name, where in self._where.items():
            settings: dict[str, Any] = {
                "id": name,
                "cluster": CLUSTER,
                "data_dir": str(self._directory / f"data-{name}"),
                "peers": peers,
                **{f"{kind}_port": int(at.rpartition(":")[2]) for kind, at in where.items()},
            }
            if self.identity is not None:
                settings["identity"] = str(self._directory / name)
            path = self._directory / f"{name}.toml"
            path.write_text("".join(f"{key} = {json.dumps(v)}\n" for key, v in settings.items()))
            command = [sys.executable, "-P", "-m", "trimast.master", "--config", str(path)]
            log = (self._directory / f"{name}.log").open("wb")
            self._processes[name] = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self, name: str) -> None:
        self._processes.pop(name).kill()

    def cpu_s(self) -> float:
        """CPU time of all running masters."""
        return sum(cpu_s(process.pid) for process in self._processes.values())

    def end(self) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()


@asynccontextmanager
async def quorum(*, is_secured: bool, agents: int) -> AsyncIterator[Quorum]:
    with tempfile.TemporaryDirectory(prefix="trimast-certificates-") as directory:
        masters = Quorum(Path(directory), is_secured=is_secured)
        if is_secured:
            masters.found(agents)
        masters.start()
        try:
            yield masters
        finally:
            masters.end()


async def measure(options: argparse.Namespace, *, is_secured: bool) -> dict[str, float]:
    async with quorum(is_secured=is_secured, agents=options.agents) as masters:
        own = None if masters.identity is None else OwnIdentity(masters.identity)
        finder = LeaderFinder(masters.addresses.split(","), random=Random(), identity=own)
        leader = await finder.find(PATIENCE_S)
        ends_s = time.perf_counter() + options.seconds
        callers = (_call(leader.grpc, own, ends_s) for _ in range(CALLERS))
        calls = sum(await asyncio.gather(*callers))
        arguments = ["--masters", masters.addresses, "--agents", str(options.agents)]
        if is_secured:
            arguments += ["--certificates", str(masters.agents_file)]
        async with Simulator("agents", *arguments, environment=masters.environment) as agents:
            assert await agents.until(lambda f: f["complete_s"] is not None, PATIENCE_S)
            launches_per_s = await _launch(masters, options.tasks)
            leader = await finder.find(PATIENCE_S)
            killed_s = time.monotonic()
            masters.kill(leader.master_id)
            before_s = masters.cpu_s(), cpu_s(agents.pid)
            assert await agents.until(lambda f: (f["complete_s"] or 0) > killed_s, PATIENCE_S)
            back_s = agents.figures["complete_s"] - killed_s
            after_s = masters.cpu_s(), cpu_s(agents.pid)
        await finder.close()
    return {
        "calls_per_s": round(calls / options.seconds),
        "launches_per_s": launches_per_s,
        "agents_back_after_s": round(back_s, 2),
        "masters_cpu_s": round(after_s[0] - before_s[0], 2),
        "simulator_cpu_s": round(after_s[1] - before_s[1], 2),
    }


async def _call(address: str, own: OwnIdentity | None, ends_s: float) -> int:
    count = 0
    async with open_channel(address, own) as channel:
        stub = cluster_pb2_grpc.ClusterStub(channel)
        while time.perf_counter() < ends_s:
            await stub.GetLeader(cluster_pb2.GetLeaderRequest())
            count += 1
    return count


async def _launch(masters: Quorum, tasks: int) -> float:
    arguments = ("--masters", masters.addresses, "--frameworks", "1", "--tasks", str(tasks))
    async with Simulator("frameworks", *arguments, environment=masters.environment) as launching:
        assert await launching.until(lambda f: f["running"] >= tasks, PATIENCE_S)
        heard = launching.figures
        took_s: float = heard["last_answer_s"] - heard["first_launch_s"]
        return round(tasks / took_s, 1)


async def bench(options: argparse.Namespace) -> None:
    plain = await measure(options, is_secured=False)
    print(json.dumps({"certificates": False, **plain}), flush=True)
    secured = await measure(options, is_secured=True)
    print(json.dumps({"certificates": True, **secured}), flush=True)
    ratios = {name: round(secured[name] / plain[name], 2) for name in plain}
    print(json.dumps({"ratio": ratios}))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--agents", type=int, default=1_000)
    parser.add_argument("--tasks", type=int, default=5_000)
    parser.add_argument("--seconds", type=float, default=3.0, help="of calls")
    raise_open_files_limit()
    os.environ.pop(IDENTITY_VARIABLE, None)
    asyncio.run(bench(parser.parse_args()))


if __name__ == "__main__":
    main()
