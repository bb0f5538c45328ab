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
    ],
)
def test_the_processes_of_pytorch_form_one_world(
    cluster: NodeCluster, command: str, ranks: int
) -> None:
    options = f"--file total.py {with_tools(Path(sys.prefix))}"
    lines = cluster.read(f"trimast run {options} {command} total.py").splitlines()
    assert sorted(lines) == [f"{rank} {sum(range(ranks + 1))}" for rank in range(ranks)]
