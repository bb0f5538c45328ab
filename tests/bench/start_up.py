"""Measures what a master and an agent cost until they are ready, and when they are idle.

python -m tests.bench.start_up [--against BUILD] [--times 10] [--idle-seconds 1] [--json]

Each round starts one master and one agent with certificates. The CPU time of the agent includes
its launcher. `--against` names another build, by its commit or directory, which runs alternately
with this one and with the same Python.
"""

import argparse
import json
import os
import socket
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import Final

import psutil

from tests.bench.other_build import AGAINST, checkouts
from tests.bench.processes import cpu_s, rss_mib
from tests.bench.scale.identities import ADMIN, AGENTS_FILE, create_identities
from tests.bench.spread import Median
from trimast.auth.identity_directory import masters_in, write_identity
from trimast.local.lifecycle import HOST, free_ports

TIMEOUT_S: Final = 20
SETTLE_S: Final = 1
"""The time for the election and the registration, which are not idleness."""


@contextmanager
def serve(
    kind: str, arguments: Sequence[str], directory: Path, variables: dict[str, str]
) -> Iterator[int]:
    """Start a master or an agent, and yield its pid once it reports readiness as to systemd."""
    address = str(directory / f"{kind}.socket")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(address)
        listener.settimeout(TIMEOUT_S)
        command = [sys.executable, "-P", "-m", f"trimast.{kind}", *arguments, "--log-level=error"]
        server = psutil.Popen(command, env=variables | {"NOTIFY_SOCKET": address})
        try:
            listener.recv(64)
            yield server.pid
        finally:
            children = server.children(recursive=True)
            for process in (server, *children):
                process.kill()
            server.wait()


def measure_cpu_ms(pid: int) -> float:
    """Return the CPU time of a process and its live descendants."""
    children = psutil.Process(pid).children(recursive=True)
    return 1000 * (cpu_s(pid) + sum(cpu_s(child.pid) for child in children))


def create_arguments(directory: Path) -> dict[str, list[str]]:
    """Create the identities of a new cluster, and return the arguments of its two servers."""
    ports = dict(zip(("raft", "grpc", "http"), free_ports(3, Random()), strict=True))
    addresses = {kind: f"{HOST}:{port}" for kind, port in ports.items()}
    create_identities(directory, "bench", {"m1": addresses}, 1)
    authority, [[certificate, key]] = json.loads((directory / AGENTS_FILE).read_text())
    write_identity(
        directory / "agent",
        authorities_pem=authority.encode(),
        certificate_pem=certificate.encode(),
        key_pem=key.encode(),
        masters=masters_in(directory / ADMIN),
    )
    master = ["--id=m1", "--cluster=bench", f"--peers=m1={'/'.join(addresses.values())}"]
    master += [f"--{kind}-port={port}" for kind, port in ports.items()]
    master += [f"--data-dir={directory}/data", f"--identity={directory}/m1"]
    agent = [f"--masters={addresses['grpc']}", "--http-port=0"]
    agent += [f"--work-dir={directory}/work", f"--identity={directory}/agent"]
    return {"master": master, "agent": agent}


def run_round(checkout: str, cache: str, idle_s: float) -> dict[str, float]:
    """Return the figures of one start.

    Args:
        cache: The directory for compiled Python, so that checkouts stay clean.
    """
    variables = os.environ | {"PYTHONPATH": checkout, "PYTHONPYCACHEPREFIX": cache}
    variables.pop("PYTHONDONTWRITEBYTECODE", None)
    with tempfile.TemporaryDirectory(prefix="trimast-start-") as name:
        directory = Path(name)
        arguments = create_arguments(directory)
        with serve("master", arguments["master"], directory, variables) as master:
            figures = {"master_ready_cpu_ms": measure_cpu_ms(master)}
            with serve("agent", arguments["agent"], directory, variables) as agent:
                figures["agent_ready_cpu_ms"] = measure_cpu_ms(agent)
                figures["agent_ready_own_cpu_ms"] = 1000 * cpu_s(agent)
                if idle_s:
                    figures |= measure_idle({"master": master, "agent": agent}, idle_s)
    return figures


def measure_idle(pids: dict[str, int], idle_s: float) -> dict[str, float]:
    time.sleep(SETTLE_S)
    before_ms = {kind: measure_cpu_ms(pid) for kind, pid in pids.items()}
    time.sleep(idle_s)
    figures = {}
    for kind, pid in pids.items():
        figures[f"{kind}_idle_cpu_ms_per_s"] = (measure_cpu_ms(pid) - before_ms[kind]) / idle_s
        figures[f"{kind}_idle_mib"] = rss_mib(pid)
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--times", type=int, default=10)
    parser.add_argument("--idle-seconds", type=float, default=1)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with checkouts(options.against) as builds, tempfile.TemporaryDirectory() as cache:
        for build in builds:
            run_round(build, cache, SETTLE_S)  # Compiles it.
        rounds = [
            [run_round(build, cache, options.idle_seconds) for build in builds]
            for _ in range(options.times)
        ]
    for name in rounds[0][0]:
        own, *others = (
            Median(figures[name] for figures in column) for column in zip(*rounds, strict=True)
        )
        row: dict[str, object] = {"figure": name, "value": own}
        line = f"{name}: {own:.1f}"
        for other in others:
            row |= {"other": other, "ratio": round(own / other, 2)}
            line += f"  other: {other:.1f}  ratio: {own / other:.2f}"
        print(json.dumps(row) if options.json else line)


if __name__ == "__main__":
    main()
