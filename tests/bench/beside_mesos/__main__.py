"""Measures the launches of one framework with a custom executor, beside a real Mesos 1.11.0.

python -m tests.bench.beside_mesos [--count 500] [--rounds 5] [--slots 20] [--no-checkpoint]
    [--against BUILD]

Each cluster has two agents and no TLS. Trimast has three masters and its default settings. Mesos
has one master, no cgroups, and the allocation interval of Trimast. The clusters take turns, and the
first round only warms them up. A launch counts when its TASK_FINISHED is acknowledged.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Final

import psutil
from msgspec import Struct

from tests.bench.beside_mesos.framework import Framework, format_agent_resources
from tests.bench.other_build import AGAINST, checkouts
from tests.bench.processes import cpu_s
from tests.bench.spread import Median
from tests.conformance.against_mesos import real_mesos
from trimast.local.cluster_file import Member
from trimast.local.lifecycle import cluster_in
from trimast.local.processes import launchers_under
from trimast.master.leader.settings import LeaderSettings

AGENTS: Final = 2
SINGLE_LAUNCHES: Final = 20
RATE: Final = "launches per second"
CPU: Final = "ms of CPU per launch"
LATENCY: Final = "ms from ACCEPT to RUNNING, idle"
BUSY_LATENCY: Final = "ms from ACCEPT to RUNNING, at that rate"


class Cluster(Struct, frozen=True):
    """A cluster under test.

    Attributes:
        address: The `host:port` of the leader.
        pids: The daemons by their kind.
        parents: The daemons whose descendants are the executors.
    """

    address: str
    pids: dict[str, list[int]]
    parents: list[int]

    def read_cpu_s(self) -> dict[str, float]:
        """Return the CPU time so far of each kind of process, including the framework."""
        executors = [
            child.pid
            for parent in self.parents
            for child in psutil.Process(parent).children(recursive=True)
        ]
        pids = self.pids | {"executors": executors, "framework": [os.getpid()]}
        return {kind: sum(map(cpu_s, pids_of_kind)) for kind, pids_of_kind in pids.items()}


@contextmanager
def run_mesos(resources: str) -> Iterator[Cluster]:
    interval = f"{LeaderSettings().offer_interval_ms}ms"
    with (
        tempfile.NamedTemporaryFile(prefix="mesos-") as log,
        real_mesos.running(
            resources, Path(log.name), agents=AGENTS, allocation_interval=interval
        ) as mesos,
    ):
        yield Cluster(mesos.address, {"master and agents": [mesos.pid]}, [mesos.pid])


@contextmanager
def run_trimast(checkout: str, resources: str) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="trimast-bench-") as directory:

        def run_command(*arguments: str) -> None:
            command = [sys.executable, "-P", "-m", "trimast.cli", *arguments, "--dir", directory]
            variables = {**os.environ, "PYTHONPATH": checkout, "PYTHONDONTWRITEBYTECODE": ""}
            result = subprocess.run(command, env=variables, capture_output=True, check=False)
            assert result.returncode == 0, result.stderr.decode()

        run_command("up", "--agents", str(AGENTS), "--agent-resources", resources)
        try:
            yield describe_trimast(Path(directory))
        finally:
            run_command("down", "--grace", "5")


def describe_trimast(directory: Path) -> Cluster:
    cluster = cluster_in(directory)
    [leader] = (master for master in cluster.masters if is_elected(master.http))
    followers = [master for master in cluster.masters if master is not leader]
    launchers = [launcher.pid for launcher in launchers_under(directory)]
    pids = {
        "leader": list_pids([leader]),
        "followers": list_pids(followers),
        "agents": list_pids(cluster.agents),
        "launchers": launchers,
    }
    return Cluster(leader.http, pids, launchers)


def list_pids(members: Iterable[Member]) -> list[int]:
    return [member.process.pid for member in members if member.process is not None]


def is_elected(address: str) -> bool:
    with urllib.request.urlopen(f"http://{address}/metrics/snapshot") as response:
        return bool(json.load(response)["master/elected"])


def measure_round(cluster: Cluster, options: argparse.Namespace) -> dict[str, float]:
    """Return the figures of a new framework, once its executors have started."""
    with closing(Framework(cluster.address, checkpoint=options.checkpoint)) as framework:
        framework.run_many(2 * AGENTS * options.slots)
        latencies_s = framework.run_singly(SINGLE_LAUNCHES)
        before_s = cluster.read_cpu_s()
        began_s = time.perf_counter()
        busy_latencies_s = framework.run_many(options.count)
        took_s = time.perf_counter() - began_s
        after_s = cluster.read_cpu_s()
    cpu_ms = {
        f"  {kind}": 1000 * (after_s[kind] - before_s[kind]) / options.count for kind in after_s
    }
    return {
        RATE: options.count / took_s,
        LATENCY: 1000 * statistics.median(latencies_s),
        BUSY_LATENCY: 1000 * statistics.median(busy_latencies_s),
        CPU: sum(cpu_ms.values()),
        **cpu_ms,
    }


def print_figures(name: str, rounds: list[dict[str, float]], peer: list[dict[str, float]]) -> None:
    """Print the medians, and those of the ratios to the peer in the same round."""
    print(name)
    for figure in rounds[0]:
        line = f"  {figure:42}{Median(figures[figure] for figures in rounds):.1f}"
        if rounds is not peer and figure in {RATE, CPU, LATENCY, BUSY_LATENCY}:
            pairs = zip(rounds, peer, strict=True)
            ratio = Median(figures[figure] / others[figure] for figures, others in pairs)
            line = f"{line:72}{ratio:.2f} x Mesos"
        print(line)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--count", type=int, default=500, help="launches in each round")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--slots", type=int, default=20, help="tasks that fit on an agent")
    parser.add_argument("--checkpoint", action=argparse.BooleanOptionalAction, default=True)
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    options = parser.parse_args()
    if missing := real_mesos.find_missing():
        print(f"SKIPPED: {missing}", file=sys.stderr)
        return
    real_mesos.install()
    resources = format_agent_resources(options.slots)
    with ExitStack() as stack:
        clusters = {"Mesos": stack.enter_context(run_mesos(resources))}
        builds = stack.enter_context(checkouts(options.against))
        for name, checkout in zip(("Trimast", options.against), builds, strict=False):
            clusters[name] = stack.enter_context(run_trimast(checkout, resources))
        rounds: dict[str, list[dict[str, float]]] = {name: [] for name in clusters}
        for number in range(options.rounds + 1):
            for name, cluster in clusters.items():
                figures = measure_round(cluster, options)
                if number:
                    rounds[name].append(figures)
    for name in rounds:
        print_figures(name, rounds[name], rounds["Mesos"])


if __name__ == "__main__":
    main()
