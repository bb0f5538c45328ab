"""Times `trimast job results` beside `trimast job fetch` of only the same files.

python -m tests.bench.results.table [--count 10000] [--rounds 3]

It exits with 1 if the table takes longer.
"""

import argparse
import sys
from typing import Final

from tests.bench.build_cluster import cluster_of
from tests.harness.sources import ROOT

_PROGRAM: Final = """
import csv, json, subprocess, sys, tempfile, time
from trimast.jobs import submit

count, rounds = map(int, sys.argv[1:])
command = '''printf '{"seen": %s, "loss": {"train": 0.25, "test": 0.5}}' $seed > result.json'''
command += " # $rate"
job = submit(command, grid={"seed": list(range(count)), "rate": [0.1]}, cpus=0.5, clean=True)
job.wait()
times_ms = {"results": [], "fetch": []}

def measure(action, *options):
    began_s = time.perf_counter()
    arguments = [sys.executable, "-m", "trimast.cli", "job", action, job.name, *options]
    printed = subprocess.check_output(arguments, text=True)
    times_ms[action].append(1000 * (time.perf_counter() - began_s))
    return printed

for _ in range(rounds):
    rows = csv.DictReader(measure("results", "--csv").splitlines())
    assert [int(row["seen"]) for row in rows] == list(range(count))
    with tempfile.TemporaryDirectory() as directory:
        measure("fetch", directory, "--file", "result.json")
print(json.dumps(times_ms))
"""


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--count", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    with cluster_of(str(ROOT)) as cluster:
        times_ms = cluster.run(_PROGRAM, str(options.count), str(options.rounds))
    ratio = times_ms["results"] / times_ms["fetch"]
    figures = "  ".join(f"job {action} {ms:.0f} ms" for action, ms in times_ms.items())
    print(f"{options.count} instances: {figures}  {ratio:.2f} x")
    if ratio > 1:
        sys.exit("the table takes longer than fetching its files")


if __name__ == "__main__":
    main()
