"""Repeats faults for a given time: `python -m tests.soak [--minutes 60] [WORKLOAD ...]`.

The workloads get equal shares of the time. Each runs in rounds, and finishes the round in which
its time runs out. The commands are printed with their seeds, and the first failure stops the run.
"""

import argparse
import math
import random
import shlex
import sys
import time
from collections.abc import Sequence
from typing import Final

from tests.harness.foreground import run_to_completion
from tests.harness.sources import ROOT

_PYTEST: Final = "{python} -m pytest -q --timeout=900"
_HALF_BROKEN_MACHINES: Final = (
    "short_of_space",
    "full_agents",
    "stopped_leader",
    "frozen_leader",
    "partitioned_agents",
    "lost_agents",
)

WORKLOADS: Final = {
    # `-k` selects the tests that have one of the new seeds in their id.
    "simulation": [
        "SEED_OFFSET={seed}0000 SEEDS=4 SNAPSHOT_SEEDS=4 "
        + _PYTEST
        + " -k {seed} tests/simulation tests/master/leader/jobs/test_invariants.py"
    ],
    "leaders": ["{python} -m trimast.cli drill kill-leader --temporary --times 50"],
    "agents": [
        f"SEED={{seed}} AGENT_KILLS=200 {_PYTEST} -s tests/integration/test_killed_agents.py",
        f"SEED={{seed}} MASTERS_AWAY_S=60 {_PYTEST} -s tests/integration/test_masters_away.py",
    ],
    "requests": ["{python} -m tests.fuzz.end_to_end --seed {seed} --seconds {remaining_s}"],
    "faults": [f"{_PYTEST} tests/integration/test_{name}.py" for name in _HALF_BROKEN_MACHINES],
    "consistency": ["{python} -m tests.consistency --seed {seed} --minutes {remaining_minutes}"],
    "scale": ["{python} -m tests.bench.scale failover --times 5 --check"],
}
"""The commands of one round of each workload."""


def soak(templates: Sequence[str], duration_s: float) -> bool:
    """Run at least one round of the commands, and return whether all have succeeded."""
    deadline_s = time.monotonic() + duration_s
    while True:
        for template in templates:
            remaining_s = math.ceil(deadline_s - time.monotonic())
            command = template.format(
                python=shlex.quote(sys.executable),
                seed=random.randrange(100_000, 1_000_000),
                remaining_s=remaining_s,
                remaining_minutes=round(remaining_s / 60, 2),
            )
            print(command, flush=True)
            if run_to_completion(["env", *shlex.split(command)], cwd=ROOT) != 0:
                return False
        if time.monotonic() >= deadline_s:
            return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("workloads", nargs="*", metavar="WORKLOAD", help=", ".join(WORKLOADS))
    parser.add_argument("--minutes", type=float, default=60)
    options = parser.parse_args()
    names = options.workloads or list(WORKLOADS)
    for name in names:
        if name not in WORKLOADS:
            parser.error(f"there is no workload {name!r}; choose from: {', '.join(WORKLOADS)}")
    for name in names:
        if not soak(WORKLOADS[name], 60 * options.minutes / len(names)):
            sys.exit(f"The workload {name} has failed. Its last command repeats the seed.")


if __name__ == "__main__":
    main()
