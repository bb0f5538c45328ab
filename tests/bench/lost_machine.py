"""Measures how long the work of a dead machine waits until it runs elsewhere, by default.

python -m tests.bench.lost_machine [--rounds 3] [--with-leader] [--json]

Runs three masters and three agents. An agent is killed with its launcher and its tasks.
"""

import argparse
import json
import time
from pathlib import Path
from typing import Final

from tests.bench.build_cluster import cluster_of
from tests.bench.spread import Median
from tests.harness.faults.dead_machine import kill_tasks_under
from trimast.jobs import submit

POLL_S: Final = 0.05
TIMEOUT_S: Final = 600.0


def replaced_after_s(*, is_service: bool, with_leader: bool) -> float:
    with cluster_of() as cluster:
        link = cluster.scratch / "attempt"
        command = f"ln -s $MESOS_SANDBOX {link}-$TRIMAST_ATTEMPT; exec sleep infinity"
        submit(command, name="work", service=is_service)
        sandbox = _sandbox_once_started(Path(f"{link}-0"))
        machine = next(filter(sandbox.is_relative_to, cluster.agents))
        if with_leader:
            cluster.joined.kill(cluster.joined.leader())
        killed_s = time.monotonic()
        cluster.joined.kill(machine, "agent")
        kill_tasks_under(machine)
        _sandbox_once_started(Path(f"{link}-1"))
        return time.monotonic() - killed_s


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
    for kind in ("service", "batch"):
        found[f"{kind}_s"] = Median(
            replaced_after_s(is_service=kind == "service", with_leader=options.with_leader)
            for _ in range(options.rounds)
        )
    text = "a service runs elsewhere after {service_s:.1f} s, a batch job after {batch_s:.1f} s"
    print(json.dumps(found) if options.json else text.format(**found))


if __name__ == "__main__":
    main()
