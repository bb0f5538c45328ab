"""The real Snakemake runs workflows with `--executor trimast`."""

import asyncio
import os
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil
import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.conditions import eventually
from tests.harness.other_user import NOBODY, skip_unless_root
from trimast import jobs
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member, revive

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

STEPS = 64
WAIT_S = 200


class Run:
    """A Snakemake process."""

    def __init__(self, process: subprocess.Popen[bytes], log: Path) -> None:
        self.process = process
        self.log = log

    def finish(self, code: int = 0) -> str:
        assert self.process.wait(WAIT_S) == code, self.log.read_text()
        return self.log.read_text()

    def wait_for(self, *paths: Path) -> None:
        eventually(lambda: all(map(Path.exists, paths)) or self.process.poll() is not None, WAIT_S)
        assert all(map(Path.exists, paths)), self.log.read_text()


@contextmanager
def snakemake(
    cluster: ClusterFile | dict[str, str],
    directory: Path,
    rules: str,
    *options: str,
    umask: int = 0o022,
) -> Iterator[Run]:
    """Start a workflow on a local cluster, or on the cluster that some variables select."""
    if isinstance(cluster, ClusterFile):
        cluster = {"TRIMAST_MASTERS": ",".join(cluster.master_addresses)}
    (directory / "Snakefile").write_text(rules)
    log = directory / "snakemake.log"
    with (
        log.open("w") as file,
        subprocess.Popen(
            [sys.executable, "-m", "snakemake", "--executor", "trimast", "--jobs", "8", *options],
            env={"PATH": os.environ["PATH"], "HOME": str(directory / "home"), **cluster},
            cwd=directory,
            stdout=file,
            stderr=file,
            umask=umask,
        ) as process,
    ):
        try:
            yield Run(process, log)
        finally:
            process.kill()


def assert_nothing_runs(cluster: ClusterFile, directory: Path) -> None:
    assert jobs.list_jobs(masters=cluster.master_addresses) == []
    assert [p for p in psutil.process_iter(["cwd"]) if p.info["cwd"] == str(directory)] == []


@pytest.fixture
def work(tmp_path: Path) -> Path:
    directory = tmp_path / "a workflow"
    directory.mkdir()
    return directory


SIZES = """
workdir: "inner"
envvars: "GREETING"
SHOW = "echo {threads} $TRIMAST_CPUS ${{TRIMAST_MEMORY_LIMIT_MIB:-none}} $GREETING > {output}"
rule all:
    input: "large", "tiny", "plain", "slurm"
rule large:
    output: "large"
    threads: 2
    resources: mem="1GB", runtime="2h", gpu=1, trimast_priority=7, trimast_role="own"
    shell: SHOW
rule tiny:
    output: "tiny"
    resources: mem_mb=1
    shell: SHOW
rule slurm:
    output: "slurm"
    resources: cpus_per_task=3, mem_mb_per_cpu=200, gres="gpu:1", slurm_partition="short"
    shell: "echo $TRIMAST_CPUS $TRIMAST_MEMORY_LIMIT_MIB $TRIMAST_GPUS > {output}"
rule plain:
    output: "plain"
    shell: SHOW
"""


def test_steps_get_their_resources_and_need_not_name_memory(
    gpu_cluster: ClusterFile, work: Path
) -> None:
    variables = {"TRIMAST_MASTERS": gpu_cluster.master_addresses[0], "GREETING": "it's"}
    with snakemake(variables, work, SIZES, "--trimast-role", "flows") as run:
        run.finish()
    assert (work / "inner/large").read_text() == "2 2 954 it's\n"
    assert (work / "inner/slurm").read_text() == "3 600 0\n"
    assert (work / "inner/tiny").read_text() == "1 1 256 it's\n"
    assert (work / "inner/plain").read_text() == "1 1 none it's\n"


GROUP = """
rule all:
    input: "second"
rule first:
    output: "first"
    group: "pair"
    resources: trimast_priority=60
    shell: "echo $TRIMAST_JOB > {output}"
rule second:
    input: "first"
    output: "second"
    group: "pair"
    shell: "cat {input} > {output}; echo $TRIMAST_JOB >> {output}"
"""


def test_a_group_is_one_job_and_the_default_disk_is_not_requested(
    start_cluster: StartCluster, work: Path
) -> None:
    cluster = start_cluster(masters=1)
    with snakemake(cluster, work, GROUP, "--default-resources") as run:
        assert "disk_mb=50000" in run.finish()
    [job] = jobs.list_jobs(completed=True, masters=cluster.master_addresses)
    assert (work / "second").read_text().split() == [job.name, job.name]


