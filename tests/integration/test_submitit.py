"""The real submitit and Hydra run calls and sweeps through their own discovery of plugins."""

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.conditions import eventually
from tests.harness.faults.dead_machine import kill_machine
from trimast import jobs
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member, revive

# The tests of pools install Slurm, which submitit would prefer.
WITHOUT_SLURM = "import submitit; submitit.SlurmExecutor.affinity = lambda: -1\n"
PRELUDE = (
    WITHOUT_SLURM
    + """
import os, subprocess, sys, time
from pathlib import Path
from trimast import jobs

executor = submitit.AutoExecutor("logs/%j")
assert executor.cluster == "trimast"

def wait_for(name):
    while not Path(name).exists():
        time.sleep(0.05)

def expect(text, job):
    assert text in str(job.exception()), job.exception()
"""
)
CALLS = """
executor.update_parameters(name="my_calls.1", trimast_max_parallel=2, slurm_partition="ignored")
array = executor.map_array(lambda x: print("got", x) or 6 // x, [1, 0, 3])
assert [array[0].result(), array[2].result()] == [6, 2]
expect("ZeroDivisionError", array[1])
assert "got 3" in array[2].stdout()
assert [job.progress.count for job in jobs.list_jobs(completed=True)] == [3]

first, second = executor.map_array(time.sleep, [600, 600])
first.cancel()
expect("CANCELLED", first)
assert not second.done()
second.cancel()
expect("CANCELLED", second)

expect("signalled", executor.submit(lambda: os.kill(os.getpid(), 9)))
executor.update_parameters(mem_gb=0.2)
expect("out_of_memory", executor.submit(lambda: len(b"x" * 2**30)))

executor = submitit.AutoExecutor("logs")
executor.update_parameters(tasks_per_node=2)
gang = executor.submit(lambda: (submitit.JobEnvironment().global_rank, os.environ["TRIMAST_CPUS"]))
assert gang.results() == [(0, "1"), (1, "1")]
"""
SHOW_SIZE = """
import os

def show_size(*_):
    assert not any(name.startswith("SLURM_") for name in os.environ)
    return [os.environ[name] for name in ("TRIMAST_GPUS", "TRIMAST_MEMORY_MIB", "GREETING")]
"""
SLURM_PARAMETERS = """
executor.update_parameters(slurm_gres="gpu:1", slurm_mem="300M", slurm_setup=["export GREETING={}"])
assert [call.result() for call in executor.map_array(show_size, "ab")] == [["0", "300", "{}"]] * 2
executor.update_parameters(slurm_nodelist="a")
try:
    executor.submit(show_size)
except ValueError as error:
    assert "slurm_nodelist=" in str(error) and "is not supported" in str(error)
else:
    sys.exit("slurm_nodelist was ignored")
"""
SLURM_SWEEP = """
import hydra

@hydra.main()
def main(config):
    assert show_size() == ["0", "400", "hello"]

main()
"""
CHECKPOINTS = """
class Counter(submitit.helpers.Checkpointable):
    starts = 0

    def __call__(self, needed):
        self.starts += 1
        print("start", self.starts)
        Path(f"started-{needed}").touch()
        if self.starts < needed:
            time.sleep(600)
        return self.starts

def plain():
    if not Path("plain").exists():
        Path("plain").touch()
        time.sleep(600)
    return "again"

def trimast(*arguments):
    subprocess.run([sys.executable, "-m", "trimast.cli", *arguments], check=True)

executor.update_parameters(timeout_min=5)
counter, other = executor.submit(Counter(), 2), executor.submit(plain)
wait_for("started-2"), wait_for("plain")
trimast("agent", "drain", AGENT, "--deadline", "30s", "--wait")
trimast("agent", "activate", AGENT)
assert (counter.result(), other.result()) == (2, "again")
assert "start 1" in counter.stdout() and "start 2" in counter.stdout()

executor = submitit.AutoExecutor("logs", trimast_max_num_timeout=1)
executor.update_parameters(trimast_time_limit="8s")
twice, often = executor.map_array(Counter(), [2, 3])
limited = executor.submit(time.sleep, 600)
assert twice.result() == 2
expect("time_limit", often), expect("time_limit", limited)

from trimast.submitit import TrimastExecutor

executor = TrimastExecutor("logs")
executor.update_parameters(timeout_min=0.1)
twice, limited = executor.submit(Counter(), 2), executor.submit(time.sleep, 600)
assert twice.result() == 2
expect("timed-out and not checkpointable", limited)
"""
SWEEP = """
import os, time, hydra
from pathlib import Path

@hydra.main()
def main(config):
    with open("starts", "a") as starts:
        print(config.x, os.environ["MESOS_SANDBOX"], file=starts)
    while not Path("gate").exists():
        time.sleep(0.1)
    Path(f"result-{config.x}").write_text(str(config.x**2))

main()
"""
RUNS = 12

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


