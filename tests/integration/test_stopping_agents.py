"""Agents in PID namespaces, as in containers: their tasks cannot outlive them."""

import asyncio
import json
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import aiohttp
import psutil
import pytest

from tests.harness.cluster.interrupted_job import InterruptedJob
from tests.harness.cluster.local_cluster import StartCluster, trimast
from tests.harness.cluster.status_recorder import Recorder
from tests.harness.conditions import eventually, until
from tests.harness.launcher.cgroup_root import cgroup_root
from tests.harness.launcher.leftover_cgroups import remove_left_groups
from trimast.framework import SchedulerDriver, TaskState, command_task
from trimast.local.cluster_file import ClusterFile
from trimast.model.status_update import StatusReason

pytestmark = [pytest.mark.long, pytest.mark.timeout(180)]

UNSHARE = ("unshare", "--pid", "--fork", "--mount-proc", "--kill-child")
HOUR_MS = 3_600_000


class Pods:
    """The agents of a cluster. Each keeps its work directory, and all share a root of cgroups."""

    def __init__(self, cluster: ClusterFile, directory: Path) -> None:
        self.cluster = cluster
        self.directory = directory
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def run(self, *arguments: str) -> str:
        done = trimast(self.cluster, *arguments)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def states(self) -> list[str]:
        return [row["state"] for row in json.loads(self.run("agents", "--json"))]

    def start(self, name: str, *settings: str) -> None:
        ready_file = self.directory / f"{name}.json"
        ready_file.unlink(missing_ok=True)
        settings += (
            f"--masters={','.join(self.cluster.master_addresses)}",
            f"--work-dir={self.directory / name}",
            f"--cgroups-root={cgroup_root(self.directory)}",
            f"--ready-file={ready_file}",
            "--resources=cpus:4;mem:2048",
            "--http-port=0",
            "--on-sigterm=stop",
        )
        command = [*UNSHARE, sys.executable, "-P", "-m", "trimast.agent", *settings]
        with (self.directory / f"{name}.log").open("ab") as log:
            self.running[name] = subprocess.Popen(command, stderr=log)
        assert eventually(
            lambda: json.loads(ready_file.read_text())["registered"],
            within_s=30,
            retry_on=(FileNotFoundError,),
        )

    def process(self, name: str) -> psutil.Process:
        [agent] = psutil.Process(self.running[name].pid).children()
        return agent

    def stop(self, name: str, number: signal.Signals = signal.SIGTERM) -> int:
        """Signal an agent, and return its exit code."""
        self.process(name).send_signal(number)
        return self.running.pop(name).wait(timeout=70)


@pytest.fixture
def pods(start_cluster: StartCluster, tmp_path: Path) -> Iterator[Pods]:
    pods = Pods(start_cluster(masters=1, agents=0), tmp_path)
    yield pods
    for name in list(pods.running):
        pods.stop(name)
    remove_left_groups(cgroup_root(tmp_path))


def test_a_deleted_pod_gives_its_tasks_their_grace_period_and_costs_no_retry(pods: Pods) -> None:
    pods.start("a")
    job = InterruptedJob(pods.run, pods.directory / "job")
    assert pods.stop("a") == 0
    assert job.has_saved
    assert eventually(lambda: pods.states() == ["stopped"], within_s=15), pods.states()
    pods.start("a")
    job.assert_rescheduled_once("agent_stopped")
    assert pods.states() == ["active"]


def test_tasks_that_get_sigterm_before_their_agent_neither_succeed_nor_fail(pods: Pods) -> None:
    pods.start("a", "--isolation=process")
    job = InterruptedJob(pods.run, pods.directory / "job")
    descendants = pods.process("a").children(recursive=True)
    pods.process("a").send_signal(signal.SIGCONT)
    shells = [process for process in descendants if process.name() == "sh"]
    for shell in shells:
        shell.terminate()
    assert eventually(lambda: not any(shell.is_running() for shell in shells), within_s=20)
    for process in reversed(descendants):
        with suppress(psutil.NoSuchProcess):
            process.terminate()
    assert pods.stop("a") == 0
    pods.start("a", "--isolation=process")
    job.assert_rescheduled_once("agent_stopped")


def test_a_killed_pod_that_returns_costs_no_retry(pods: Pods) -> None:
    pods.start("a")
    job = InterruptedJob(pods.run, pods.directory / "job")
    pods.stop("a", signal.SIGKILL)
    pods.start("a")
    job.assert_rescheduled_once("machine_restarted")
    assert pods.states() == ["active"]


def test_an_agent_leaves_the_cgroups_of_another_pid_namespace_alone(pods: Pods) -> None:
    pods.start("a")
    pods.run("submit", "--name", "first", "--wait", "--", "true")
    mount = Path("/sys/fs/cgroup")
    pattern = f"{cgroup_root(pods.directory)}/*/launcher"
    launchers = [*mount.glob(pattern), *mount.glob(f"*/{pattern}")]
    assert launchers
    # The cgroup of a task is empty until its process has started.
    new_cgroups = {launcher.resolve().with_name("starting") for launcher in launchers}
    for cgroup in new_cgroups:
        cgroup.mkdir()
    pods.start("b")
    pods.run("submit", "--name", "both", "--count=2", "--cpus=3", "--wait", "--", "true")
    assert all(cgroup.exists() for cgroup in new_cgroups)


@asynccontextmanager
async def stubborn_task(pods: Pods) -> AsyncIterator[Recorder]:
    """Run a partition-aware framework whose task survives SIGTERM, with an hour of grace."""
    script = f"cd {pods.directory}; trap 'touch asked' TERM; touch began; while :; do sleep 1; done"
    recorder = Recorder([command_task("stubborn", script, kill_grace_ms=HOUR_MS)])
    async with SchedulerDriver(recorder, "aware", pods.cluster.master_addresses):
        await recorder.until(TaskState.RUNNING, "stubborn")
        await until((pods.directory / "began").exists)
        yield recorder
    assert (pods.directory / "asked").exists()


def test_a_partition_aware_framework_learns_that_its_task_has_stopped(pods: Pods) -> None:
    pods.start("a", "--stop-grace-ms=2000")

    async def story() -> None:
        async with stubborn_task(pods) as recorder:
            assert await asyncio.to_thread(pods.stop, "a") == 0
            updates = recorder.updates["stubborn"]
            await recorder.until_true(lambda: updates[-1].state.is_terminal)
            await asyncio.to_thread(pods.start, "a")
            assert [update.state for update in updates][-2:] == [TaskState.RUNNING, TaskState.GONE]
            assert updates[-1].reason is StatusReason.AGENT_RESTARTED

    asyncio.run(story())


def test_a_second_drain_shortens_the_grace_period_of_a_pending_kill(pods: Pods) -> None:
    pods.start("a", "--stop-grace-ms=2000")
    [agent] = json.loads(pods.run("agents", "--json"))
    url = f"http://{pods.cluster.masters[0].http}/api/v1"

    async def drain(grace_s: int) -> None:
        request = {"agent_id": {"value": agent["id"]}, "max_grace_period": {"seconds": grace_s}}
        call = {"type": "DRAIN_AGENT", "drain_agent": request}
        async with aiohttp.request("POST", url, json=call) as response:
            assert response.ok, await response.text()

    async def story() -> None:
        async with stubborn_task(pods) as recorder:
            await drain(grace_s=600)
            await until((pods.directory / "asked").exists)
            await drain(grace_s=1)
            await recorder.until(TaskState.KILLED, "stubborn")

    asyncio.run(story())
