"""A program with workers saves when it is moved, and finds its checkpoint at the same path."""

import json
import os
import signal
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import psutil
import pytest

from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.conditions import eventually
from trimast.local.processes import keepers_under, servers_under

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root has uids and mounts for tasks")

PROGRAM = """
import json, os, pathlib, signal, subprocess, sys, time

state = pathlib.Path("ckpt/paths")
paths = [os.path.realpath(state), os.environ["TRIMAST_CHECKPOINT"], os.path.expanduser("~")]
if state.exists():
    print(json.dumps([json.loads(state.read_text()), paths]))
    sys.exit()
worker = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print("up")
signal.sigwait([signal.SIGTERM])
assert worker.communicate(b"last batch")[0] == b"last batch"
state.write_text(json.dumps(paths))
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[JoinedCluster]:
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)  # Tasks have other users.
        cluster = JoinedCluster(Path(directory), separates_users=True, in_process=True)
        with closing(cluster):
            cluster.set_up("init", "--cluster", "prod")
            cluster.set_up("join", cluster.token("agent"))
            yield cluster
        assert eventually(lambda: not any(servers_under(cluster.directory)))


def start(cluster: JoinedCluster, name: str, line: str) -> None:
    command = ("sh", "-c", line, PROGRAM)
    cluster.run("submit", "--name", name, "--checkpoint", "ckpt", "--", *command)
    assert eventually(lambda: "up" in cluster.run("logs", name), retry_on=(AssertionError,))
    # The agent may not have recorded the start yet, and then keeps no checkpoint.
    assert eventually(lambda: read_state(cluster, name) == "running")


def read_state(cluster: JoinedCluster, name: str) -> str:
    [instance] = json.loads(cluster.run("job", "show", name, "--json"))["instances"]
    return str(instance["state"])


def assert_resumes_at_the_same_paths(cluster: JoinedCluster, name: str) -> None:
    def read_paths() -> list[list[str]]:
        up, paths = cluster.run("logs", name).splitlines()
        assert up == "up"
        return list(json.loads(paths))

    assert eventually(lambda: bool(read_paths()), retry_on=(AssertionError, ValueError))
    before, after = read_paths()
    assert before == after


def test_a_moved_program_saves_with_its_worker_and_resumes_at_the_same_paths(
    cluster: JoinedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    start(cluster, "moved", '/usr/bin/python3 -c "$0"; exit')
    assert cluster.run("task", "exec", "moved.0", "--", "pwd") == "/run/trimast-sandbox\n"
    cluster.run("job", "restart", "moved")
    assert_resumes_at_the_same_paths(cluster, "moved")


@pytest.mark.parametrize("is_rebooted", [False, True])
def test_an_unannounced_shutdown_keeps_the_checkpoint(
    cluster: JoinedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_rebooted: bool
) -> None:
    monkeypatch.chdir(tmp_path)
    name = f"shutdown-{is_rebooted:d}"
    start(cluster, name, 'exec /usr/bin/python3 -c "$0"')
    machine = cluster.machines[1]
    [keeper] = (psutil.Process(process.pid) for process in keepers_under(machine))
    [launcher] = keeper.children()
    [relay] = launcher.children()
    [task] = relay.children()
    cluster.kill(machine, "agent")
    for process in (keeper, launcher, relay, task):
        process.send_signal(signal.SIGTERM)
    assert eventually(lambda: not any(keepers_under(machine)))
    if is_rebooted:
        [incarnation] = machine.glob("agent/**/incarnation*")
        stored, _fingerprint = json.loads(incarnation.read_text())
        incarnation.write_text(json.dumps([stored, "an earlier boot"]))
    cluster.revive(machine, "agent")
    assert_resumes_at_the_same_paths(cluster, name)
