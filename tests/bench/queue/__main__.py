"""Measures a cluster with a deep queue of separate jobs, beside another build and Slurm.

python -m tests.bench.queue [--jobs 20000] [--rounds 5] [--against BUILD] [--slurm-rounds 1]

Each round starts three masters and two agents with 4 CPUs. While the agents are full, 16 clients
submit trivial jobs of mixed sizes. The round measures reads of that queue, frees the agents,
measures the starts, and kills the leader. The builds take turns at being first.
"""

import argparse
import json
import shutil
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from tests.bench.other_build import AGAINST, checkouts
from tests.bench.peers import report_missing
from tests.bench.queue.slurm_round import measure_slurm
from tests.bench.queue.trimast_round import WATCHERS, measure_build
from tests.bench.queue.workload import Figure, Figures, QueuedJob, draw_jobs
from tests.bench.spread import Median

THIS_BUILD: Final = "this build"

Measure = Callable[[Path, Sequence[QueuedJob]], Figures]


def run_round(system: str, measure: Measure, jobs: Sequence[QueuedJob]) -> Figures:
    """Measure one system. The figures are printed at once, since a whole run takes long."""
    with tempfile.TemporaryDirectory(prefix="trimast-queue-") as directory:
        figures = measure(Path(directory), jobs)
    rounded = {figure.name.lower(): round(value, 1) for figure, value in figures.items()}
    print(f"{system}: {json.dumps(rounded)}", file=sys.stderr, flush=True)
    return figures


def print_summary(rounds_of: dict[str, list[Figures]]) -> None:
    for figure in Figure:
        print(figure)
        medians = {
            system: Median(figures[figure] for figures in rounds)
            for system, rounds in rounds_of.items()
            if figure in rounds[0]
        }
        for system, median in medians.items():
            line = f"  {system}: {median:.1f}"
            if system != THIS_BUILD and THIS_BUILD in medians and median:
                line += f"; {THIS_BUILD} has {medians[THIS_BUILD] / median:.2f} x"
            print(line)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--jobs", type=int, default=20_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--slurm-rounds", type=int, default=1)
    options = parser.parse_args()
    if options.jobs < WATCHERS:
        parser.error(f"--jobs must be at least {WATCHERS}, one for each blocking query")
    jobs = draw_jobs(options.jobs)
    rounds_of = defaultdict[str, list[Figures]](list)
    with checkouts(options.against) as directories:
        builds = list(zip((THIS_BUILD, options.against), directories, strict=False))
        for _ in range(options.rounds):
            for build, checkout in builds:
                rounds_of[build].append(run_round(build, partial(measure_build, checkout), jobs))
            builds.reverse()
    for _ in range(options.slurm_rounds):
        if shutil.which("slurmctld") is None:
            report_missing("Slurm")
            break
        rounds_of["Slurm"].append(run_round("Slurm", measure_slurm, jobs))
    print_summary(rounds_of)


if __name__ == "__main__":
    main()
