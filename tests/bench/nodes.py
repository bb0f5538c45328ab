"""Compares an MPI step on two nodes with an `mpiexec` on one. It needs root and `make long-tools`.

The nodes are network namespaces in a cluster with TLS. Each step has two ranks of a C program that
only initializes MPI, so its duration is that of its start.
"""

import argparse
from statistics import median
from typing import Final

from tests.harness.cluster.node_cluster import start_node_cluster

PROGRAM: Final = "#include <mpi.h>\nint main(void) { MPI_Init(0, 0); return MPI_Finalize(); }\n"
SCRIPT: Final = """#!/bin/bash -e
mpicc.{mpi} empty.c -o empty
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

        def measure_s(mpi: str, launcher: str, nodes: int) -> float:
            cluster.write("job.sh", SCRIPT.format(mpi=mpi, launcher=launcher, rounds=rounds))
            options = f"--nodes {nodes} --ntasks 2 --requirements none --file empty.c"
            output = cluster.read(f"trimast run {options} job.sh")
            return median(map(float, output.split()))

        for mpi in ("mpich", "openmpi"):
            local_s = measure_s(mpi, f"mpiexec.{mpi}", nodes=1)
            print(f"{mpi}, mpiexec on one node: {local_s:.2f} s")
            for launcher in (f"mpiexec.{mpi}", "srun"):
                delay_s = measure_s(mpi, launcher, nodes=2) - local_s
                print(f"{mpi}, {launcher} on two nodes: {delay_s:.2f} s later")


if __name__ == "__main__":
    main()
