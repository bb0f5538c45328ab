"""Pools with real hooks: from zero agents to a finished job array, and back to zero."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.harness.cluster.interrupted_job import InterruptedJob
from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.conditions import eventually
from tests.harness.faults.dead_machine import kill_tasks_under
from tests.harness.programs.slurm import start_slurm
from trimast import hooks
from trimast.local import processes

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

LOCAL = Path(hooks.__file__).with_name("local.sh")
SHAPE = ("--resources", "cpus:4;mem:1024", "--delay", "1s", "--idle", "2s")
Run = Callable[..., str]


@pytest.fixture
def shared() -> Iterator[Path]:
    """A directory that the users of tasks can reach, with the results and the pool's files."""
    directory = Path(tempfile.mkdtemp(prefix="pools-"))
    directory.chmod(0o755)
    (directory / "results").mkdir()
    yield directory
    for left in directory.glob("pool/cpu-*/pid"):
        delete_machine(left.parent)
    shutil.rmtree(directory)


def delete_machine(machine: Path) -> None:
    variables = {"POOL_DIR": str(machine.parent), "POOL_PYTHON": sys.executable}
    subprocess.run(["sh", LOCAL, "delete", machine.name], env=os.environ | variables, check=True)


@pytest.fixture
def cluster(tmp_path: Path, shared: Path) -> Iterator[JoinedCluster]:
    """Three masters with certificates, and no agent."""
    joined = JoinedCluster(tmp_path)
    try:
        joined.set_up("init", "--cluster", "blue")
        for _ in range(2):
            joined.set_up("join", joined.token("master"))
        yield joined
    finally:
        joined.close()


def set_pool(run: Run, shared: Path, hook: str, *options: str) -> None:
    variables = (f"POOL_DIR={shared}/pool", f"TRIMAST_RESULT_STORES=file://{shared}/results")
    options += tuple(f"--env={each}" for each in variables)
    run("pool", "set", "cpu", "--hook", hook, "--max", "3", *SHAPE, *options)


def write_hook(shared: Path, body: str) -> str:
    """Return a hook that logs its calls, runs `body`, and then acts as the local hook."""
    path = shared / "hook"
    path.write_text(
        f'#!/bin/sh\ncd {shared}\necho "$1 $2 $(date +%s.%N)" >>calls\n'
        f'{body}\nexec sh {LOCAL} "$@"\n'
    )
    path.chmod(0o755)
    return str(path)


def called(shared: Path, action: str) -> list[str]:
    lines = (shared / "calls").read_text().splitlines() if (shared / "calls").exists() else []
    return [line.split()[1] for line in lines if line.startswith(action)]


def pool_of(run: Run) -> Any:
    return json.loads(run("pools", "--json"))[0]


def submit(run: Run, shared: Path, count: int) -> None:
    options = ("--count", str(count), "--cpus", "1", "--results", f"file://{shared}/results")
    run("submit", "--name", "array", *options, "--", "echo", "{}")


def finish(run: Run, count: int) -> None:
    """Wait until the job is done and the pool is empty, and then read all results."""

    def is_empty() -> bool:
        is_done = json.loads(run("job", "show", "array", "--json"))["job"]["state"] == "done"
        return is_done and not pool_of(run)["machines"]

    assert eventually(is_empty, within_s=150, every_s=0.5), run("events", "--no-follow")[
        -3000:
    ] + run("explain", "array")
    assert json.loads(run("agents", "--json")) == []
    assert run("logs", "array").split() == [str(number) for number in range(count)]


def test_a_new_leader_repeats_the_request_of_a_killed_one(
    cluster: JoinedCluster, shared: Path
) -> None:
    # The first call kills its leader. The other calls of that leader go on, and race the new ones.
    hook = write_hook(shared, "mkdir killed 2>/dev/null && kill -9 $PPID && exit")
    cluster.log_in("olga", "operator")
    assert "admin" in cluster.run("pool", "set", "cpu", "--hook", hook, user="olga", code=1)
    set_pool(cluster.run, shared, hook)
    submit(cluster.run, shared, 1_000)
    finish(cluster.run, 1_000)
    created = called(shared, "create")
    assert created.count(created[0]) == 2 or len(created) > 3
    assert len(set(created)) == 3
    assert sorted(called(shared, "delete")) == sorted(set(created))
    assert [path.name for path in (shared / "pool").iterdir()] == ["last.log"]
    assert not any(name in cluster.run("access") for name in created)
    assert not any(TOKEN.search((m / "master/log").read_text()) for m in cluster.machines)


def test_agents_run_in_slurm_allocations(cluster: JoinedCluster, shared: Path) -> None:
    with start_slurm(shared / "slurm") as slurm:
        variables = (f"--env=SLURM_CONF={slurm.configuration}", "--env=POOL_ADDRESS=127.0.0.1")
        hook = write_hook(
            shared,
            f'sh {LOCAL.with_name("slurm.sh")} "$@" || exit\n'
            "mkdir killed 2>/dev/null && kill -9 $PPID\nexit 0",
        )
        set_pool(cluster.run, shared, hook, *variables)
        submit(cluster.run, shared, 1_000)
        finish(cluster.run, 1_000)
        assert len(called(shared, "create")) > 3
        assert len(slurm.run("squeue", "-h", "--states=all").splitlines()) == 3
        assert eventually(lambda: not slurm.run("squeue", "-h"), within_s=10)


