"""Measures an empty step on two nodes, with an empty sandbox and with many files. It needs root.

To compare two releases, run it with the Python of each.
"""

import argparse
from pathlib import Path
from statistics import median
from typing import Final

from tests.harness.cluster.node_cluster import start_node_cluster, with_tools

SCRIPT: Final = """#!/bin/bash -e
#SBATCH -N2
mkdir files; (cd files; seq {files} | xargs -r touch); srun true
touch done; TIMEFORMAT=%R
for _ in $(seq {rounds}); do {{ time srun true; }} 2>&1; done
"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=15)
    rounds = parser.parse_args().rounds
    with start_node_cluster() as cluster:
        for files in (0, 20_000):
            cluster.write("job.sh", SCRIPT.format(files=files, rounds=rounds))
            output = cluster.read(f"trimast run --outputs done {with_tools(Path('/usr'))} job.sh")
            times_s = [float(word) for word in output.split()]
            print(f"{files} files: {median(times_s):.3f} s, and at best {min(times_s):.3f} s")


if __name__ == "__main__":
    main()
