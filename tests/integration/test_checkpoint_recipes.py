"""The printed recipes of docs/guides/checkpoints.md survive moves, drains and dead machines."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import chdir, closing, contextmanager
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.cluster.task_ports import TASK_PORTS
from tests.harness.conditions import eventually
from tests.harness.faults.dead_machine import kill_tasks_under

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
SAVED_STEP = 500
"""All recipes save after this step."""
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
            if is_held and self.steps > int(os.environ["HELD_AFTER"]):
                open(observer / f"{name}.{os.environ['TRIMAST_ATTEMPT']}", "a").close()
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
"""A tiny model that counts its steps. Each attempt slows down at last, until the test ends."""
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


def submit(cluster: JoinedCluster, recipe: str, name: str, held_after: int) -> None:
    section = GUIDE.read_text().partition(f"\n### {HEADINGS[recipe]}\n")[2]
    Path("train.py").write_text(re.findall(r"```python\n(.*?)```", section, re.DOTALL)[0])
    Path("my_project.py").write_text(PROJECT)
    options = ["--name", name, "--checkpoint", "ckpt", "--kill-grace", "2m"]
    options += ["--file", "train.py", "--file", "my_project.py", "--requirements", "none"]
    options += ["--env", f"PATH={TOOLS}:/usr/bin:/bin", "--env", f"OBSERVER={cluster.directory}"]
    options += ["--env", f"HELD_AFTER={held_after}"]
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


@contextmanager
def train_on_one_agent(directory: Path, held_after: int) -> Iterator[JoinedCluster]:
    """Yield a cluster in which each recipe has finished once, and is in its first attempt again."""
    cluster = JoinedCluster(directory, in_process=True)
    cluster.agent_settings["resources"] = f"cpus:8;mem:8192;ports:[{TASK_PORTS}]"
    with closing(cluster), chdir(cluster.make_project_directory()):
        cluster.set_up("init", "--cluster", "prod")
        cluster.set_up("join", cluster.token("agent"))
        for recipe in HEADINGS:
            submit(cluster, recipe, recipe, held_after)
            submit(cluster, recipe, f"{recipe}-undisturbed", held_after)
        # The two agents share their ports, so only one gang may be left when the second joins.
        for recipe in HEADINGS:
            name = f"{recipe}-undisturbed"
            cluster.run("job", "wait", name)
            cluster.run("job", "fetch", name, str(directory / name))
        wait_for_attempt(cluster, 0)
        yield cluster


def assert_same_model(cluster: JoinedCluster, recipe: str, directory: Path) -> None:
    def is_done() -> bool:
        return bool(json.loads(cluster.run("job", "show", recipe, "--json"))["job"]["ended_at_ms"])

    assert eventually(is_done, 600, every_s=1), cluster.run("job", "show", recipe)
    cluster.run("job", "fetch", recipe, str(directory / recipe))
    undisturbed = cluster.directory / f"{recipe}-undisturbed"
    models = [fetched / "0/model.pt" for fetched in (directory / recipe, undisturbed)]
    subprocess.run([sys.executable, "-c", COMPARISON, *models], check=True)


def count_repeated_steps(cluster: JoinedCluster, recipe: str) -> int:
    return (cluster.directory / f"{recipe}.steps").stat().st_size - STEPS


def test_each_recipe_resumes_from_its_last_save_when_its_machine_dies(tmp_path: Path) -> None:
    with train_on_one_agent(tmp_path, held_after=SAVED_STEP) as cluster:
        cluster.set_up("join", cluster.token("agent"))

        def has_travelled(recipe: str) -> bool:
            instances = json.loads(cluster.run("job", "show", recipe, "--json"))["instances"]
            marked_ms = (tmp_path / f"{recipe}.0").stat().st_mtime * 1000
            copies = [instance["checkpoint"] for instance in instances]
            return all(copy["holders"] == 2 and copy["copied_at_ms"] > marked_ms for copy in copies)

        assert eventually(lambda: all(map(has_travelled, HEADINGS)), 180, every_s=1)
        cluster.kill(cluster.machines[1], "agent")
        kill_tasks_under(cluster.machines[1])
        done = {recipe: count_repeated_steps(cluster, recipe) + STEPS for recipe in HEADINGS}
        (tmp_path / "finish").touch()
        for recipe in HEADINGS:
            assert_same_model(cluster, recipe, tmp_path / "models")
            assert count_repeated_steps(cluster, recipe) <= done[recipe] - SAVED_STEP


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinedCluster]:
    """A cluster on which all recipes have gone through the same disturbances."""
    with train_on_one_agent(tmp_path_factory.mktemp("recipes"), held_after=110) as cluster:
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
        cluster.run("agent", "drain", second, "--deadline", "2m", "--wait", timeout_s=300)
        wait_for_attempt(cluster, 2)
        (cluster.directory / "finish").touch()
        yield cluster


@pytest.mark.parametrize("recipe", HEADINGS)
def test_a_recipe_loses_no_saved_work_and_ends_with_the_same_model(
    cluster: JoinedCluster, recipe: str, tmp_path: Path
) -> None:
    assert_same_model(cluster, recipe, tmp_path)
    attempts = json.loads(cluster.run("job", "attempts", recipe, "--json"))
    assert {"moved", "drained"} <= {attempt["reason"] for attempt in attempts}
    assert max(attempt["attempt"] for attempt in attempts) == 2  # The partition has cost none.
    repeated = count_repeated_steps(cluster, recipe)
    repeated_max = 2 * EPOCH_STEPS if recipe == "lightning" else 0
    assert 0 <= repeated <= repeated_max
