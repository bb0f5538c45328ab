"""Compares an MPI step on two nodes with an `mpiexec` on one. It needs root and `make long-tools`.

The nodes are network namespaces in a cluster with TLS. Each step has two ranks of a C program that
only initializes MPI, so its duration is that of its start.
"""

import argparse
import sys
from pathlib import Path
from statistics import median
from typing import Final

from tests.harness.cluster.node_cluster import start_node_cluster, with_tools

PROGRAM: Final = "#include <mpi.h>\nint main(void) { MPI_Init(0, 0); return MPI_Finalize(); }\n"
SCRIPT: Final = """#!/bin/bash -e
{compiler} empty.c -o empty
sbcast empty empty
TIMEFORMAT=%R
for _ in $(seq {rounds}); do {{ time {launcher} -n 2 ./empty; }} 2>&1; done
"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=9)
    rounds = parser.parse_args().rounds
    with start_node_cluster() as cluster:
        cluster.write("empty.c", PROGRAM)

        def measure_s(compiler: str, launcher: str, nodes: int) -> float:
            cluster.write(
                "job.sh", SCRIPT.format(compiler=compiler, launcher=launcher, rounds=rounds)
            )
            options = f"--nodes {nodes} --ntasks 2 --file empty.c {with_tools(Path(sys.prefix))}"
            output = cluster.read(f"trimast run {options} job.sh")
            return median(map(float, output.split()))

        for mpi, suffix in (("MPICH", ""), ("Open MPI", ".openmpi")):
            compiler = f"mpicc{suffix}"
            local_s = measure_s(compiler, f"mpiexec{suffix}", nodes=1)
            print(f"{mpi}, mpiexec on one node: {local_s:.2f} s")
            for launcher in (f"mpiexec{suffix}", "srun"):
                delay_s = measure_s(compiler, launcher, nodes=2) - local_s
                print(f"{mpi}, {launcher} on two nodes: {delay_s:.2f} s later")


if __name__ == "__main__":
    main()
