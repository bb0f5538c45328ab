"""The real Lightning and JAX draw the right conclusions from the variables of a Slurm script."""

import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.harness.clients.submission import prepare_submission, run_instance

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not find_spec("lightning"), reason="needs make test-torch"),
]

PROGRAMS = {
    "lightning": """
import torch
from lightning.fabric import Fabric

fabric = Fabric(accelerator="cpu", devices=2, strategy="ddp")
fabric.launch()
total = fabric.all_reduce(torch.tensor(1), reduce_op="sum")
with open(f"rank-{fabric.global_rank}", "x") as file:
    print(int(total), file=file)
fabric.barrier()
""",
    "jax": """
import jax

jax.distributed.initialize()
with open(f"rank-{jax.process_index()}", "x") as file:
    print(jax.process_count(), file=file)
""",
}


@pytest.mark.parametrize(
    ("library", "directive", "launcher"),
    [
        ("lightning", "--ntasks-per-node=2", "srun"),
        ("lightning", "-c2", ""),
        ("jax", "-n2", "srun"),
    ],
)
def test_two_processes_find_each_other(
    tmp_path: Path, library: str, directive: str, launcher: str
) -> None:
    Path("train.py").write_text(PROGRAMS[library])
    Path("job.sh").write_text(f"#SBATCH {directive}\n{launcher} {sys.executable} train.py\n")
    # The address of the machine's name need not exist in the network of the test.
    job = prepare_submission("--env=HOSTNAME=localhost", "--env=GLOO_SOCKET_IFNAME=lo", "job.sh")
    result = run_instance(job, tmp_path)
    assert result.returncode == 0, result.stdout
    assert [Path(f"rank-{rank}").read_text() for rank in range(2)] == ["2\n", "2\n"]
