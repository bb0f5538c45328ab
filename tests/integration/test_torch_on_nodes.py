"""`torchrun` finds its peers on agents with their own networks, without any option for that."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster.node_cluster import (
    NodeCluster,
    needs_nodes,
    start_node_cluster,
    with_tools,
)

pytestmark = [pytest.mark.long, needs_nodes, pytest.mark.timeout(600)]

PROGRAM = """
import os
import torch
from torch import distributed

distributed.init_process_group("gloo")
total = torch.tensor(distributed.get_rank() + 1)
distributed.all_reduce(total)
os.write(1, f"{distributed.get_rank()} {total.item()}\\n".encode())
distributed.destroy_process_group()
"""
LIBRARIES = {
    "accelerate": """
from accelerate import Accelerator

state = Accelerator()
print(f"rank {state.process_index} of {state.num_processes}\\n", end="")
""",
    "lightning": """
from lightning import Fabric

fabric = Fabric(accelerator="cpu", strategy="ddp", devices=1, num_nodes=2)
fabric.launch()
print(f"rank {fabric.global_rank} of {int(fabric.all_reduce(1, reduce_op='sum'))}\\n", end="")
""",
}
C10D = "torchrun --rdzv-backend c10d --rdzv-endpoint"
FIRST_NODE = "$(scontrol show hostnames | head -n 1)"
OPTIONS = f"--time-limit 3m {with_tools(Path(sys.prefix))}"


@pytest.fixture(scope="module")
def cluster() -> Iterator[NodeCluster]:
    with start_node_cluster() as started:
        started.write("total.py", PROGRAM)
        yield started


@pytest.mark.parametrize(
    ("command", "ranks"),
    [
        ("--nodes 2 -- srun torchrun --nproc-per-node 2", 4),
        ("--count 2 --gang --max-per-agent 1 -- torchrun", 2),
        (f"--nodes 2 -- bash -c 'srun {C10D} {FIRST_NODE}:29500 $0'", 2),
        (f"--count 2 --gang --max-per-agent 1 -- bash -c '{C10D} $MASTER_ADDR:29500 $0'", 2),
    ],
)
def test_the_processes_of_pytorch_form_one_world(
    cluster: NodeCluster, command: str, ranks: int
) -> None:
    options = f"--file total.py {OPTIONS}"
    lines = cluster.read(f"trimast run {options} {command} total.py").splitlines()
    assert sorted(lines) == [f"{rank} {sum(range(ranks + 1))}" for rank in range(ranks)]


def test_each_standalone_torchrun_has_its_own_world(cluster: NodeCluster) -> None:
    command = "--file total.py --nodes 2 -- srun torchrun --standalone total.py"
    assert cluster.read(f"trimast run {OPTIONS} {command}").splitlines() == ["0 1", "0 1"]


@pytest.mark.parametrize(
    ("library", "command"),
    [
        ("accelerate", "--nodes 2 -- srun torchrun"),
        ("lightning", "--count 2 --gang --max-per-agent 1 -- python"),
    ],
)
def test_the_processes_of_a_library_form_one_world(
    cluster: NodeCluster, library: str, command: str
) -> None:
    cluster.write("train.py", LIBRARIES[library])
    lines = cluster.read(f"trimast run {OPTIONS} --file train.py {command} train.py").splitlines()
    assert sorted(line for line in lines if line.startswith("rank")) == [
        "rank 0 of 2",
        "rank 1 of 2",
    ]
