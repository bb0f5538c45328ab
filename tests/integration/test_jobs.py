"""Jobs run on real processes while leaders and agents are killed."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest

from tests.harness.cluster.local_cluster import StartCluster, invoke_on, trimast
from tests.harness.conditions import eventually
from trimast.jobs import ClusterError, Conflict, Job, JobFailed, Progress, submit
from trimast.jobs.connections import connect
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member, revive

COUNT = 120


def test_an_array_survives_killed_leaders_and_agents(quorum: ClusterFile) -> None:
    ledger = quorum.directory / "ledger"
    command = f'echo "$TRIMAST_TASK_NUMBER" | tee -a {ledger}; sleep 0.05'
    submitted = invoke_on(quorum, "submit", "--count", str(COUNT), "--", "sh", "-c", command)
    assert submitted.exit_code == 0, submitted.stderr
    for _ in range(2):
        leader = asyncio.run(leader_of(quorum, 20))
        kill_member(cluster_in(quorum.directory), leader.id)
        asyncio.run(revive(quorum.directory))
    kill_member(cluster_in(quorum.directory), quorum.agents[0].id)
    asyncio.run(revive(quorum.directory))
    waited = invoke_on(quorum, "job", "wait", "last")
    assert waited.exit_code == 0, waited.stdout + waited.stderr
    ran = Counter(map(int, ledger.read_text().split()))
    assert ran == Counter(range(COUNT)), "each instance ran exactly once"
    logs = invoke_on(quorum, "job", "logs", "last")
    assert logs.stdout.split() == [str(number) for number in range(COUNT)]


def test_a_command_prints_its_output_and_returns_its_exit_code(
    shared_cluster: ClusterFile,
) -> None:
    ran = trimast(shared_cluster, "run", "--", "sh", "-c", "echo out; echo err >&2; exit 3")
    assert (ran.stdout, ran.returncode) == ("out\n", 3)
    assert "err" in ran.stderr
    submitted = invoke_on(shared_cluster, "submit", "--cpus", "99", "--name", "big", "--", "true")
    assert (submitted.exit_code, submitted.stdout) == (0, "big\n")
    assert "no agent can ever run it" in submitted.stderr
    assert "no agent can ever run it" in invoke_on(shared_cluster, "explain", "job", "big").stdout


def test_jobs_from_python_and_over_http(shared_cluster: ClusterFile, tmp_path: Path) -> None:
    [master] = shared_cluster.masters
    job = submit("echo $TRIMAST_ITEM", items=["a", "b"], masters=shared_cluster.master_addresses)
    job.wait()
    assert job.outputs() == {0: b"a\n", 1: b"b\n"}
    description = {"name": "web", "command": "sleep 100", "service": True}
    for is_first in (True, False):  # Repeated requests change nothing.
        request = Request(f"http://{master.http}/v1/jobs", json.dumps(description).encode())
        with urlopen(request) as response:
            submitted = json.load(response)
            assert submitted.pop("index") == submitted.pop("modify_index") > 0
            assert submitted == {
                "name": "web",
                "version": 1,
                "is_changed": is_first,
                "warnings": [],
                "notes": [],
                "key": "web",
            }
    with urlopen(f"http://{master.http}/v1/jobs?completed=true") as response:
        states = {row["name"]: row["state"] for row in json.load(response)["items"]}
    assert states[job.name] == "done"
    assert states["web"] in {"waiting", "running"}
    with urlopen(Request(f"http://{master.http}/v1/jobs/web/cancel", method="POST")) as response:
        assert json.load(response) == {"name": "web", "is_changed": True, "item": ""}


def test_a_notebook_submits_jobs_and_reads_their_output(shared_cluster: ClusterFile) -> None:
    async def cell() -> Job:
        job = submit("echo $TRIMAST_TASK_NUMBER; test $TRIMAST_TASK_NUMBER = 0", count=2, **where)
        with pytest.raises(JobFailed, match=r"\.1: "):
            job.wait()
        return Job(job.name, job.masters)

    where: Any = {"masters": shared_cluster.master_addresses}
    job = asyncio.run(cell())
    assert job.progress == Progress("failed", count=2, done=1, running=0, waiting=0, failed=1)
    assert [(failure.number, failure.exit_code) for failure in job.failures] == [(1, 1)]
    assert (job[0].logs, job[1].logs) == ("0\n", "1\n")
    with pytest.raises(ClusterError, match="there is no job sweep"):
        Job("sweep", job.masters).cancel()


def test_a_service_is_reached_at_its_port(small_cluster: ClusterFile) -> None:
    serve = f"exec {sys.executable} -m http.server --bind 127.0.0.1 $PORT"
    described = ("--service", "--ports", "1", "--health", "/stdout", "--name", "web", "--clean")
    alone = ("--project", "none", "--requirements", "none")  # Do not build this checkout.
    submitted = invoke_on(
        small_cluster, "submit", *described, *alone, "--count", "2", "--", "sh", "-c", serve
    )
    assert submitted.exit_code == 0, submitted.stderr
    service = Job("web", tuple(small_cluster.master_addresses))
    try:
        assert eventually(lambda: len(_serving_ports(small_cluster)) == 2, retry_on=(OSError,))
    finally:
        service.cancel()
        connect(service.masters).wait([service.name])


def _serving_ports(cluster: ClusterFile) -> set[int]:
    """Return the ports of the instances. Raises OSError if one of them does not respond yet."""
    shown = json.loads(invoke_on(cluster, "job", "show", "web", "--json").stdout)
    ports: set[int] = set()
    for instance in shown.get("instances", ()):
        if instance.get("ports"):
            [port] = instance["ports"]
            with urlopen(f"http://127.0.0.1:{port}/stdout") as response:
                assert response.status == 200
            ports.add(port)
    return ports


@pytest.mark.long
def test_a_service_changes_to_a_new_version_without_an_outage(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=1)
    described = ("--service", "--name", "web", "--count", "2", "--update-min-healthy-time", "500ms")
    for version in ("1", "2"):
        command = ("sh", "-c", f"echo {version}; exec sleep 100")
        submitted = trimast(cluster, "submit", "--wait", *described, "--", *command)
        assert submitted.returncode == 0, submitted.stderr
        outputs: list[str] = []
        for _ in range(100):
            outputs = trimast(cluster, "job", "logs", "web").stdout.split()
            if outputs == [version] * 2:
                break
        assert outputs == [version] * 2
    assert "version 2\n" in trimast(cluster, "job", "show", "web").stdout


def test_files_that_a_job_brings_along_survive_the_leader(
    quorum: ClusterFile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "run.sh").write_text("cat data/$1")
    (tmp_path / "data").mkdir()
    for name in "01":
        (tmp_path / "data" / name).write_text(name)
    monkeypatch.chdir(tmp_path)
    masters = quorum.master_addresses
    first = submit("sleep 100", masters=masters)
    job = submit(
        ["sh", "run.sh", "{}"],
        count=2,
        files=["run.sh", "data/"],
        after=[f"{first.name}:any"],
        masters=masters,
    )
    kill_member(quorum, asyncio.run(leader_of(quorum, 20)).id)
    first.cancel()
    job.wait()
    assert job.outputs() == {0: b"0", 1: b"1"}


@pytest.mark.long
def test_results_are_found_after_a_job_has_finished(
    shared_cluster: ClusterFile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    command = "echo out-{}; echo {} > a.txt"
    job = submit(command, count=102, clean=True, masters=shared_cluster.master_addresses)
    job.wait()
    assert job.files("a.txt") == {number: b"%d\n" % number for number in range(102)}
    fetched = trimast(shared_cluster, "job", "fetch", job.name, str(tmp_path), "--file", "a.*")
    assert fetched.returncode == 0, fetched.stderr
    assert (tmp_path / "7" / "a.txt").read_text() == "7\n"
    tasks = json.loads(trimast(shared_cluster, "tasks", "--completed", "--json").stdout)
    ended = {row["id"] for row in tasks if row["name"].startswith(f"{job.name}.")}
    assert ended == {f"{job.name}.{number}.0" for number in range(102)}
    for task in (f"{job.name}.0.0", f"{job.name}.0", f"{job.name}.101.0"):
        number = task.split(".")[1]
        assert trimast(shared_cluster, "task", "logs", task).stdout == f"out-{number}\n"
        assert "a.txt" in trimast(shared_cluster, "task", "files", task).stdout


def test_tasks_of_a_local_cluster_run_in_the_directory_of_their_user(
    shared_cluster: ClusterFile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "simulate").write_text("#!/bin/sh\necho $1 in $PWD")
    (tmp_path / "simulate").chmod(0o755)
    monkeypatch.chdir(tmp_path)
    local = ("run", "--dir", str(shared_cluster.directory))
    assert trimast(shared_cluster, *local, "--", "./simulate", "1").stdout == f"1 in {tmp_path}\n"
    assert "/runs/" in trimast(shared_cluster, *local, "--clean", "--", "./simulate").stdout
    by_variable = trimast(shared_cluster, "run", "--", "./simulate", "2")
    assert by_variable.stdout == f"2 in {tmp_path}\n"


@pytest.mark.long
@pytest.mark.parametrize("fault", [signal.SIGSTOP, signal.SIGKILL], ids=["frozen", "killed"])
def test_a_program_outlives_the_leader_of_its_connection(
    start_cluster: StartCluster, tmp_path: Path, fault: signal.Signals
) -> None:
    cluster = start_cluster(masters=3, agents=1)
    masters, ledger = cluster.master_addresses, tmp_path / "ledger"
    waited = submit(f"until test -s {ledger}; do sleep 0.1; done", masters=masters)
    leader = asyncio.run(leader_of(cluster, 10)).id
    [process] = [each.process for each in cluster.masters if each.id == leader]
    assert process is not None
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(waited.wait, 60)
        assert waited.state in {"waiting", "running"}
        os.kill(process.pid, fault)
        try:
            submit(f"echo ran >> {ledger}", name="once", masters=masters).wait(60)
            waiting.result()
        finally:
            with suppress(ProcessLookupError):
                os.kill(process.pid, signal.SIGCONT)
    with pytest.raises(Conflict, match="trimast job forget once"):
        submit(f"echo ran >> {ledger}", name="once", masters=masters)
    assert ledger.read_text() == "ran\n"


def test_logs_follow_a_job_from_waiting_through_a_retry(
    shared_cluster: ClusterFile, tmp_path: Path
) -> None:
    masters, gate, tried = shared_cluster.master_addresses, tmp_path / "gate", tmp_path / "tried"
    first = submit(f"until test -e {gate}; do sleep 0.05; done", masters=masters)
    script = f"test -e {tried} && echo second || {{ echo first; touch {tried}; exit 1; }}"
    job = submit(script, after=[first.name], retries=1, masters=masters)
    http = shared_cluster.masters[0].http
    command = [sys.executable, "-m", "trimast.cli", "logs", "-f", job.name, "--master", http]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True) as follower:
        assert follower.stderr is not None
        said = follower.stderr.readline()
        gate.touch()
        assert "is waiting" in said
        output, errors = follower.communicate(timeout=60)
    assert (output, "different output" in errors) == ("first\nsecond\n", True)
    assert follower.returncode == 1
