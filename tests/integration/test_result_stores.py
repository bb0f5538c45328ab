"""Results outlive their agents in a store, on a cluster with certificates and several users."""

import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.conditions import eventually
from tests.harness.faults.small_disks import fill_up, needs_small_disks, small_disk
from tests.harness.programs.s3_server import BUCKET, FlakyProxy, flaky_s3
from trimast.cli.machines import directories
from trimast.jobs import submit as submit_job
from trimast.local.processes import keepers_under, launchers_under, stop

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
STORE = f"s3://{BUCKET}/team"
COUNT = 1_000


@pytest.fixture(scope="module")
def s3() -> Iterator[FlakyProxy]:
    with flaky_s3() as proxy, pytest.MonkeyPatch.context() as patch:
        for name, value in proxy.environment.items():
            patch.setenv(name, value)
        yield proxy


@pytest.fixture(scope="module")
def cluster(s3: FlakyProxy) -> Iterator[JoinedCluster]:
    """Three masters and two agents. The last test deletes the agents."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        directory.chmod(0o755)
        cluster = JoinedCluster(directory)
        stack.callback(cluster.close)
        for_masters, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        for token in (for_masters, for_masters, for_agents, for_agents):
            cluster.set_up("join", token)
        for user in ("ann", "bob"):
            cluster.log_in(user, "developer")
        yield cluster


def agents_of(cluster: JoinedCluster) -> list[Path]:
    return cluster.machines[3:]


def row_of(cluster: JoinedCluster, name: str) -> Any:
    return json.loads(cluster.run("job", "show", name, "--json", user="ann"))["job"]


def run(cluster: JoinedCluster, options: str, script: str, user: str = "ann", code: int = 0) -> str:
    return cluster.run("run", *options.split(), "--", "sh", "-c", script, user=user, code=code)


def submit(cluster: JoinedCluster, options: str, script: str, code: int) -> str:
    command = ("submit", "--wait", *options.split(), "--", "sh", "-c", script)
    return cluster.run(*command, user="ann", code=code)


def fail_start(cluster: JoinedCluster, name: str, store: str) -> str:
    """Submit a job with an unusable store, and return why it has not started."""
    submit(cluster, f"--name {name} --results {store}", "echo 42", code=1)
    [attempt] = json.loads(cluster.run("job", "attempts", name, "--json", user="ann"))
    assert attempt["reason"] == "never_started"
    return str(attempt["message"])


def fail_upload(
    cluster: JoinedCluster, name: str, store: str, break_store: Callable[[], object]
) -> str:
    """Break the store while a command runs that succeeds, and return why its job has failed."""
    gate = cluster.directory / f"{name}.gate"
    script = f"touch {gate}; while [ -e {gate} ]; do sleep 0.1; done; seq 10000"
    cluster.run("submit", "--name", name, "--results", store, "--", "sh", "-c", script, user="ann")
    assert eventually(gate.exists)
    break_store()
    gate.unlink()
    assert eventually(lambda: row_of(cluster, name)["ended_at_ms"] is not None)
    [attempt] = json.loads(cluster.run("job", "attempts", name, "--json", user="ann"))
    assert (attempt["reason"], attempt["exit_code"]) == ("upload_failed", 0)
    assert (row_of(cluster, name)["state"], attempt["is_stored"]) == ("failed", False)
    return str(attempt["message"])


def test_a_local_cluster_uses_its_default_store(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    (store := tmp_path / "store").mkdir()
    local = start_cluster(masters=1, settings=f'[master]\nresults = "file://{store}"\n')
    masters = ",".join(local.master_addresses)
    parts = submit_job("echo {} > n", name="parts", count=2, outputs=["n"], masters=masters)
    total = submit_job(
        "cat inputs/parts/*/n", input_from=["parts"], results="none", masters=masters
    )
    total.wait()
    assert total.outputs() == {0: b"0\n1\n"}
    assert [each.name.partition(".")[0] for each in store.glob("*/*")] == [parts.name]


@pytest.mark.parametrize("kind", ["s3", "file"])
def test_a_job_takes_the_results_of_another_of_the_same_user(
    cluster: JoinedCluster, kind: str
) -> None:
    store = STORE
    if kind == "file":
        (shared := cluster.directory / "shared").mkdir()
        shared.chmod(0o1777)
        store = f"file://{shared}"
    name, options = f"{kind}-parts", f"--count 3 --results {store} --outputs out/"
    script = "mkdir out; yes {} | head -c 12000000 > 'out/50% a'; touch scratch; echo {}"
    cluster.run("submit", "--name", name, *options.split(), "--", "sh", "-c", script, user="ann")

    found = run(cluster, f"--input-from {name}", "cd inputs/*; cat */stdout */out/* | wc -c; ls 2")

    assert found.split() == ["36000006", "out", "stderr", "stdout"]
    uri = f"{row_of(cluster, name)['results']}/1/0/stdout"
    assert run(cluster, "--uri " + uri.replace("/stdout", ".manifest.json"), "ls *.json")
    assert "belongs to another user" in run(cluster, f"--input-from ann/{name}", ":", "bob", code=2)
    uri = uri.replace("stdout", "out/x")
    assert "a result of another user" in run(cluster, f"--uri {uri}", ":", "bob", code=1)
    assert "there is no such file" in run(cluster, f"--uri {uri}", ":", code=1)


@pytest.mark.parametrize("kind", ["s3", "file"])
def test_a_forgotten_job_is_read_from_its_store_alone(
    cluster: JoinedCluster, kind: str, tmp_path: Path
) -> None:
    store = STORE
    if kind == "file":
        archive = cluster.directory / "archive"
        archive.mkdir()
        store = f"file://{archive}"
    name = f"{kind}-old"
    submit(cluster, f"--name {name} --count 65 --results {store}", "echo {}", code=0)
    cluster.run("job", "forget", name, user="ann")
    cluster.restart_leader()
    assert "--results URL" in cluster.run("job", "fetch", name, user="ann", code=1)
    alone = ("--results", store, "--master", "127.0.0.1:1")
    cluster.run("job", "fetch", name, str(tmp_path), *alone, user="ann")
    for number in range(65):
        assert (tmp_path / str(number) / "stdout").read_text() == f"{number}\n"


def test_the_list_of_attempts_says_which_are_stored(cluster: JoinedCluster) -> None:
    submit(cluster, f"--name listed --results {STORE}", "true", code=0)
    fail_start(cluster, "unlisted", "s3://other")
    for name, expected in (("listed", "yes"), ("unlisted", "no")):
        header, row = cluster.run("job", "attempts", name, user="ann").splitlines()
        assert dict(zip(header.split(), row.split(), strict=False))["stored"] == expected


def test_a_missing_output_fails_the_attempt(cluster: JoinedCluster) -> None:
    message = submit(
        cluster, "--name lazy --outputs model.pt", "ln -s /etc/passwd model.pt", code=1
    )
    assert "no file in its sandbox matches the output 'model.pt'" in message
    table = cluster.run("job", "attempts", "lazy", user="ann")
    assert "output_missing" in table
    [attempt] = json.loads(cluster.run("job", "attempts", "lazy", "--json", user="ann"))
    assert attempt["message"] in table


@needs_small_disks
def test_a_directory_that_cannot_be_written_fails_the_attempt(cluster: JoinedCluster) -> None:
    disk = cluster.directory / "disk"
    restart_agents(cluster, "upload_timeout_ms = 4000")
    assert "create the directory, or mount it" in fail_start(cluster, "absent", f"file://{disk}")
    disk.mkdir(0o755)
    assert "--result-stores" in fail_start(cluster, "closed", f"file://{disk} --user nobody")
    assert not os.listdir(disk)
    submit(cluster, f"--results file://{disk}", "echo 42", code=0)
    with small_disk(disk, 1):
        message = fail_upload(cluster, "full", f"file://{disk}", partial(fill_up, disk))
        assert "no space left on device" in message
        subprocess.run(["mount", "-o", "remount,ro", disk], check=True)
        assert "read-only file system" in fail_start(cluster, "fixed", f"file://{disk}")


def restart_agents(cluster: JoinedCluster, setting: str = "") -> None:
    """Restart the agents with this process's environment, and with this as their only addition."""
    for machine in agents_of(cluster):
        settings = directories.machine(machine, "agent").settings
        lines = [each for each in settings.read_text().splitlines() if "upload_" not in each]
        settings.write_text("\n".join([*lines, setting, ""]))
        cluster.restart(machine, "agent")


