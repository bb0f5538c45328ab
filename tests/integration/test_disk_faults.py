"""Disks of running masters fail, fill up, hang or lie, and no acknowledged write is lost.

strace intercepts system calls of one master, and returns errors for some of them.
"""

import asyncio
import itertools
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.cluster.registry_client import RegistryClient, until_all_have
from trimast.local.cluster_file import ClusterFile, Master
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member, revive, start_one
from trimast.local.processes import is_alive
from trimast.local.startup import log_of
from trimast.replication.storage.identity import LOCK_FILE

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(
        shutil.which("strace") is None, reason="strace is not installed: it makes the disk fail"
    ),
]

STORY_S = 40
DELAY_US = 300_000


class Writer:
    """Sends one write after the other."""

    def __init__(self, cluster: ClusterFile) -> None:
        self.client = RegistryClient(cluster)
        self._one_more = asyncio.Event()

    async def write_on(self) -> None:
        for number in itertools.count():
            if await self.client.write(f"w-{number}"):
                self._one_more.set()

    async def until_more(self, count: int) -> None:
        """Wait for this many further acknowledged writes."""
        wanted = len(self.client.acknowledged) + count
        while len(self.client.acknowledged) < wanted:
            self._one_more.clear()
            await self._one_more.wait()


@asynccontextmanager
async def writing(cluster: ClusterFile) -> AsyncIterator[Writer]:
    """Writes during the block. Afterwards, each master must have all acknowledged writes."""
    writer = Writer(cluster)
    task = asyncio.create_task(writer.write_on())
    try:
        async with asyncio.timeout(STORY_S):
            await writer.until_more(5)
            yield writer
            await writer.until_more(5)
            task.cancel()
            await asyncio.wait([task])
            await revive(cluster.directory)
            current = cluster_in(cluster.directory)
            await until_all_have(writer.client, current, set(writer.client.acknowledged))
    finally:
        task.cancel()
        await writer.client.close()


@asynccontextmanager
async def injected(
    master: Master, trace: Path, fault: str, *, path: Path | None = None
) -> AsyncIterator[None]:
    """Inject a fault into the system calls of a master.

    Args:
        fault: in the format of `strace --inject`.
        path: only calls for this file; None for all.
    """
    assert master.process is not None
    only = ["-P", str(path)] if path is not None else []
    strace = await asyncio.create_subprocess_exec(
        *("strace", "-fy", "-o", str(trace), "-e", f"trace={fault.partition(':')[0]}", *only),
        *("-e", f"inject={fault}", "-p", str(master.process.pid)),
        stderr=asyncio.subprocess.PIPE,
    )
    assert strace.stderr is not None
    said = await strace.stderr.readline()
    assert b"attached" in said, said.decode()
    try:
        yield
    finally:
        if strace.returncode is None:
            # strace detaches from live processes. Sometimes it keeps waiting for a dead one.
            strace.terminate() if is_alive(master.process) else strace.kill()
        await strace.communicate()


async def until_dead(master: Master) -> None:
    while is_alive(master.process):  # noqa: ASYNC110
        await asyncio.sleep(0.02)


async def leader(cluster: ClusterFile) -> Master:
    return await leader_of(cluster, 10)


async def follower(cluster: ClusterFile) -> Master:
    leads = await leader(cluster)
    return next(master for master in cluster.masters if master.id != leads.id)


def changes_of_leader(cluster: ClusterFile) -> int:
    logs = [log_of(cluster, master).read_text(encoding="utf-8") for master in cluster.masters]
    return sum(text.count("raft_leadership_gained") for text in logs)


Chosen = Callable[[ClusterFile], Awaitable[Master]]