FAILURES = """
import sys
rule all:
    input: "hungry", "broken", "refused"
rule hungry:
    output: "hungry"
    resources: mem_mb=lambda wildcards, attempt: 300 * attempt**2
    shell: "{sys.executable} -c 'b\\"x\\" * 400_000_000'; touch {output}"
rule broken:
    output: "broken"
    group: "alone"
    shell: "echo the answer is $((6 * 7)) >&2; exit 3"
rule refused:
    output: "refused"
    resources: trimast_priority=1000
    shell: "touch {output}"
"""


def test_a_failed_step_has_its_reason_and_log_and_is_retried(
    start_cluster: StartCluster, work: Path
) -> None:
    cluster = start_cluster(masters=1)
    with snakemake(cluster, work, FAILURES, "--retries", "1", "--keep-going") as run:
        log = run.finish(1)
    assert "raise the resource mem_mb" in log
    assert (work / "hungry").exists()
    assert log.count("the answer is 42") == 2
    assert "was refused: priority" in log
    assert_nothing_runs(cluster, work)


def test_a_step_is_stopped_after_its_runtime(start_cluster: StartCluster, work: Path) -> None:
    cluster = start_cluster(masters=1)
    rules = 'rule slow:\n output: "slow"\n resources: runtime=1\n shell: "touch slow; sleep 600"'
    with snakemake(cluster, work, rules) as run:
        assert "raise the resource runtime" in run.finish(1)
    assert not (work / "slow").exists()


LATE = """
rule all:
    input: "data"
    shell: "cp data copy"
"""


@pytest.mark.parametrize("appears", [False, True])
def test_a_step_waits_for_its_input_and_fails_without_it(
    start_cluster: StartCluster, work: Path, appears: bool
) -> None:
    cluster = start_cluster(masters=1)
    masters = cluster.master_addresses
    blocker = jobs.submit("sleep 600", cpus=4, masters=masters)
    (work / "data").write_text("late")
    with snakemake(cluster, work, LATE, "--latency-wait", "60" if appears else "1") as run:
        assert eventually(lambda: len(jobs.list_jobs(masters=masters)) == 2)
        (work / "data").rename(work / "hidden")
        blocker.cancel()
        if appears:
            assert eventually(lambda: jobs.list_jobs(masters=masters)[-1].state == "running")
            (work / "hidden").rename(work / "data")
            run.finish()
        else:
            assert "data is not visible on" in run.finish(1)
    assert (work / "copy").exists() == appears


ENDLESS = """
rule all:
    input: expand("out{n}", n=range(4))
rule endless:
    output: "out{n}"
    threads: 2
    shell: "touch {output} started; sleep 600"
"""


def test_ctrl_c_cancels_running_and_waiting_steps(start_cluster: StartCluster, work: Path) -> None:
    cluster = start_cluster(masters=1)
    with snakemake(cluster, work, ENDLESS) as run:
        run.wait_for(work / "started")
        run.process.send_signal(signal.SIGINT)
        run.finish(1)
    assert_nothing_runs(cluster, work)
    assert len(jobs.list_jobs(state="cancelled", masters=cluster.master_addresses)) == 4


def test_the_steps_of_a_killed_run_are_cancelled(shared_cluster: ClusterFile, work: Path) -> None:
    with snakemake(shared_cluster, work, ENDLESS) as run:
        run.wait_for(work / "started")
    assert eventually(lambda: not jobs.list_jobs(masters=shared_cluster.master_addresses), WAIT_S)


EXCLUSIVE = """
rule exclusive:
    output: "out"
    shell:
        "exec 9> lock; flock -n 9; echo begun >> out;"
        "[ -e started ] || (touch started; sleep 600); echo ended >> out"
"""


def test_a_step_is_repeated_only_when_that_of_a_crashed_run_has_stopped(
    shared_cluster: ClusterFile, work: Path
) -> None:
    with snakemake(shared_cluster, work, EXCLUSIVE) as run:
        run.wait_for(work / "started")
        for watchdog in psutil.Process(run.process.pid).children():
            watchdog.kill()  # A crash of the machine would take it too.
    with snakemake(shared_cluster, work, EXCLUSIVE, "--unlock") as run:
        run.finish()
    with snakemake(shared_cluster, work, EXCLUSIVE, "--rerun-incomplete") as run:
        assert "Stopping steps of an earlier run" in run.finish()
    assert (work / "out").read_text() == "begun\nended\n"
    assert_nothing_runs(shared_cluster, work)


