"""A training run follows its checkpoint from agent to agent, with TLS and without a store."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.conditions import eventually
from trimast.cli.machines import directories
from trimast.cli.machines.startup import is_running

EMBEDDING_BYTES = 48 << 20
TRAINING = f"""
import math, os, pathlib, pickle, random, signal, sys, time

observer = pathlib.Path(sys.argv[1])
checkpoint = pathlib.Path(os.environ["TRIMAST_CHECKPOINT"])
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
step, weights, momentum, rng = 0, [0.0] * 8, [0.0] * 8, random.Random(1)
if (checkpoint / "state").exists():
    step, weights, momentum, rng = pickle.loads((checkpoint / "state").read_bytes())
else:
    (checkpoint / "embedding").write_bytes(rng.randbytes(1024) * {EMBEDDING_BYTES // 1024})
embedding = (checkpoint / "embedding").read_bytes()
pause_at = step + 100
while step < 3000 and not signal.sigpending():
    if not (observer / "finish").exists():
        time.sleep(0.01)
        if step == pause_at:
            continue
    x = [embedding[rng.randrange({EMBEDDING_BYTES})] / 128 - 1 for _ in weights]
    error = 1 / (1 + math.exp(-sum(w * v for w, v in zip(weights, x)))) - (x[0] > x[1])
    momentum = [0.9 * m + error * v for m, v in zip(momentum, x)]
    weights = [w - 0.01 * m for w, m in zip(weights, momentum)]
    with open(observer / "steps", "a") as steps:
        print(step, os.environ["MESOS_DIRECTORY"], file=steps)
    step += 1
(checkpoint / "state").write_bytes(pickle.dumps((step, weights, momentum, rng)))
print(weights)
"""
"""Logistic regression by SGD with momentum. It cannot finish before the test allows that."""


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[JoinedCluster]:
    monkeypatch.chdir(tmp_path)
    cluster = JoinedCluster(tmp_path, in_process=True)
    cluster.master_settings = {"preempt": True}
    cluster.agent_settings["resources"] = "cpus:1;mem:1024"
    try:
        cluster.set_up("init", "--cluster", "prod")
        for kind in ("master", "master", "agent", "agent"):
            cluster.set_up("join", cluster.token(kind))
        yield cluster
    finally:
        cluster.close()


class Training:
    """The job, as the log of its steps shows it."""

    def __init__(self, cluster: JoinedCluster) -> None:
        self.cluster = cluster
        self.sandbox = ""
        options = ("--name", "train", "--cpus", "1", "--mem", "512", "--checkpoint", "ckpt")
        cluster.run("submit", *options, "--", sys.executable, "-c", TRAINING, os.getcwd())
        (cluster.directory / "steps").touch()  # Earlier, it would look like data of the job.
        self.wait_for_next_attempt()

    def read_steps(self) -> list[list[str]]:
        lines = (self.cluster.directory / "steps").read_text().split("\n")[:-1]
        return [line.split() for line in lines]

    def wait_for_next_attempt(self) -> None:
        has_resumed = eventually(
            lambda: self.read_steps()[-1][1] != self.sandbox, retry_on=(IndexError,)
        )
        assert has_resumed, self.cluster.run("job", "attempts", "train")
        self.sandbox = self.read_steps()[-1][1]

    @property
    def machine(self) -> Path:
        return next(filter(Path(self.sandbox).is_relative_to, self.cluster.machines))

    def list_restored(self) -> set[Path]:
        pattern = "*/agent/*/slaves/*/frameworks/jobs/executors/*/runs/[0-9]*/ckpt/embedding"
        return set(self.cluster.directory.glob(pattern))

    def list_copies(self) -> set[int]:
        """Return the inodes with the largest file, in sandboxes, packs and checkpoints."""
        files = filter(Path.is_file, self.cluster.directory.glob("*/agent/data/[ps]*/**"))
        return {file.stat().st_ino for file in files if file.stat().st_size == EMBEDDING_BYTES}

    def freeze_in_transfer(self) -> Path:
        """Move the job until its former agent is frozen in the middle, and return that machine."""
        while not self._try_freeze():
            os.kill(self.cluster.pid(self.machine, "agent"), signal.SIGCONT)
            self.wait_for_next_attempt()
        return self.machine

    def _try_freeze(self) -> bool:
        earlier = self.list_restored()
        pid = self.cluster.pid(self.machine, "agent")
        self.cluster.run("job", "move", "train.0")
        assert eventually(lambda: bool(self.list_restored() - earlier), every_s=0.001)
        os.kill(pid, signal.SIGSTOP)
        [copy] = self.list_restored() - earlier
        return copy.stat().st_size < EMBEDDING_BYTES // 2


def train_undisturbed(directory: Path) -> str:
    directory.mkdir()
    (directory / "finish").touch()
    variables = {"TRIMAST_CHECKPOINT": str(directory), "MESOS_DIRECTORY": "here"}
    command = [sys.executable, "-c", TRAINING, str(directory)]
    return subprocess.check_output(command, env=variables, text=True)


def shut_down(cluster: JoinedCluster, machine: Path) -> None:
    os.kill(cluster.pid(machine, "agent"), signal.SIGUSR1)
    assert eventually(lambda: not is_running(directories.machine(machine, "agent")))


@pytest.mark.timeout(300)
@pytest.mark.parametrize("is_preempted", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_disturbed_training_run_repeats_no_step_and_ends_with_the_same_weights(
    cluster: JoinedCluster, tmp_path: Path, is_preempted: bool
) -> None:
    training = Training(cluster)
    cluster.run("job", "move", "train.0")
    training.wait_for_next_attempt()

    leader = cluster.leader()
    sender = training.freeze_in_transfer()
    cluster.kill(leader)
    cluster.restart(sender, "agent")
    training.wait_for_next_attempt()

    stopped = training.machine
    shut_down(cluster, stopped)
    training.wait_for_next_attempt()

    if is_preempted:  # A job must wait for a minute before it preempts another.
        cluster.run("submit", "--cpus", "1", "--priority", "50", "--wait", "--", "true")
        training.wait_for_next_attempt()

    # The next attempt can start only after the drained machine is gone.
    cluster.revive(stopped, "agent")
    cluster.run("job", "hold", "train")
    agent_id = Path(training.sandbox).parts[-7]
    cluster.run("agent", "drain", agent_id, "--deadline", "30s", "--wait")
    drained = training.machine
    cluster.kill(drained, "agent")
    cluster.run("job", "release", "train")
    training.wait_for_next_attempt()
    cluster.revive(drained, "agent")

    (tmp_path / "finish").touch()
    cluster.run("job", "wait", "train")
    *_, weights = cluster.run("logs", "train").splitlines(keepends=True)  # Each stop prints them.
    assert weights == train_undisturbed(tmp_path / "undisturbed")
    assert [int(step) for step, _ in training.read_steps()] == list(range(3000))
    attempts = json.loads(cluster.run("job", "attempts", "train", "--json"))
    reasons = {attempt["reason"] for attempt in attempts}
    assert reasons >= {"moved", "agent_stopped", "drained"}
    assert ("preempted" in reasons) is is_preempted
    cluster.run("job", "fetch", "train", "results")
    assert (tmp_path / "results/0/ckpt/embedding").stat().st_size == EMBEDDING_BYTES
    assert eventually(lambda: len(training.list_copies()) <= 2, retry_on=(FileNotFoundError,))
    assert eventually(lambda: not any(tmp_path.glob("*/agent/*/packs/.checkpoints/*")))


RANK = """
import os, pathlib, time
checkpoint = pathlib.Path("ckpt")
rank, attempt = os.environ["TRIMAST_TASK_NUMBER"], int(os.environ["TRIMAST_ATTEMPT"])
print(sorted(f"{path.name}={path.read_text()}" for path in checkpoint.iterdir()), flush=True)
if (checkpoint / "torn").exists():
    raise SystemExit("the checkpoint is torn")
if attempt < 2:
    (checkpoint / f"shard{rank}").write_text(str(attempt))
    (checkpoint / "log").write_text(rank)
    if (rank, attempt) == ("0", 1):
        (checkpoint / "torn").touch()
    print("saved", attempt, flush=True)
    time.sleep(300)
"""


def test_a_gang_resumes_with_all_shards_and_goes_back_behind_a_torn_save(
    cluster: JoinedCluster,
) -> None:
    options = ("--name", "gang", "--count", "2", "--gang", "--cpus", "1", "--checkpoint", "ckpt")
    cluster.run("submit", *options, "--", "python3", "-c", RANK)

    def read_logs(attempt: int) -> list[str]:
        return [cluster.run("task", "logs", f"gang.{rank}.{attempt}") for rank in range(2)]

    def have_saved(attempt: int) -> bool:
        return all(f"saved {attempt}" in output for output in read_logs(attempt))

    for attempt in range(2):
        assert eventually(partial(have_saved, attempt), retry_on=(AssertionError,))
        cluster.run("job", "restart", "gang")
    assert eventually(lambda: 'ended_at_ms": null' not in cluster.run("jobs", "--all", "--json"))
    cluster.run("job", "retry", "gang", "--from-attempt", "0")
    cluster.run("job", "wait", "gang")
    for attempt in (1, 3):
        for rank, output in enumerate(read_logs(attempt)):
            assert f"['log={rank}', 'shard0=0', 'shard1=0']" in output
    attempts = json.loads(cluster.run("job", "attempts", "gang.1", "--json"))
    notes = {attempt["attempt"]: attempt["resume_note"] for attempt in attempts}
    assert "each kept its own" in notes[1]
