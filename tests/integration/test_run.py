"""`trimast run` behaves like ssh, with real processes."""

import hashlib
import json
import os
import random
import select
import signal
import subprocess
import sys
import termios
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, WAIT_MAX_S, JoinedCluster
from trimast.agent.launcher.terminal import set_size
from trimast.jobs import JobFailed, submit
from trimast.local.cluster_file import ClusterFile

RUN = (sys.executable, "-P", "-m", "trimast.cli", "run")


def run(
    cluster: ClusterFile, directory: Path, *arguments: str, data: bytes = b""
) -> subprocess.CompletedProcess[bytes]:
    command = [*RUN, "--master", cluster.masters[0].http, *arguments]
    return subprocess.run(
        command, input=data, cwd=directory, capture_output=True, timeout=WAIT_MAX_S, check=False
    )


def test_input_reaches_the_task_and_its_output_file_in_the_current_directory(
    shared_cluster: ClusterFile, tmp_path: Path
) -> None:
    data = random.Random(0).randbytes(1_500_000)
    done = run(shared_cluster, tmp_path, "-o", "logs/out", "sh", "-c", "cat; exit 3", data=data)
    assert (done.returncode, done.stderr) == (3, b"")
    assert done.stdout == data == (tmp_path / "logs" / "out").read_bytes()


def test_a_run_names_the_files_that_it_has_written(
    shared_cluster: ClusterFile, tmp_path: Path
) -> None:
    (tmp_path / "input").touch()
    script = "cp input result; mkdir __pycache__; touch __pycache__/module.pyc"
    command = ("--file", "input", "sh", "-c", script)
    preview = run(shared_cluster, tmp_path, "--dry-run", *command)
    assert b"would be a new job" in preview.stdout
    done = run(shared_cluster, tmp_path, *command)
    assert b"the job wrote result; to copy here: trimast job fetch " in done.stderr


def test_an_output_file_is_opened_as_the_user_of_the_task(
    shared_cluster: ClusterFile, tmp_path: Path
) -> None:
    tmp_path.chmod(0o555)
    user = ("--user", "nobody") if os.geteuid() == 0 else ()
    done = run(shared_cluster, tmp_path, *user, "--output", str(tmp_path / "out"), "true")
    assert done.returncode == 1
    assert f"output file {tmp_path}/out: Permission denied".encode() in done.stderr
    assert b"must be allowed to write the file" in done.stderr


@pytest.mark.parametrize(("fields", "line"), [({"output": "out"}, "bad input"), ({}, "")])
def test_stdout_describes_a_failure_only_if_it_includes_stderr(
    shared_cluster: ClusterFile, fields: dict[str, Any], line: str
) -> None:
    masters = shared_cluster.master_addresses
    job = submit("echo bad input; exit 3", clean=True, masters=masters, **fields)
    with pytest.raises(JobFailed):
        job.wait()
    [attempt] = job.attempts
    assert attempt.last_error_line == line


def test_a_time_limit_is_named(shared_cluster: ClusterFile, tmp_path: Path) -> None:
    done = run(shared_cluster, tmp_path, "--time-limit", "100ms", "sleep", "60")
    assert done.returncode == 128 + signal.SIGTERM
    assert b"time limit" in done.stderr


def read_until(terminal: int, end: bytes) -> None:
    seen = b""
    while end not in seen:
        assert select.select([terminal], [], [], WAIT_MAX_S)[0], seen
        seen += os.read(terminal, 4096)


def test_a_terminal_passes_its_size_and_all_keys(shared_cluster: ClusterFile) -> None:
    terminal, end = os.openpty()
    set_size(terminal, 7, 70)
    mode = termios.tcgetattr(end)
    line = "trap 'exit 5' INT; trap 'stty size' WINCH; stty size; while :; do read x; done"
    command = [*RUN, "--dir", str(shared_cluster.directory), "--tty", "sh", "-c", line]
    with subprocess.Popen(command, stdin=end, stdout=end, stderr=end) as process:
        try:
            read_until(terminal, b"7 70")
            set_size(terminal, 9, 90)
            read_until(terminal, b"9 90")
            os.write(terminal, b"\x03")
            assert process.wait(WAIT_MAX_S) == 5
            assert termios.tcgetattr(end) == mode
        finally:
            process.terminate()
            os.close(terminal)
            os.close(end)


@pytest.mark.long
def test_output_beyond_the_size_of_the_logs_is_complete(
    shared_cluster: ClusterFile, tmp_path: Path
) -> None:
    done = run(shared_cluster, tmp_path, "sh", "-c", "read x; head -c 200M /dev/zero", data=b"\n")
    assert (done.returncode, len(done.stdout)) == (0, 200 << 20)


@pytest.fixture
def joined(tmp_path: Path) -> Iterator[JoinedCluster]:
    cluster = JoinedCluster(tmp_path)
    try:
        for_masters, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        for token in (for_masters, for_masters, for_agents):
            cluster.set_up("join", token)
        cluster.log_in("ann", "developer")
        yield cluster
    finally:
        cluster.close()


@pytest.mark.long
def test_the_input_of_a_developer_survives_a_failover_an_agent_restart_and_a_drain(
    joined: JoinedCluster,
) -> None:
    parts = [f"part {number}\n" * 10_000 for number in range(4)]
    with joined.begin("run", "sh", "-c", "echo began; sha256sum", user="ann") as process:
        try:
            assert process.stdin is not None
            assert process.stdout is not None
            assert process.stdout.readline() == "began\n"
            process.stdin.write(parts[0])
            joined.restart_leader()
            process.stdin.write(parts[1])
            joined.restart(joined.machines[-1], "agent")
            process.stdin.write(parts[2])
            [agent] = json.loads(joined.run("agents", "--json"))
            joined.run("agent", "drain", agent["id"], "--deadline", "1ms", "--wait")
            joined.run("agent", "activate", agent["id"])
            out, err = process.communicate(parts[3], WAIT_MAX_S)
        except BrokenPipeError:
            assert process.stderr is not None
            pytest.fail(f"the client has exited: {process.stderr.read()}")
        finally:
            process.terminate()
    assert out.split()[0] == hashlib.sha256("".join(parts).encode()).hexdigest()
    assert "its agent was drained" in err