def start(
    cluster: ClusterFile, directory: Path, program: str, *more: str
) -> subprocess.Popen[bytes]:
    (directory / "program.py").write_text(program)
    environment = os.environ | {"TRIMAST_MASTERS": ",".join(cluster.master_addresses)}
    return subprocess.Popen([sys.executable, "program.py", *more], cwd=directory, env=environment)


def start_sweep(cluster: ClusterFile, directory: Path, running: int) -> subprocess.Popen[bytes]:
    options = ("hydra/launcher=trimast", "hydra.launcher.lost_after=5s", f"+x=range({RUNS})")
    (directory / "starts").touch()
    sweep = start(cluster, directory, SWEEP, "--multirun", *options)
    eventually(lambda: len(read_starts(directory)) == running or sweep.poll() is not None, 120)
    assert len(read_starts(directory)) == running
    return sweep


def read_starts(directory: Path) -> list[list[str]]:
    return [line.split() for line in (directory / "starts").read_text().splitlines()]


def test_trimast_is_not_chosen_without_a_cluster(tmp_path: Path) -> None:
    program = WITHOUT_SLURM + "assert submitit.AutoExecutor('logs').cluster == 'local'"
    environment = {"HOME": str(tmp_path), "TRIMAST_CLUSTERS": str(tmp_path)}
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, env=environment, check=True)


