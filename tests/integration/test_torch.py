"""The real `torchrun` runs a distributed program on the instances of a job, as in docs/jobs.md."""

import shutil
import sys
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.cluster.task_ports import TASK_PORTS
from tests.harness.conditions import eventually
from tests.harness.faults.dead_machine import kill_machine
from trimast.jobs import submit

TOOLS = Path(sys.executable).parent
TORCHRUN = (
    "torchrun --nnodes $TRIMAST_COUNT --node-rank $TRIMAST_TASK_NUMBER --nproc-per-node 1"
    " --master-addr ${TRIMAST_PEER_0%:*} --master-port ${TRIMAST_PEER_0##*:}"
)
PROGRAM = """
import os, signal, sys
import torch, torch.distributed as world

world.init_process_group("gloo")
rank = world.get_rank()
world.barrier()
if os.environ["TRIMAST_ATTEMPT"] == "0":
    os.symlink(os.environ["MESOS_SANDBOX"], f"{sys.path[0]}/halfway-{rank}")
    if rank == 0:
        signal.pause()
total = torch.tensor(rank)
world.all_reduce(total)
print(rank, int(total))
world.destroy_process_group()
"""

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not shutil.which("torchrun", path=TOOLS), reason="needs make test-torch"),
]


def test_four_processes_finish_though_one_of_their_two_machines_dies(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=3, agents=2, resources=f"cpus:4;mem:8192;ports:[{TASK_PORTS}]")
    (tmp_path / "train.py").write_text(PROGRAM)
    job = submit(
        f"{TORCHRUN} {tmp_path}/train.py",
        count=4,
        gang=True,
        ports=1,
        retries=2,
        strategy="spread",
        memory=2048,
        clean=True,
        env={"PATH": f"{TOOLS}:/usr/bin:/bin"},
        masters=cluster.master_addresses,
    )
    halfway = [tmp_path / f"halfway-{rank}" for rank in range(4)]
    assert eventually(lambda: all(link.exists() for link in halfway), retry_on=(OSError,))
    assert {link.readlink().relative_to(cluster.directory).parts[0] for link in halfway} == {
        "a1",
        "a2",
    }
    kill_machine(cluster, halfway[0].readlink())
    job.wait()
    last_lines = {rank: output.splitlines()[-1] for rank, output in job.outputs().items()}
    assert last_lines == {rank: b"%d 6" % rank for rank in range(4)}
