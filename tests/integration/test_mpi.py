"""The real MPICH runs a program on the instances of a job."""

import asyncio
import shutil
import sys
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import StartCluster, trimast
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member, revive

ROOT = Path(__file__).parents[2]
TOOLS = Path(sys.executable).parent
PROGRAM = """
from os import environ
from os.path import samefile
from time import sleep
from mpi4py import MPI

world = MPI.COMM_WORLD
world.barrier()
sleep(3)
in_sandbox = samefile(".", environ["MESOS_SANDBOX"])
number = environ["TRIMAST_TASK_NUMBER"]
# Tasks have unbuffered output, and mpiexec interleaves the writes of all ranks.
print(f"{world.rank} {number} {in_sandbox} {world.allreduce(world.rank)}\\n", end="")
"""

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not shutil.which("mpiexec", path=TOOLS), reason="needs make test-long"),
]


def test_processes_of_mpi_find_each_other_and_run_in_their_own_instances(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=3, agents=2)
    shutil.copy(ROOT / "deploy/mpi/mpirun.sh", tmp_path)
    (tmp_path / "sum.py").write_text(PROGRAM)
    submitted = trimast(
        cluster,
        *("submit", "--count", "4", "--gang", "--ports", "1", "--max-per-agent", "2"),
        *("--file", "mpirun.sh", "--file", "sum.py", "--requirements", "none"),
        *("--env", f"PATH={TOOLS}:/usr/bin:/bin", "--", "sh", "mpirun.sh", "python", "sum.py"),
        cwd=tmp_path,
    )
    assert submitted.returncode == 0, submitted.stderr
    leader = asyncio.run(leader_of(cluster, 20))
    kill_member(cluster_in(cluster.directory), leader.id)
    asyncio.run(revive(cluster.directory))
    waited = trimast(cluster, "job", "wait", "last")
    logs = trimast(cluster, "job", "logs", "last")
    assert waited.returncode == 0, waited.stdout + logs.stdout + logs.stderr
    assert sorted(logs.stdout.splitlines()) == [f"{rank} {rank} True 6" for rank in range(4)]