@pytest.fixture
def local_directory(start_cluster: StartCluster) -> Path:
    settings = "[master]\nagent_timeout_ms = 8000\n"
    return start_cluster(masters=1, agents=0, settings=settings).directory


@pytest.fixture
def local(local_directory: Path) -> Run:
    def run(*arguments: str) -> str:
        command = [sys.executable, "-P", "-m", "trimast.cli", *arguments]
        end = command.index("--") if "--" in command else len(command)
        command.insert(end, f"--dir={local_directory}")
        return subprocess.check_output(command, text=True, cwd="/")

    return run


def test_hooks_that_fail_hang_or_deliver_nothing_leak_no_machine(local: Run, shared: Path) -> None:
    body = """if [ $1 = create ]; then
        mkdir hangs 2>/dev/null && sh LOCAL "$@" && exec sleep 600
        mkdir lies 2>/dev/null && exit 0
        mkdir fails 2>/dev/null && echo "no capacity" && exit 3
    else
        mkdir refuses 2>/dev/null && exit 4
    fi""".replace("LOCAL", str(LOCAL))
    set_pool(local, shared, write_hook(shared, body), "--hook-timeout=8s", "--boot-timeout=12s")
    submit(local, shared, 100)
    submitted_s = (
        json.loads(local("job", "show", "array", "--json"))["job"]["submitted_at_ms"] / 1e3
    )
    finish(local, 100)
    first_call_s = float((shared / "calls").read_text().split()[2])
    assert first_call_s >= submitted_s + 1, "no machine is created before the pool's delay"
    assert set(called(shared, "create")) == set(called(shared, "delete"))
    assert "hook create exited with 3: no capacity" in local("events", "--no-follow")
    assert not [*shared.glob("pool/cpu-*/pid")]


def test_a_machine_is_kept_for_its_results_and_released_when_it_dies(
    local: Run, shared: Path
) -> None:
    set_pool(local, shared, "local", "--boot-timeout=10s")
    local("submit", "--name", "one", "--wait", "--", "echo", "result")
    assert eventually(lambda: "only copy of results of one" in local("pool", "machines"))
    assert local("logs", "one") == "result\n"
    [pid_file] = shared.glob("pool/cpu-*/pid")
    os.kill(int(pid_file.read_text()), signal.SIGKILL)
    assert eventually(lambda: not pool_of(local)["machines"], within_s=90)
    assert "results of these jobs are lost: one" in local("events", "--no-follow")
    assert not pid_file.parent.exists()


@pytest.mark.parametrize("tracking", ["cgroup", "linuxproc"])
def test_an_allocation_that_reaches_its_time_limit_is_replaced_at_once(
    cluster: JoinedCluster, shared: Path, tracking: str
) -> None:
    with start_slurm(shared / "slurm", tracking=tracking) as slurm:
        variables = (f"--env=SLURM_CONF={slurm.configuration}", "--env=POOL_ADDRESS=127.0.0.1")
        set_pool(cluster.run, shared, "slurm", "--max=1", "--boot-timeout=12h", *variables)
        job = InterruptedJob(cluster.run, shared / "job")
        [allocation] = slurm.run("squeue", "-ho", "%A").split()
        slurm.run("scontrol", "update", f"JobId={allocation}", "EndTime=now+1")
        assert eventually(lambda: bool(slurm.run("squeue", "-h", "--states=TIMEOUT")), within_s=90)
        job.assert_rescheduled_once("agent_stopped")
        assert job.has_saved
        assert "its agent has stopped" in cluster.run("events", "--no-follow")


@pytest.mark.parametrize("cause", ["scancel", "time_limit"])
def test_slurm_warns_a_parent_before_it_terminates_the_child(shared: Path, cause: str) -> None:
    """`agent/core/exit_hold.py` relies on this order."""
    script = shared / "parent.py"
    script.write_text(
        f"#!{sys.executable}\n"
        "import signal, subprocess\n"
        "child = subprocess.Popen(['sleep', '600'])\n"
        "signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGCONT, signal.SIGTERM})\n"
        "open('started', 'w').close()\n"
        "child.wait()\n"
        "open(f'warned-{signal.SIGCONT in signal.sigpending()}', 'w').close()\n"
    )
    with start_slurm(shared / "slurm", tracking="linuxproc") as slurm:
        allocation = slurm.run("sbatch", "--parsable", f"--chdir={shared}", str(script)).strip()
        assert eventually((shared / "started").exists)
        if cause == "scancel":
            slurm.run("scancel", allocation)
        else:
            slurm.run("scontrol", "update", f"JobId={allocation}", "EndTime=now+1")
        assert eventually(lambda: any(shared.glob("warned-*")), within_s=90)
        assert (shared / "warned-True").exists()


