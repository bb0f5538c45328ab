"""Real masters hang or are slow. Work goes on, and every view of their health is true."""

import asyncio
import json
import os
import resource
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.bench.limping.faults import FAULTS
from tests.bench.limping.quorums import Masters, Member
from tests.bench.replication import processes
from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.conditions import eventually
from tests.harness.faults.loop_disk import LoopDisk, loop_disk, needs_file_system
from trimast import jobs
from trimast.model.status import CANNOT_COMMIT
from trimast.process.modules import IMPORT_ROOT, module_command

pytestmark = [needs_file_system("ext4"), pytest.mark.long]

INSTANCES = 24


@contextmanager
def running_agent(masters: list[str], directory: Path) -> Iterator[None]:
    command = [
        *module_command("trimast.agent"),
        *("--masters", ",".join(masters), "--http-port", "0"),
        *("--work-dir", str(directory / "agent"), "--resources", "cpus:8;mem:8192"),
    ]
    with processes.start(command, directory / "agent.log") as agent:
        try:
            yield
        finally:
            agent.send_signal(signal.SIGUSR1)


@pytest.mark.timeout(400)
@pytest.mark.parametrize("fault_name", FAULTS)
def test_a_job_array_runs_exactly_once_through_a_fault(tmp_path: Path, fault_name: str) -> None:
    fault = FAULTS[fault_name]
    ledger = tmp_path / "ledger"
    # Three waves outlast the time in which a slow leader gives way.
    command = f"echo {{}} >> {ledger}; sleep 5"

    def has_started(count: int) -> bool:
        return ledger.exists() and len(ledger.read_text().split()) >= count

    async def run_array() -> None:
        quorum = Masters("trimast", IMPORT_ROOT)
        async with quorum.running(3, has_proxy=fault.has_proxy):
            leader, _ = await quorum.await_leader()
            masters = [f"127.0.0.1:{member.grpc_port}" for member in quorum.members]
            with running_agent(masters, tmp_path):
                job = await asyncio.to_thread(
                    jobs.submit, command, count=INSTANCES, cpus=1, masters=masters
                )
                assert await asyncio.to_thread(eventually, lambda: has_started(1))
                with fault.inject(quorum, leader):
                    assert await asyncio.to_thread(eventually, lambda: has_started(INSTANCES), 300)
                await asyncio.to_thread(job.wait)

    asyncio.run(run_array())
    assert sorted(map(int, ledger.read_text().split())) == list(range(INSTANCES))


class MastersWithBlockedLogs(Masters):
    """Masters whose standard error is a full pipe that nobody reads."""

    def __init__(self, pipe: Path) -> None:
        super().__init__("trimast", IMPORT_ROOT)
        self._pipe = pipe

    def log_of(self, member: Member) -> Path:
        return self._pipe


def test_a_blocked_standard_error_prevents_no_election_and_no_write(tmp_path: Path) -> None:
    pipe = tmp_path / "stderr"
    os.mkfifo(pipe)

    async def write_through_each() -> None:
        quorum = MastersWithBlockedLogs(pipe)
        async with quorum.running(3, has_proxy=False):
            await quorum.await_leader()
            for member in quorum.members:
                await quorum.write(member)

    with open(os.open(pipe, os.O_RDWR | os.O_NONBLOCK), "wb", buffering=0) as unread:
        while unread.write(bytes(4096)):
            pass
        asyncio.run(write_through_each())


@pytest.fixture
def disks(tmp_path: Path) -> Iterator[list[LoopDisk]]:
    with ExitStack() as stack:
        yield [stack.enter_context(loop_disk(tmp_path / f"machine-{n}")) for n in (1, 2)]


@pytest.fixture
def cluster(disks: list[LoopDisk]) -> Iterator[JoinedCluster]:
    """Three masters with certificates. m1 leads, and all files of m1 and m2 are on the disks."""
    cluster = JoinedCluster(disks[0].path.parent)
    try:
        cluster.set_up("init", "--cluster", "prod")
        for _ in range(2):
            cluster.set_up("join", cluster.token("master"))
        cluster.run("master", "transfer", "--to", "m1")
        yield cluster
    finally:
        cluster.close()


def read_status(cluster: JoinedCluster) -> Any:
    output, _ = cluster.begin("status", "--json").communicate()
    return json.loads(output)


def test_all_views_name_a_frozen_disk(cluster: JoinedCluster, disks: list[LoopDisk]) -> None:
    first, _, third = (f"{cluster.address(machine)}:5050" for machine in cluster.machines)
    with disks[0].frozen():
        assert eventually(lambda: read_status(cluster)["leader"] in ("m2", "m3"))
        status = read_status(cluster)
        assert (status["can_commit"], status["failure_tolerance"]) == (True, 0)
        assert f"m1 ({first}) is impaired: its disk is stalled" in status["problems"][0]["problem"]
        rows = json.loads(cluster.run("masters", "--json"))
        assert [row["disk"] for row in rows] == ["stalled", "ok", "ok"]
        assert "its disk is stalled" in cluster.run("health", first, code=1)
        assert "the disk of m1 stalled" in cluster.run("events", "--no-follow")
        assert "is stalled" in cluster.run("master", "transfer", "--to", "m1", code=1)
        cluster.run("master", "transfer", "--to", "m3")
        with disks[1].frozen():
            assert eventually(lambda: not read_status(cluster)["can_commit"])
            assert read_status(cluster)["problems"][0]["problem"] == CANNOT_COMMIT
            assert CANNOT_COMMIT in cluster.run("health", third, code=1)
    # The cluster as a whole is not healthy, since a token for masters is still valid.
    assert eventually(lambda: read_status(cluster)["failure_tolerance"] == 1)
    assert read_status(cluster)["can_commit"]


@pytest.mark.parametrize("number", [0, 1], ids=["leader", "follower"])
def test_a_master_without_descriptors_is_reported_and_does_not_lead(
    cluster: JoinedCluster, number: int
) -> None:
    def is_reported() -> bool:
        status = read_status(cluster)
        victim = status["masters"][number]
        others_are_healthy = sum(master["healthy"] for master in status["masters"]) == 2
        return others_are_healthy and not victim["healthy"] and status["leader"] != victim["id"]

    resource.prlimit(cluster.pid(cluster.machines[number]), resource.RLIMIT_NOFILE, (3, 3))
    assert eventually(is_reported)
    cluster.run("submit", "--", "true")
