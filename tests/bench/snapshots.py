"""Measures a master's snapshot: CPU time to write it and to restart from it, and memory per task.

python -m tests.bench.snapshots [--against BUILD] [--tasks 100000] [--kind job] [--json]

Each step runs in a new process. The time to restart is the best of three, and is given without and
with the time that Python needs to import the master.
"""

import argparse
import json
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from tests.bench.other_build import AGAINST, checkouts

WORKER: Final = Path(__file__).with_name("snapshot_worker.py")
RESTARTS: Final = 3


def measure(checkout: str, tasks: int, kind: str) -> dict[str, float]:
    with tempfile.TemporaryDirectory(prefix="trimast-snapshots-") as directory:

        def run(step: str) -> dict[str, float]:
            command = [sys.executable, str(WORKER), step, directory, str(tasks), kind]
            done = subprocess.run(command, cwd=checkout, stdout=subprocess.PIPE, check=True)
            return dict(json.loads(done.stdout))

        written = run("write")
        restarts = [run("restart") for _ in range(RESTARTS)]
    return written | {name: min(each[name] for each in restarts) for name in restarts[0]}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--tasks", type=int, default=100_000)
    parser.add_argument(
        "--kind", choices=("framework", "job"), default="framework", help="of the tasks"
    )
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with checkouts(options.against) as directories:
        own, *others = (measure(checkout, options.tasks, options.kind) for checkout in directories)
    if options.json:
        print(json.dumps([own, *others]))
        return
    for name, value in own.items():
        ratios = (
            f"  {value / each[name]:.2f} x {options.against} ({each[name]:.2f})" for each in others
        )
        print(f"{name:32} {value:8.2f}{''.join(ratios)}")


if __name__ == "__main__":
    main()