@pytest.mark.parametrize("chosen", [leader, follower])
@pytest.mark.parametrize(
    ("fault", "cause"),
    [
        ("fdatasync:error=EIO:when=3+", "disk_failed"),
        ("pwrite64:error=ENOSPC:when=5+", "disk_full"),
    ],
)
def test_a_master_whose_disk_fails_exits_with_the_reason_and_does_not_retry(
    start_cluster: StartCluster, tmp_path: Path, chosen: Chosen, fault: str, cause: str
) -> None:
    """The other masters continue. After a restart, the master catches up."""
    cluster = start_cluster(masters=3, agents=0)
    trace = tmp_path / "trace"

    async def story() -> None:
        async with writing(cluster) as writer:
            victim = await chosen(cluster)
            async with injected(victim, trace, fault):
                await until_dead(victim)
            await writer.until_more(10)
            for master in cluster.masters:
                if master.id != victim.id:
                    assert await writer.client.frameworks_on(master)
            start_one(cluster_in(cluster.directory), victim.id)
            await writer.until_more(10)
        assert f"cause={cause}" in log_of(cluster, victim).read_text(encoding="utf-8")

    asyncio.run(story())
    calls = trace.read_text(encoding="utf-8").splitlines()
    failed = [call for call in calls if "(INJECTED)" in call]
    # An idle master probes its disk by writing to the lock file, and tolerates ENOSPC there.
    tolerated = [call for call in failed if f"/{LOCK_FILE}>" in call and "ENOSPC" in call]
    assert len(failed) - len(tolerated) == 1, failed


@pytest.mark.parametrize("chosen", [leader, follower])
def test_a_disk_that_lies_about_a_write_loses_nothing_acknowledged(
    start_cluster: StartCluster, tmp_path: Path, chosen: Chosen
) -> None:
    """The call reports one written byte, but writes none, so the rest follows a hole."""
    cluster = start_cluster(masters=3, agents=0)

    async def story() -> None:
        async with writing(cluster) as writer:
            victim = await chosen(cluster)
            async with injected(victim, tmp_path / "trace", "pwrite64:retval=1:when=3"):
                await writer.until_more(20)
            # A master exits by itself after a short write to a file that it overwrites in place.
            if is_alive(victim.process):
                kill_member(cluster_in(cluster.directory), victim.id)
            start_one(cluster_in(cluster.directory), victim.id)

    asyncio.run(story())


def test_a_leader_killed_during_a_sync_loses_nothing_acknowledged(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=3, agents=0)

    async def story() -> None:
        async with writing(cluster) as writer:
            for when in (2, 7):
                victim = await leader(cluster_in(cluster.directory))
                trace = tmp_path / f"trace-{when}"
                async with injected(victim, trace, f"fdatasync:signal=KILL:when={when}"):
                    await until_dead(victim)
                await writer.until_more(10)
                start_one(cluster_in(cluster.directory), victim.id)
                await writer.until_more(10)

    asyncio.run(story())


def test_a_follower_with_a_slow_disk_does_not_slow_writes(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=3, agents=0)

    async def story() -> None:
        async with writing(cluster) as writer:
            before = changes_of_leader(cluster)
            victim = await follower(cluster)
            # One sync outlasts the test, so no acknowledged write has waited for it.
            fault = f"fdatasync:delay_enter={STORY_S * 1_000_000}"
            async with injected(victim, tmp_path / "trace", fault):
                await writer.until_more(40)
            assert changes_of_leader(cluster) == before

    asyncio.run(story())


def test_a_leader_with_a_slow_disk_delays_writes_only_briefly(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=3, agents=0)

    async def story() -> None:
        async with writing(cluster) as writer:
            victim = await leader(cluster)
            fault = f"fdatasync:delay_enter={DELAY_US}"
            async with injected(victim, tmp_path / "trace", fault):
                # The delays stop because a master with a healthy disk takes over.
                while (await leader(cluster)).id == victim.id:
                    await writer.until_more(1)
                await writer.until_more(40)

    asyncio.run(story())


def test_a_master_that_cannot_store_its_term_exits(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=3, agents=0)

    async def story() -> None:
        async with writing(cluster) as writer:
            victim, old = await follower(cluster), await leader(cluster)
            term_file = cluster.directory / victim.id / "term.a"
            fault = "fdatasync:error=EIO"
            async with injected(victim, tmp_path / "trace", fault, path=term_file):
                kill_member(cluster_in(cluster.directory), old.id)
                await until_dead(victim)
            start_one(cluster_in(cluster.directory), old.id)
            await writer.until_more(10)
            start_one(cluster_in(cluster.directory), victim.id)
        assert "cause=disk_failed" in log_of(cluster, victim).read_text(encoding="utf-8")

    asyncio.run(story())
