"""Starts masters from a full registry, kills and measures them."""

import asyncio
import re
import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any, Final

import grpc.aio

from tests.bench.pauses import restore_all
from tests.bench.processes import cpu_s
from tests.bench.scale.identities import ADMIN, AGENTS_FILE, create_identities
from tests.harness.clients.url_opener import opener_for
from trimast.auth.known_clusters import IDENTITY_VARIABLE
from trimast.auth.own_identity import OwnIdentity
from trimast.jobs.api import JobApi
from trimast.local.cluster_file import ClusterFile, Master
from trimast.local.lifecycle import bring_down, bring_up, cluster_in, kill_member
from trimast.local.startup import log_of, start_member
from trimast.model.identity import IdentityKind
from trimast.net.api_client import ApiClient
from trimast.net.http_peer import HttpPeer
from trimast.net.leader_finder import LeaderAddress, LeaderFinder, NoLeader
from trimast.process.modules import IMPORT_ROOT
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc

_START_WITHIN_S: Final = 300.0
_FIND_WITHIN_S: Final = 10.0


class Masters:
    """The master processes of a benchmark.

    Attributes:
        cluster: of three masters and no agent.
        environment, agent_options: what clients and simulated agents need for TLS.
    """

    def __init__(self, cluster: ClusterFile, identities: Path | None = None) -> None:
        self.cluster = cluster
        self._identities = identities
        admin = identities and identities / ADMIN
        self._own = None if admin is None else OwnIdentity(admin)
        self._finder = LeaderFinder(cluster.master_addresses, random=Random(), identity=self._own)
        http = [master.http for master in cluster.masters]
        self.api = ApiClient(http, _START_WITHIN_S, admin)
        self.environment = {} if admin is None else {IDENTITY_VARIABLE: str(admin)}
        self.agent_options = [f"--certificates={identities / AGENTS_FILE}"] if identities else []

    @property
    def addresses(self) -> str:
        return ",".join(self.cluster.master_addresses)

    async def leader(
        self, timeout_s: float = _FIND_WITHIN_S, epoch_min: int = 0
    ) -> LeaderAddress | None:
        """None if no master leads within the time."""
        try:
            return await self._finder.find(timeout_s, epoch_min=epoch_min)
        except NoLeader:
            return None

    def pid(self, master_id: str) -> int:
        member = cluster_in(self.cluster.directory).member(master_id)
        assert member is not None
        assert member.process is not None
        return member.process.pid

    def cpu_s(self, master_id: str) -> float:
        return cpu_s(self.pid(master_id))

    def memory_mib(self) -> dict[str, float]:
        """Resident memory of each running master."""
        return self._memory_mib("VmRSS")

    def peak_memory_mib(self) -> dict[str, float]:
        """Peak resident memory of each master since `forget_peak_memory`."""
        return self._memory_mib("VmHWM")

    def forget_peak_memory(self) -> None:
        for master in cluster_in(self.cluster.directory).alive:
            Path(f"/proc/{self.pid(master.id)}/clear_refs").write_text("5")

    def kill(self, master_id: str) -> None:
        kill_member(cluster_in(self.cluster.directory), master_id)

    def start(self, master_id: str) -> None:
        cluster = cluster_in(self.cluster.directory)
        member = cluster.member(master_id)
        assert member is not None
        tls = ["--identity", str(self._identities / master_id)] if self._identities else []
        start_member(cluster, member, *tls)

    def submit(self, job: dict[str, Any]) -> None:
        JobApi(self.api).submit(job)

    def count_logged(self, event: str) -> int:
        """Return how often the masters have logged this event."""
        logs = [log_of(self.cluster, master) for master in self.cluster.masters]
        parts = (part for log in logs for part in log.parent.glob(f"{log.name}*"))
        return sum(part.read_bytes().count(event.encode()) for part in parts)

    async def until_agents_wait(self, agents: int) -> None:
        """Wait until both followers are ready to take over all agents."""
        async with asyncio.timeout(_START_WITHIN_S):
            while sum(await asyncio.to_thread(self._agents_waiting)) < 2 * agents:  # noqa: ASYNC110
                await asyncio.sleep(1)

    def _agents_waiting(self) -> list[float]:
        found = []
        for master in self.cluster.masters:
            peer = HttpPeer(master.http, self._own, IdentityKind.MASTER)
            with opener_for(peer).open(str(peer.url("/metrics"))) as response:
                found += re.findall(rb"^trimast_master_agents_waiting (\S+)", response.read(), re.M)
        return list(map(float, found))

    async def until_all_follow(self) -> None:
        """Wait until a restarted master has caught up, since two of three must run."""
        async with asyncio.timeout(_START_WITHIN_S):
            while True:
                if all(await asyncio.gather(*map(self._follows, self.cluster.masters))):
                    return
                await asyncio.sleep(0.1)

    async def _follows(self, master: Master) -> bool:
        stub = cluster_pb2_grpc.ClusterStub(self._finder.channel(master.grpc))
        try:
            told = await stub.GetLeader(cluster_pb2.GetLeaderRequest(), timeout=1)
        except grpc.aio.AioRpcError:
            return False
        return bool(told.leader_id)

    async def stop(self) -> None:
        await self._finder.close()
        await asyncio.to_thread(bring_down, self.cluster.directory)

    def _memory_mib(self, field: str) -> dict[str, float]:
        found = {}
        for master in cluster_in(self.cluster.directory).alive:
            status = Path(f"/proc/{self.pid(master.id)}/status").read_text()
            line = re.search(rf"^{field}:\s+(\d+) kB$", status, re.M)
            assert line is not None
            found[master.id] = round(int(line[1]) / 1024, 1)
        return found


async def start_masters(
    directory: Path,
    *,
    masters: int = 3,
    tasks: int = 0,
    tasks_an_agent: int = 0,
    frameworks: int = 0,
    has_tls: bool = False,
) -> Masters:
    """With `tasks`, the registry contains these with agents and frameworks; see crowded.py."""
    cluster = await bring_up(directory / "cluster", masters=masters, agents=0)
    if tasks:
        await asyncio.to_thread(bring_down, cluster.directory)
        backup = directory / "crowded.backup"
        # In a separate process, so that its memory is freed.
        arguments = f"{str(backup)!r}, {tasks}, {cluster.name!r}, {tasks_an_agent}, {frameworks}"
        make = (
            "from pathlib import Path; from tests.bench.pauses import write_crowded; "
            f"write_crowded(*((Path(a) if n == 0 else a) for n, a in enumerate(({arguments}))))"
        )
        await asyncio.to_thread(
            subprocess.run, [sys.executable, "-c", make], cwd=IMPORT_ROOT, check=True
        )
        await asyncio.to_thread(restore_all, cluster, backup)
        backup.unlink()
        if has_tls:
            return await _start_with_tls(cluster, directory / "tls", tasks // tasks_an_agent)
        cluster = await bring_up(cluster.directory, timeout_s=_START_WITHIN_S)
    return Masters(cluster)


async def _start_with_tls(cluster: ClusterFile, identities: Path, agents: int) -> Masters:
    where = {m.id: {"raft": m.raft, "grpc": m.grpc, "http": m.http} for m in cluster.masters}
    await asyncio.to_thread(create_identities, identities, cluster.name, where, agents)
    masters = Masters(cluster, identities)
    for master_id in where:
        masters.start(master_id)
    await masters.until_all_follow()
    return masters
