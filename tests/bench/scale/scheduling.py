"""Measures the job scheduler of a leader with simulated agents, in CPU time.

python -m tests.bench.scale.scheduling [--against BUILD] [--agents 1000] [--unschedulable 10000]

An array of short instances fills the cluster and is refilled as agents report. This build also has
unschedulable jobs of 200 roles in its queue; the other build has none.
"""

import argparse
import json
import subprocess
import sys
from pathlib import Path

from tests.bench.other_build import AGAINST, checkouts

WORKER = Path(__file__).with_name("scheduling_worker.py")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--agents", type=int, default=1_000)
    parser.add_argument("--unschedulable", type=int, default=10_000)
    options = parser.parse_args()
    results = []
    with checkouts(options.against) as directories:
        for number, checkout in enumerate(directories):
            sizes = (options.agents, 0 if number else options.unschedulable)
            command = [sys.executable, str(WORKER), *map(str, sizes)]
            done = subprocess.run(command, cwd=checkout, stdout=subprocess.PIPE, check=True)
            results.append(json.loads(done.stdout))
    own, *others = results
    for name, value in own.items():
        ratios = (f"  {value / each[name]:.2f} x {options.against}" for each in others)
        print(f"{name:24} {value:8.1f}{''.join(ratios)}")


if __name__ == "__main__":
    main()
