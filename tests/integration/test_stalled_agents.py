"""Jobs finish and `trimast status` tells the truth while a fault of one agent stays in place.

These are the faults that tests/simulation/cluster/test_progress.py cannot show. The main cluster
has TLS, three masters, two agents and default settings.
"""

import asyncio
import json
import resource
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
import pytest

from tests.harness.clients.command import trimast
from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.conditions import eventually
from tests.harness.faults.loop_disk import LoopDisk, loop_disk, needs_file_system
from trimast.local.processes import launchers_under

pytestmark = [pytest.mark.long, pytest.mark.timeout(240), needs_file_system("ext4")]
needs_strace = pytest.mark.skipif(shutil.which("strace") is None, reason="strace is not installed")

VICTIM = "victim"
INSTANCES = 20


@dataclass(frozen=True)
class Site:
    """A cluster, with the machine and the disks of the victim.

    Attributes:
        ledgers: A directory in which instances record their starts.
    """

    cluster: JoinedCluster
    machine: Path
    work_disk: LoopDisk
    sandbox_disk: LoopDisk
    ledgers: Path

    @property
    def agent(self) -> psutil.Process:
        return psutil.Process(self.cluster.pid(self.machine, "agent"))

    def victim_row(self) -> Any:
        rows = json.loads(self.cluster.run("agents", "--json"))
        return next(row for row in rows if row["id"] == VICTIM)

    def await_state(self, state: str) -> None:
        assert eventually(lambda: self.victim_row()["state"] == state), self.victim_row()

    def submit(self, name: str, *options: str) -> None:
        """Submit a job array that needs both agents."""
        script = f"echo $TRIMAST_TASK_NUMBER >> {self.ledgers / name}"
        size = ("--count", str(INSTANCES), "--cpus", "0.1", "--max-per-agent", "2")
        self.cluster.run("submit", "--name", name, *size, *options, "--", "sh", "-c", script)

    def starts(self, name: str) -> list[int]:
        return sorted(map(int, (self.ledgers / name).read_text().split()))


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    cluster = JoinedCluster(tmp_path_factory.mktemp("stalls"))
    ledgers = tmp_path_factory.mktemp("ledgers")
    machine = cluster.directory / "machine-5"
    with ExitStack() as stack:
        work_disk = stack.enter_context(loop_disk(machine / "agent" / "data"))
        sandbox_disk = stack.enter_context(loop_disk(cluster.directory / "sandboxes"))
        (work_disk.path / "slaves").symlink_to(sandbox_disk.path)
        stack.callback(cluster.close)
        for_masters, for_agents = TOKEN.findall(cluster.set_up("init"))
        for token in (for_masters, for_masters, for_agents):
            cluster.set_up("join", token)
        cluster.set_up("join", for_agents, "--id", VICTIM)
        yield Site(cluster, machine, work_disk, sandbox_disk, ledgers)


def frozen_disk(site: Site) -> AbstractContextManager[None]:
    return site.work_disk.frozen()


def frozen_sandboxes(site: Site) -> AbstractContextManager[None]:
    return site.sandbox_disk.frozen()


@contextmanager
def slow_syncs(site: Site) -> Iterator[None]:
    fault = ("-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=12s")
    command = ["strace", "-f", "-o", "/dev/null", *fault, "-p", str(site.agent.pid)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as strace:
        try:
            assert strace.stderr is not None
            assert "attached" in strace.stderr.readline()
            yield
        finally:
            strace.terminate()
            strace.communicate()


@contextmanager
def stopped_launcher(site: Site) -> Iterator[None]:
    [identity] = launchers_under(site.machine)
    launcher = psutil.Process(identity.pid)
    launcher.suspend()
    try:
        yield
    finally:
        launcher.resume()


@contextmanager
def descriptor_limit(pid: int, limit: int) -> Iterator[None]:
    soft, hard = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (limit, hard))
    try:
        yield
    finally:
        with suppress(ProcessLookupError):  # A launcher may exit, and is then replaced.
            resource.prlimit(pid, resource.RLIMIT_NOFILE, (soft, hard))