def test_calls_return_their_results_or_the_reason_why_they_have_none(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    assert start(start_cluster(masters=1), tmp_path, PRELUDE + CALLS).wait() == 0


def test_parameters_for_slurm_are_translated_or_refused(
    gpu_cluster: ClusterFile, tmp_path: Path
) -> None:
    assert start(gpu_cluster, tmp_path, PRELUDE + SHOW_SIZE + SLURM_PARAMETERS).wait() == 0
    settings = ("gres=gpu:1", "mem_per_gpu=400M", "setup=['export GREETING=hello']")
    options = ["hydra/launcher=trimast", *(f"hydra.launcher.{setting}" for setting in settings)]
    assert start(gpu_cluster, tmp_path, SHOW_SIZE + SLURM_SWEEP, "--multirun", *options).wait() == 0


def test_a_sweep_runs_with_the_python_of_its_launcher(
    shared_cluster: ClusterFile, tmp_path: Path
) -> None:
    python = tmp_path / "python"
    python.write_text(f'#!/bin/sh\ntouch {tmp_path}/used\nexec {sys.executable} "$@"\n')
    python.chmod(0o755)
    program = "import hydra\nhydra.main()(lambda config: None)()"
    options = ("--multirun", "hydra/launcher=trimast", f"hydra.launcher.python={python}")
    assert start(shared_cluster, tmp_path, program, *options).wait() == 0
    assert (tmp_path / "used").exists()


def test_calls_resume_from_checkpoints_after_a_drain_and_a_time_limit(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=1)
    probe = jobs.submit(["true"], masters=cluster.master_addresses)
    probe.wait()
    program = f"{PRELUDE}AGENT = {probe.attempts[0].agent_id!r}{CHECKPOINTS}"
    assert start(cluster, tmp_path, program).wait() == 0


def test_only_the_runs_of_a_dead_machine_are_repeated_in_a_sweep_that_loses_two_leaders(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=3, agents=3, resources="cpus:1;mem:1024")
    sweep = start_sweep(cluster, tmp_path, running=3)
    kill_member(cluster, asyncio.run(leader_of(cluster, 20)).id)
    asyncio.run(revive(cluster.directory))
    lost, sandbox = read_starts(tmp_path)[0]
    kill_machine(cluster_in(cluster.directory), Path(sandbox))
    (tmp_path / "gate").touch()
    assert eventually(lambda: len(read_starts(tmp_path)) > 4)
    kill_member(cluster_in(cluster.directory), asyncio.run(leader_of(cluster, 20)).id)

    assert sweep.wait() == 0
    assert sorted(int(x) for x, _ in read_starts(tmp_path)) == sorted([*range(RUNS), int(lost)])
    assert all((tmp_path / f"result-{x}").read_text() == str(x * x) for x in range(RUNS))
    [job] = jobs.list_jobs(masters=cluster.master_addresses, completed=True)
    job.wait(60)
    asyncio.run(revive(cluster.directory))


def test_an_interrupted_sweep_cancels_its_runs(start_cluster: StartCluster, tmp_path: Path) -> None:
    cluster = start_cluster(masters=1, resources="cpus:2;mem:1024")
    sweep = start_sweep(cluster, tmp_path, running=2)
    sweep.send_signal(signal.SIGINT)
    assert sweep.wait() != 0
    [job] = jobs.list_jobs(masters=cluster.master_addresses, completed=True)
    with pytest.raises(jobs.JobFailed, match="the sweep was interrupted"):
        job.wait(20)
    assert (job.progress.running, len(read_starts(tmp_path))) == (0, 2)


FAILING = """
import hydra

@hydra.main()
def main(config):
    raise [ValueError, KeyError][config.x]("bad")

main()
"""


def test_failures_of_a_hydra_program_are_told_apart(
    shared_cluster: ClusterFile, tmp_path: Path
) -> None:
    (tmp_path / "program.py").write_text(FAILING)
    command = [sys.executable, "program.py", "+x={}"]
    masters = shared_cluster.master_addresses
    job = jobs.submit(command, items=["0", "1"], cwd=str(tmp_path), masters=masters)
    with pytest.raises(jobs.JobFailed):
        job.wait()
    lines = {attempt.last_error_line for attempt in job.attempts}
    assert lines == {"ValueError: bad", "KeyError: 'bad'"}


CHILDREN = """
import multiprocessing

class Parent:
    is_resumed = False

    def __call__(self, kind):
        if self.is_resumed:
            return kind
        if kind == "pool":
            with multiprocessing.get_context("fork").Pool(3) as pool:
                Path("pool-0").touch()
                pool.map(time.sleep, [600] * 3)
        rank = submitit.JobEnvironment().global_rank
        subprocess.run(f"touch {kind}-{rank}; sleep 600", shell=True, check=True)

    def checkpoint(self, kind):
        with open("checkpoints", "a") as checkpoints:
            print(kind, file=checkpoints)
        self.is_resumed = True
        return submitit.helpers.DelayedSubmission(self, kind)

pool = executor.submit(Parent(), "pool")
executor.update_parameters(tasks_per_node=2)
gang = executor.submit(Parent(), "gang")
wait_for("pool-0"), wait_for("gang-0"), wait_for("gang-1")
restart = [sys.executable, "-m", "trimast.cli", "job", "restart", pool.job_id, gang.job_id]
subprocess.run(restart, check=True)
assert (pool.result(), gang.results()) == ("pool", ["gang", "gang"])
assert sorted(Path("checkpoints").read_text().split()) == ["gang", "pool"]
"""


def test_calls_with_child_processes_checkpoint_once_and_resume(
    shared_cluster: ClusterFile, tmp_path: Path
) -> None:
    assert start(shared_cluster, tmp_path, PRELUDE + CHILDREN).wait() == 0