OUTAGE = """
import trimast.jobs.connections
trimast.jobs.connections.TIMEOUT_S = 1
localrules: gate
rule all:
    input: "before", "during"
rule before:
    output: "before"
    shell: "echo before >> runs; until [ -e open ]; do sleep 0.1; done; touch {output}"
rule gate:
    output: "gate"
    shell: "until [ -e open ]; do sleep 0.1; done; touch {output}"
rule during:
    input: "gate"
    output: "during"
    shell: "echo during >> runs; touch {output}"
"""


def test_a_workflow_outlasts_failed_status_calls_and_submissions(
    start_cluster: StartCluster, work: Path
) -> None:
    cluster = start_cluster(masters=1)
    with snakemake(cluster, work, OUTAGE) as run:
        run.wait_for(work / "runs")
        kill_member(cluster, cluster.masters[0].id)
        (work / "open").touch()
        assert eventually(
            lambda: run.log.read_text().partition("rule during")[2].count("Waiting") > 1,
            within_s=300,
        )
        asyncio.run(revive(cluster.directory))
        run.finish()
    assert (work / "runs").read_text().split() == ["before", "during"]


OWN_UID = """
rule all:
    input: "out/second"
rule first:
    output: temp("out/first")
    shell: "id -u > {output}"
rule second:
    input: "out/first"
    output: "out/second"
    run: open(output[0], "w").write(open(input[0]).read())
"""


def test_steps_with_another_uid_need_a_writable_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    skip_unless_root()
    # Other users can enter neither `tmp_path` nor the environment with the wheel.
    with TemporaryDirectory(dir="/var/lib") as name, closing(JoinedCluster(Path(name))) as cluster:
        top = cluster.directory
        top.chmod(0o755)
        cluster.agent_settings["task_users"] = ["nobody"]
        cluster.set_up("join", TOKEN.findall(cluster.set_up("init"))[-1])
        cluster.log_in("dev", "developer")
        variables = {"TRIMAST_CLUSTERS": str(top / "users/dev")}
        monkeypatch.setattr(sys, "executable", f"{sys.prefix}/bin/python")
        (shared := top / "shared").mkdir()
        with snakemake(variables, shared, OWN_UID) as run:
            assert "is not writable on" in run.finish(1)
        for directory in (shared, *shared.rglob("*")):
            directory.chmod(0o777)
        with snakemake(variables, shared, OWN_UID, umask=0) as run:
            run.finish()
        assert int((shared / "out/second").read_text()) == NOBODY


SQUARES = """
rule total:
    input: expand("squares/{n}", n=range(config["steps"] - 1))
    output: "total"
    shell: "echo total >> runs; cat {input} | awk '{{ sum += $1 }} END {{ print sum }}' > {output}"
rule square:
    output: "squares/{n}"
    shell:
        "echo {wildcards.n} >> runs; echo $MESOS_SANDBOX >> sandboxes{wildcards.n};"
        "echo $(({wildcards.n} ** 2)) > {output}"
"""


@pytest.mark.timeout(1800)
def test_a_workflow_survives_two_leaders_and_an_agent(
    start_cluster: StartCluster, work: Path
) -> None:
    cluster = start_cluster(masters=3, agents=2, resources="cpus:2;mem:2048")
    runs, victim = work / "runs", cluster.agents[0].id
    runs.touch()
    with snakemake(cluster, work, SQUARES, "--config", f"steps={STEPS}") as run:

        def wait_for_steps(count: int) -> None:
            def has_run() -> bool:
                return len(runs.read_text().split()) >= count

            eventually(lambda: has_run() or run.process.poll() is not None, 600)
            assert has_run(), run.log.read_text()

        for count in (STEPS // 8, STEPS // 4):
            wait_for_steps(count)
            kill_member(cluster_in(cluster.directory), asyncio.run(leader_of(cluster, 20)).id)
            asyncio.run(revive(cluster.directory))
        wait_for_steps(STEPS // 2)
        kill_member(cluster_in(cluster.directory), victim)
        wait_for_steps(STEPS)
        run.finish()
    assert int((work / "total").read_text()) == sum(n**2 for n in range(STEPS - 1))
    finished = jobs.list_jobs(completed=True, masters=cluster.master_addresses)
    assert len(finished) == STEPS
    # Only the steps that were lost with the agent, which had two CPUs, may have run again.
    repeated = [step for step, count in Counter(runs.read_text().split()).items() if count > 1]
    assert len(repeated) <= 2
    for step in repeated:
        first, _ = (work / f"sandboxes{step}").read_text().splitlines()
        assert victim in Path(first).relative_to(cluster.directory).parts
    assert_nothing_runs(cluster, work)
