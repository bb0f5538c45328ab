"""Replays days of short, long and wide jobs through the leader's core, in virtual time.

python -m tests.bench.scale.backfill [--against BUILD] [--seeds 1 2 3] [--load 0.85] [--limited 1]

Each seed is one day. The figures are the mean and the range of the days, and do not depend on the
machine. The run fails if backfilled work has delayed a reserved job beyond its expected start.

Tasks exit before their limits, so a job may wait for nothing but backfilled work even before that
start. "Behind backfill" is that time, per wide job.
"""

import argparse
import json
import subprocess
import sys
from pathlib import Path
from statistics import mean

from tests.bench.other_build import AGAINST, checkouts

WORKER = Path(__file__).with_name("backfill_worker.py")


def replay_days(checkout: str, options: argparse.Namespace) -> dict[str, list[float]]:
    figures: dict[str, list[float]] = {}
    for seed in options.seeds:
        command = [sys.executable, str(WORKER), str(seed), str(options.load), str(options.limited)]
        done = subprocess.run(command, cwd=checkout, stdout=subprocess.PIPE, check=True)
        for name, value in json.loads(done.stdout).items():
            figures.setdefault(name, []).append(value)
    return figures


def summarize(values: list[float]) -> str:
    return f"{mean(values):.1f} ({min(values):.1f} to {max(values):.1f})"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--seeds", type=int, nargs="+", default=[1, 2, 3])
    parser.add_argument("--load", type=float, default=0.85, help="submitted work over capacity")
    parser.add_argument("--limited", type=float, default=1, help="share of jobs with a time limit")
    options = parser.parse_args()
    with checkouts(options.against) as directories:
        current, *others = (replay_days(checkout, options) for checkout in directories)
    for name, values in current.items():
        line = f"{name:24} {summarize(values):28}"
        for other in others:
            if baseline := mean(other[name]):
                line += f"{mean(values) / baseline:.2f} x {summarize(other[name])}"
        print(line)
    for name in ("backfilled instances", "stopped instances"):
        print(f"{name} of all days: {sum(current[name])}")
    if any(current["delayed reserved jobs"]):
        sys.exit("backfilled work has delayed a reserved job")


if __name__ == "__main__":
    main()
