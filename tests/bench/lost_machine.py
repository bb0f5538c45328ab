"""Measures how long the work of a dead machine waits until it runs elsewhere, by default.

python -m tests.bench.lost_machine [--rounds 3] [--with-leader] [--json]

Runs three masters and three agents. An agent is killed with its launcher and its tasks.
"""

import argparse
import asyncio
import json
import tempfile
import time
from pathlib import Path
from typing import Final

from tests.bench.spread import Median
from tests.harness.faults.dead_machine import kill_machine
from trimast.jobs import submit
from trimast.local.failover import leader_of
from trimast.local.lifecycle import bring_down, bring_up, kill_member

POLL_S: Final = 0.05
TIMEOUT_S: Final = 600.0


def replaced_after_s(directory: Path, *, is_service: bool, with_leader: bool) -> float:
    cluster = asyncio.run(bring_up(directory / "cluster", masters=3, agents=3))
    try:
        command = f"ln -s $MESOS_SANDBOX {directory}/attempt-$TRIMAST_ATTEMPT; exec sleep infinity"
        submit(command, name="work", service=is_service, masters=cluster.master_addresses)
        sandbox = _sandbox_once_started(directory / "attempt-0")
        if with_leader:
            leader = asyncio.run(leader_of(cluster, TIMEOUT_S))
            kill_member(cluster, leader.id)
        killed_s = time.monotonic()
        kill_machine(cluster, sandbox)
        _sandbox_once_started(directory / "attempt-1")
        return time.monotonic() - killed_s
    finally:
        bring_down(cluster.directory)


def _sandbox_once_started(link: Path) -> Path:
    end_s = time.monotonic() + TIMEOUT_S
    while not link.exists():
        assert time.monotonic() < end_s, f"{link.name} has not started"
        time.sleep(POLL_S)
    return link.readlink()


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--with-leader", action="store_true", help="kill the leader too")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    found: dict[str, float] = {}
    with tempfile.TemporaryDirectory(prefix="trimast-bench-") as name:
        for kind in ("service", "batch"):
            directories = (Path(name, f"{kind}-{number}") for number in range(options.rounds))
            took_s = [
                replaced_after_s(
                    each, is_service=kind == "service", with_leader=options.with_leader
                )
                for each in directories
            ]
            found[f"{kind}_s"] = Median(took_s)
    text = "a service runs elsewhere after {service_s:.1f} s, a batch job after {batch_s:.1f} s"
    print(json.dumps(found) if options.json else text.format(**found))


if __name__ == "__main__":
    main()
