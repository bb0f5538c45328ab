"""The printed recipes of docs/guides/checkpoints.md survive a move, a partition and a drain."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.cluster.task_ports import TASK_PORTS
from tests.harness.conditions import eventually

TOOLS = Path(sys.executable).parent
GUIDE = Path(__file__).parents[2] / "docs/guides/checkpoints.md"
HEADINGS = {
    "pytorch": "PyTorch",
    "torchrun": "torchrun",
    "lightning": "Lightning",
    "trainer": "Hugging Face's Trainer",
}
TORCHRUN = (
    "torchrun --nnodes $TRIMAST_COUNT --node-rank $TRIMAST_TASK_NUMBER --nproc-per-node 1"
    " --master-addr ${TRIMAST_PEER_0%:*} --master-port ${TRIMAST_PEER_0##*:} train.py"
)
STEPS = 1000
EPOCH_STEPS = 100
PARTITION_S = 40
PROJECT = """
import os, pathlib, sys, time
import torch

observer = pathlib.Path(os.environ["OBSERVER"])
name = os.environ["TRIMAST_JOB"]
torch.manual_seed(0)
inputs = torch.randn(800, 4)
train_set = [{"inputs": row, "labels": row.sum(0, keepdim=True)} for row in inputs]
# Training makes this score worse, so the best model is one of the first attempt.
val_set = [{"inputs": row, "labels": -row.sum(0, keepdim=True)} for row in inputs[:8]]
loss_fn = torch.nn.functional.mse_loss
if any(pathlib.Path("ckpt").glob("checkpoint-*")):  # As if a save of Trainer had been killed.
    os.makedirs("ckpt/checkpoint-999", exist_ok=True)


class Net(torch.nn.Linear):
    steps = 0

    def __init__(self):
        super().__init__(4, 1)

    def forward(self, inputs):
        if self.training and os.environ.get("RANK", "0") == "0":
            with open(observer / f"{name}.steps", "a") as log:
                log.write(".")
            self.steps += 1
            is_held = "undisturbed" not in name and not (observer / "finish").exists()
            if is_held and self.steps > 110:
                (observer / f"{name}.{os.environ['TRIMAST_ATTEMPT']}").touch()
                time.sleep(2)
        return super().forward(inputs)


class NetWithLoss(Net):
    def forward(self, inputs, labels):
        return {"loss": loss_fn(super().forward(inputs), labels)}


if "lightning" in sys.modules:

    class LitNet(sys.modules["lightning"].LightningModule):
        def __init__(self):
            super().__init__()
            self.net = NetWithLoss()

        def training_step(self, batch):
            return self.net(**batch)

        def validation_step(self, batch):
            self.log("val_loss", self.net(**batch)["loss"])

        def configure_optimizers(self):
            return torch.optim.Adam(self.parameters())
"""
"""A tiny model that counts its steps. Each attempt slows down after 110, until the test ends."""
COMPARISON = """
import sys, torch

models = [torch.load(path) for path in sys.argv[1:]]
torch.testing.assert_close(*(model.get("state_dict", model) for model in models), atol=1e-6, rtol=0)
"""

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(not shutil.which("torchrun", path=TOOLS), reason="needs make test-torch"),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a checkpoint a fixed path"),
]


def submit(cluster: JoinedCluster, recipe: str, name: str) -> None:
    section = GUIDE.read_text().partition(f"\n### {HEADINGS[recipe]}\n")[2]
    Path("train.py").write_text(re.findall(r"```python\n(.*?)```", section, re.DOTALL)[0])
    Path("my_project.py").write_text(PROJECT)
    options = ["--name", name, "--checkpoint", "ckpt", "--kill-grace", "2m"]
    options += ["--file", "train.py", "--file", "my_project.py", "--requirements", "none"]
    options += ["--env", f"PATH={TOOLS}:/usr/bin:/bin", "--env", f"OBSERVER={cluster.directory}"]
    if recipe == "torchrun":
        options += ["--count", "2", "--gang", "--ports", "1", "--", "sh", "-c", TORCHRUN]
    else:
        options += ["--outputs", "model.pt", "--", "python", "train.py"]
    cluster.run("submit", *options)


def wait_for_attempt(cluster: JoinedCluster, attempt: int) -> None:
    """Wait until this attempt of each recipe has trained for more than an epoch."""
    for recipe in HEADINGS:
        has_trained = eventually((cluster.directory / f"{recipe}.{attempt}").exists, 300)
        assert has_trained, cluster.run("job", "attempts", recipe)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinedCluster]:
    """A cluster on which all recipes have gone through the same disturbances."""
    cluster = JoinedCluster(tmp_path_factory.mktemp("recipes"), in_process=True)
    cluster.agent_settings["resources"] = f"cpus:8;mem:8192;ports:[{TASK_PORTS}]"
    with closing(cluster), pytest.MonkeyPatch.context() as patch:
        patch.chdir(cluster.make_project_directory())
        cluster.set_up("init", "--cluster", "prod")
        cluster.set_up("join", cluster.token("agent"))
        for recipe in HEADINGS:
            submit(cluster, recipe, recipe)
            submit(cluster, recipe, f"{recipe}-undisturbed")
        # The two agents share their ports, so only one gang may be left when the second joins.
        for recipe in HEADINGS:
            cluster.run("job", "wait", f"{recipe}-undisturbed")
        wait_for_attempt(cluster, 0)

        [first] = json.loads(cluster.run("agents", "--json"))
        cluster.set_up("join", cluster.token("agent"))
        for recipe in HEADINGS:
            cluster.run("job", "move", f"{recipe}.0")
        wait_for_attempt(cluster, 1)

        agent_pid = cluster.pid(cluster.machines[2], "agent")
        os.kill(agent_pid, signal.SIGSTOP)
        time.sleep(PARTITION_S)
        os.kill(agent_pid, signal.SIGCONT)

        agents = json.loads(cluster.run("agents", "--json"))
        [second] = {agent["id"] for agent in agents} - {first["id"]}
        cluster.run("agent", "drain", second, "--deadline", "1s", "--wait", timeout_s=300)
        wait_for_attempt(cluster, 2)
        (cluster.directory / "finish").touch()
        yield cluster


@pytest.mark.parametrize("recipe", HEADINGS)
def test_a_recipe_loses_no_saved_work_and_ends_with_the_same_model(
    cluster: JoinedCluster, recipe: str, tmp_path: Path
) -> None:
    models = []
    for name in (recipe, f"{recipe}-undisturbed"):
        cluster.run("job", "wait", name)
        cluster.run("job", "fetch", name, str(tmp_path / name))
        models.append(tmp_path / name / "0/model.pt")
    subprocess.run([sys.executable, "-c", COMPARISON, *models], check=True)

    attempts = json.loads(cluster.run("job", "attempts", recipe, "--json"))
    assert {"moved", "drained"} <= {attempt["reason"] for attempt in attempts}
    assert max(attempt["attempt"] for attempt in attempts) == 2  # The partition has cost none.
    repeated = (cluster.directory / f"{recipe}.steps").stat().st_size - STEPS
    repeated_max = 2 * EPOCH_STEPS if recipe == "lightning" else 0
    assert 0 <= repeated <= repeated_max