def test_a_bucket_that_cannot_be_written_fails_the_attempt(
    cluster: JoinedCluster, s3: FlakyProxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    restart_agents(cluster, "upload_timeout_ms = 8000")
    assert "the bucket does not exist" in fail_start(cluster, "no-bucket", "s3://other")
    for fault, reason in (
        ("full", "507 Insufficient Storage, StorageFull"),
        ("read-only", "access is denied (403 Forbidden, AccessDenied)"),
        ("hanging", "it has not responded for 8 s"),
    ):
        break_store = partial(setattr, s3, "fault", fault)
        assert reason in fail_upload(cluster, f"s3-{fault}", STORE, break_store)
        s3.fault = ""
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "wrong")
    restart_agents(cluster)
    assert "InvalidAccessKeyId); check the credentials" in fail_start(cluster, "key", STORE)


def test_all_results_outlive_killed_processes_and_deleted_agents(
    cluster: JoinedCluster, s3: FlakyProxy, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    s3.fault = ""
    restart_agents(cluster)
    submit(cluster, f"--name bad --results {STORE}", "echo oops; exit 3", code=3)
    options = f"--name all --count {COUNT} --results {STORE} --outputs n.txt --retries 3"
    script = "seq {} > n.txt; echo {}"
    cluster.run("submit", *options.split(), "--", "sh", "-c", script, user="ann")
    for step in range(1, 9):
        assert eventually(lambda: row_of(cluster, "all")["done"] >= step * COUNT // 12)  # noqa: B023
        if step % 3:
            cluster.restart(agents_of(cluster)[step % 2], "agent")
        else:
            cluster.restart_leader()
    assert row_of(cluster, "all")["state"] == "running"
    assert eventually(lambda: row_of(cluster, "all")["ended_at_ms"] is not None, within_s=300)
    assert row_of(cluster, "all")["done"] == COUNT

    for machine in agents_of(cluster):
        cluster.kill(machine, "agent")
        stop([*launchers_under(machine), *keepers_under(machine)], 5)
        shutil.rmtree(machine)

    expected = "".join(f"{number}\n" for number in range(COUNT))
    assert cluster.run("logs", "all", user="ann", timeout_s=300) == expected
    cluster.run("job", "fetch", "all", str(tmp_path), "--file", "n.txt", user="ann", timeout_s=300)
    for number in range(COUNT):
        lines = (tmp_path / str(number) / "n.txt").read_text().split()
        assert lines == [str(each + 1) for each in range(number)]
    assert cluster.run("logs", "-f", "all.7", user="ann") == "7\n"
    assert cluster.run("logs", "bad", user="ann") == "oops\n"
    program = "from trimast.jobs import Job; print(Job('all')[5].logs, end='')"
    assert cluster.python(program, user="ann") == "5\n"
    with cluster.begin("job", "wait", "bad", user="ann") as waiting:
        waiting.communicate()
        assert waiting.returncode == 3

    assert eventually(lambda: '"active"' not in cluster.run("agents", "--json"), within_s=120)
    attempts = json.loads(cluster.run("job", "attempts", "all.3", "--json", user="ann"))
    attempt = attempts[-1]["attempt"]
    path = row_of(cluster, "all")["results"].removeprefix("s3:/")
    assert s3.forward("PUT", f"{path}/3/{attempt}/stdout", b"4\n")[0] == 200
    message = cluster.run("logs", "all.3", user="ann", code=1)
    assert "stdout does not match its checksum" in message
    assert "job retry --lost" in message
    monkeypatch.setitem(os.environ, "AWS_ACCESS_KEY_ID", "wrong")
    message = cluster.run("logs", "all", user="ann", code=1)
    assert "check the credentials" in message
    assert "--lost" not in message