def no_descriptors(site: Site) -> AbstractContextManager[None]:
    return descriptor_limit(site.agent.pid, 3)


def few_launcher_descriptors(site: Site) -> AbstractContextManager[None]:
    """Leave the launcher one descriptor, which is too few to start a task."""
    [launcher] = launchers_under(site.machine)
    return descriptor_limit(launcher.pid, psutil.Process(launcher.pid).num_fds() + 1)


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        (frozen_disk, "cannot write to its work directory"),
        (frozen_sandboxes, "cannot create sandboxes"),
        pytest.param(slow_syncs, "cannot write to its work directory", marks=needs_strace),
        (stopped_launcher, "launcher does not respond"),
        (no_descriptors, "Too many open files"),
    ],
)
def test_a_job_array_finishes_beside_a_stalled_agent(
    site: Site, fault: Callable[[Site], AbstractContextManager[None]], reason: str
) -> None:
    cluster = site.cluster
    array = fault.__name__.replace("_", "-")
    once = f"{array}-once"
    with fault(site):
        site.submit(array, "--lost-after", "1s")
        site.submit(once, "--at-most-once")
        site.await_state("stalled")
        assert eventually(lambda: reason in site.victim_row()["stall"])
        status = cluster.begin("status")
        assert reason in status.communicate()[0]
        assert status.returncode == 1
        cluster.run("job", "wait", array)
    site.await_state("active")
    cluster.run("job", "wait", once)
    assert eventually(lambda: site.victim_row()["tasks"] == 0)
    assert site.starts(once) == list(range(INSTANCES))
    assert set(site.starts(array)) == set(range(INSTANCES))
    if fault is not slow_syncs:  # That agent still starts instances, but reports them too late.
        assert len(site.starts(array)) == INSTANCES
    assert reason in cluster.run("events", "--no-follow")
    cluster.run("status")


def test_a_launcher_without_descriptors_is_reported_and_fails_no_instance(site: Site) -> None:
    with few_launcher_descriptors(site):
        site.await_state("stalled")
        assert site.victim_row()["stall"] == "its launcher cannot start tasks (Too many open files)"
    site.await_state("active")
    with few_launcher_descriptors(site):
        site.submit("declined", "--lost-after", "1s")
        site.cluster.run("job", "wait", "declined")
    site.await_state("active")
    assert site.starts("declined") == list(range(INSTANCES))


def test_an_idle_agent_stays_stalled_across_a_failover_and_returns(site: Site) -> None:
    cluster = site.cluster
    with frozen_disk(site):
        site.await_state("stalled")
        assert eventually(lambda: "unreachable" in cluster.run("events", "--no-follow"))
        cluster.restart_leader()
        site.await_state("stalled")
        # An instance of this job that went to the victim would wait there forever.
        site.submit("meanwhile", "--at-most-once")
        cluster.run("job", "wait", "meanwhile")
    site.await_state("active")
    on_both = ("--count", "2", "--gang", "--max-per-agent", "1")
    cluster.run("submit", "--name", "both", *on_both, "--", "true")
    cluster.run("job", "wait", "both")


def test_a_hung_podman_stalls_an_agent_until_it_responds(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    hangs = tmp_path / "hangs"
    podman = tmp_path / "podman"
    podman.write_text(f"#!/bin/sh\nwhile test -e {hangs}; do sleep 0.1; done\n")
    podman.chmod(0o700)
    cluster = start_cluster(masters=1, agents=1, settings=f'[agent]\npodman = "{podman}"\n')

    def run(command: str, *arguments: str) -> str:
        return asyncio.run(trimast(command, "--dir", str(cluster.directory), *arguments)).out

    hangs.touch()
    run("submit", "--image", "any", "--", "true")
    assert eventually(lambda: "is stalled: podman does not respond" in run("status"), within_s=90)
    hangs.unlink()
    assert eventually(lambda: "is healthy" in run("status"))