def test_a_second_signal_from_slurm_does_not_end_the_grace_period(local: Run, shared: Path) -> None:
    with start_slurm(shared / "slurm", tracking="cgroup") as slurm:
        set_pool(local, shared, "slurm", "--max=1", f"--env=SLURM_CONF={slurm.configuration}")
        job = InterruptedJob(local, shared / "job")
        slurm.run("scancel", "--me", "--batch", "--signal=TERM")
        assert eventually(job.has_begun_saving)
        slurm.run("scancel", "--me")
        assert eventually(lambda: job.has_saved, within_s=15)
        job.assert_rescheduled_once("agent_stopped")


def test_the_only_machine_of_a_pool_is_replaced_when_it_dies(
    cluster: JoinedCluster, shared: Path
) -> None:
    set_pool(cluster.run, shared, "local", "--max=1", "--boot-timeout=12h")
    starts = shared / "starts"
    starts.touch()
    starts.chmod(0o666)
    script = f"echo started >>{starts}; exec sleep 600"
    cluster.run("submit", "--service", "--name", "web", "--", "sh", "-c", script)
    assert eventually(lambda: starts.read_text().count("started") == 1)
    [pid_file] = shared.glob("pool/cpu-*/pid")
    os.kill(int(pid_file.read_text()), signal.SIGKILL)
    kill_tasks_under(pid_file.parent)
    is_replaced = eventually(lambda: starts.read_text().count("started") == 2, within_s=45)
    assert is_replaced, cluster.run("events", "--no-follow")
    assert eventually(lambda: not pid_file.parent.exists())


@contextmanager
def child_of_task(run: Run, shared: Path) -> Iterator[processes.ProcessIdentity]:
    """Run a process without an environment, which only its launcher can attribute to a task."""
    report = shared / "child"
    report.touch()
    report.chmod(0o666)
    run("submit", "--", "sh", "-c", f"env -i sleep 300 & echo $! >{report}; wait")
    assert eventually(lambda: bool(report.read_text()), within_s=60)
    child = processes.identify_process(int(report.read_text()))
    assert child is not None
    try:
        yield child
    finally:
        processes.send(child, signal.SIGKILL)


def kill_agent_under(directory: Path) -> None:
    [agent] = processes.servers_under(directory)
    processes.stop([agent], 5, signal.SIGKILL)


@pytest.mark.parametrize("killed", ["nothing", "agent", "agent and keeper"])
def test_down_ends_the_tasks_of_local_pools(
    local: Run, local_directory: Path, shared: Path, killed: str
) -> None:
    local("pool", "set", "cpu", "--hook", "local", "--max", "1", *SHAPE)
    with child_of_task(local, shared) as child:
        if "agent" in killed:
            kill_agent_under(local_directory / "pools")
        if "keeper" in killed:
            processes.stop(processes.keepers_under(local_directory), 5, signal.SIGKILL)
        local("down")
        assert not processes.is_alive(child)


def test_the_local_hook_ends_the_tasks_of_a_crashed_agent(
    cluster: JoinedCluster, shared: Path
) -> None:
    set_pool(cluster.run, shared, "local")
    with child_of_task(cluster.run, shared) as child:
        [machine] = shared.glob("pool/cpu-*")
        kill_agent_under(machine)
        delete_machine(machine)
        assert not processes.is_alive(child), (shared / "pool/last.log").read_text()[-2000:]


@pytest.mark.parametrize("is_launcher_killed", [False, True])
def test_down_reports_a_failed_cleanup_and_keeps_the_log(
    local: Run,
    local_directory: Path,
    shared: Path,
    capfd: pytest.CaptureFixture[str],
    is_launcher_killed: bool,
) -> None:
    local("pool", "set", "cpu", "--hook", "local", "--max", "1", *SHAPE)
    with child_of_task(local, shared):
        [work_dir] = local_directory.glob("pools/cpu-*/work")
        kill_agent_under(work_dir.parent)
        if is_launcher_killed:
            processes.stop(processes.launchers_under(work_dir.parent), 5, signal.SIGKILL)
        (work_dir / "meta").rename(work_dir / "moved")
        (work_dir / "meta").touch()  # No agent can start now.
        with pytest.raises(subprocess.CalledProcessError):
            local("down", "--delete")
        assert f"the cleanup of {work_dir.parent.name} has failed" in capfd.readouterr().err
        assert "agent_cannot_start" in (work_dir.parent / "log").read_text()


def test_down_gives_the_tasks_of_a_crashed_agent_its_grace_period(
    local: Run, local_directory: Path, shared: Path
) -> None:
    local("pool", "set", "cpu", "--hook", "local", "--max", "1", *SHAPE)
    report = shared / "report"
    report.touch()
    report.chmod(0o666)
    on_signal = f"sleep {processes.KILL_WAIT_S + 1}; echo saved >{report}; exit"
    script = f"trap '{on_signal}' TERM; echo started >{report}; while :; do sleep 1; done"
    local("submit", "--", "sh", "-c", script)
    assert eventually(lambda: report.read_text() == "started\n", within_s=60)
    kill_agent_under(local_directory / "pools")
    local("down", "--grace", "60")
    assert report.read_text() == "saved\n"
