"""Measures the memory of three masters and three agents at rest, beside Nomad if it is installed.

python -m tests.bench.memory [--against BUILD] [--rest-seconds 20] [--json]

Agents count with their launchers and keepers. The figures are proportional set sizes (PSS): what
processes share is counted once. `--against` names another build, by its commit or directory. It
runs with the same Python. The clusters run one after the other.
"""

import argparse
import asyncio
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from tests.bench import nomad
from tests.bench.other_build import AGAINST, checkouts
from tests.bench.peers import report_missing
from tests.bench.processes import rss_mib
from trimast.local.cluster_file import load
from trimast.local.processes import keepers_under, launchers_under, servers_under

PROGRAMS: Final = ("master.__main__", "agent.__main__", "agent.launcher.keeper")


@dataclass(frozen=True, slots=True)
class AtRest:
    """The memory usage of an idle cluster.

    Attributes:
        one_master_mib: its resident set, with all that it shares here: so much it needs on a
            machine of its own.
    """

    name: str
    masters_mib: float
    agents_mib: float
    one_master_mib: float


def pss_mib(pids: Iterable[int]) -> float:
    return round(sum(map(_pss_kib, pids)) / 1024, 1)


def _pss_kib(pid: int) -> int:
    text = Path(f"/proc/{pid}/smaps_rollup").read_text(encoding="ascii")
    return next(int(line.split()[1]) for line in text.splitlines() if line.startswith("Pss:"))


def of_checkout(checkout: str, directory: Path, rest_s: float) -> AtRest:
    # In a checkout of 1.0.0, `master` and `agent` are top-level packages.
    prefix = "trimast." if Path(checkout, "trimast", "master").exists() else ""
    environment = {**os.environ, "PYTHONPATH": checkout}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    command = [sys.executable, "-P", "-m", "trimast.cli"]
    place = ["--dir", str(directory)]
    # Processes that compile it themselves keep some of the memory that this takes.
    for name in PROGRAMS:
        source = f"import {prefix}{name}"
        subprocess.run([sys.executable, "-P", "-c", source], env=environment, check=True)
    subprocess.run(
        [*command, "up", "--agents=3", *place], env=environment, check=True, capture_output=True
    )
    try:
        time.sleep(rest_s)
        cluster = load(directory)
        assert cluster is not None
        masters = {each.process.pid for each in cluster.masters if each.process is not None}
        groups = (servers_under(directory), launchers_under(directory), keepers_under(directory))
        all_pids = {process.pid for group in groups for process in group}
        return AtRest(
            checkout, pss_mib(masters), pss_mib(all_pids - masters), rss_mib(min(masters))
        )
    finally:
        subprocess.run([*command, "down", *place], env=environment, check=True)


async def of_nomad(directory: Path, rest_s: float) -> AtRest:
    async with nomad.running(directory) as peer:
        await asyncio.sleep(rest_s)
        groups = (peer.servers, peer.clients)
        servers, clients = (pss_mib(each.pid for each in group) for group in groups)
        return AtRest("Nomad", servers, clients, rss_mib(peer.servers[0].pid))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--rest-seconds", type=float, default=20.0)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with (
        checkouts(options.against) as directories,
        tempfile.TemporaryDirectory(prefix="trimast-memory-") as name,
    ):
        found = [
            of_checkout(checkout, Path(name, str(number)), options.rest_seconds)
            for number, checkout in enumerate(directories)
        ]
        if nomad.program() is None:
            report_missing("Nomad")
        else:
            found.append(asyncio.run(of_nomad(Path(name), options.rest_seconds)))
    if options.json:
        print(json.dumps([asdict(each) for each in found]))
        return
    own = found[0]
    print(f"three masters {own.masters_mib} MiB, three agents {own.agents_mib} MiB")
    for other in found[1:]:
        masters = own.masters_mib / other.masters_mib
        agents = own.agents_mib / other.agents_mib
        print(
            f"  {masters:.2f} x and {agents:.2f} x {other.name} "
            f"({other.masters_mib} MiB, {other.agents_mib} MiB)"
        )
    for each in found:
        print(f"one master alone: {each.one_master_mib:.0f} MiB, {each.name}")


if __name__ == "__main__":
    main()
