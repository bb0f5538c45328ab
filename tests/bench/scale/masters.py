"""Starts masters from a full registry, kills and measures them."""

import asyncio
import os
import re
import subprocess
import sys
import time
from pathlib import Path
from random import Random
from typing import Any, Final

import grpc.aio

from tests.bench.processes import cpu_s
from tests.bench.scale.build_steps import START_WITHIN_S
from tests.bench.scale.identities import ADMIN, AGENTS_FILE
from tests.harness.clients.url_opener import opener_for
from trimast.auth.known_clusters import IDENTITY_VARIABLE
from trimast.auth.own_identity import OwnIdentity
from trimast.jobs.api import JobApi
from trimast.local.cluster_file import ClusterFile, Master
from trimast.local.lifecycle import bring_down, bring_up, cluster_in, kill_member
from trimast.local.processes import wait_gone
from trimast.local.startup import log_of, start_member
from trimast.model.identity import IdentityKind
from trimast.net.client.api_client import ApiClient
from trimast.net.client.http_peer import HttpPeer
from trimast.net.grpc.leader_finder import LeaderAddress, LeaderFinder, NoLeader
from trimast.process.modules import IMPORT_ROOT
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc

_FIND_WITHIN_S: Final = 10.0


class Masters:
    """The master processes of a benchmark.

    Attributes:
        cluster: of masters only.
        environment, agent_options: what clients and simulated agents need for TLS.
    """

    def __init__(
        self, cluster: ClusterFile, build: str = IMPORT_ROOT, identities: Path | None = None
    ) -> None:
        self._build = build
        self.cluster = cluster
        self._identities = identities
        admin = identities and identities / ADMIN
        self._own = None if admin is None else OwnIdentity(admin)
        self._finder = LeaderFinder(cluster.master_addresses, random=Random(), identity=self._own)
        http = [master.http for master in cluster.masters]
        self.api = ApiClient(http, START_WITHIN_S, admin)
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
        """Start a master, as soon as its former process is gone."""
        cluster = cluster_in(self.cluster.directory)
        member = cluster.member(master_id)
        assert member is not None
        if member.process is not None:
            wait_gone([member.process], START_WITHIN_S)
        tls = ["--identity", str(self._identities / master_id)] if self._identities else []
        if self._build == IMPORT_ROOT:
            start_member(cluster, member, *tls)
        else:
            _run_step(self._build, cluster, "start", master_id, *tls)

    def http_peer(self, master: Master) -> HttpPeer:
        return HttpPeer(master.http, self._own, IdentityKind.MASTER)

    def submit(self, job: dict[str, Any]) -> None:
        JobApi(self.api).submit(job)

    def count_logged(self, event: str) -> int:
        """Return how often the masters have logged this event."""
        logs = [log_of(self.cluster, master) for master in self.cluster.masters]
        parts = (part for log in logs for part in log.parent.glob(f"{log.name}*"))
        return sum(part.read_bytes().count(event.encode()) for part in parts)

    async def until_agents_wait(self, agents: int) -> None:
        """Wait until all followers are ready to take over all agents.

        Raises:
            TimeoutError: No further agent has connected for `START_WITHIN_S`.
        """
        streams = (len(self.cluster.masters) - 1) * agents
        highest = 0.0
        progressed_s = time.monotonic()
        while sum(waiting := await asyncio.to_thread(self._agents_waiting)) < streams:
            if sum(waiting) > highest:
                highest = sum(waiting)
                progressed_s = time.monotonic()
            if time.monotonic() - progressed_s > START_WITHIN_S:
                raise TimeoutError(f"of {agents} agents, only {waiting} wait at the masters")
            await asyncio.sleep(1)

    def _agents_waiting(self) -> list[float]:
        found = []
        for master in self.cluster.masters:
            peer = self.http_peer(master)
            with opener_for(peer).open(str(peer.url("/metrics"))) as response:
                found += re.findall(rb"^trimast_master_agents_waiting (\S+)", response.read(), re.M)
        return list(map(float, found))

    async def until_all_follow(self) -> None:
        """Wait until a restarted master has caught up, since two of three must run."""
        async with asyncio.timeout(START_WITHIN_S):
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
    build: str = IMPORT_ROOT,
) -> Masters:
    """With `tasks`, the registry contains these with agents and frameworks; see crowded.py."""
    cluster = await bring_up(directory / "cluster", masters=masters, agents=0)
    if not tasks:
        return Masters(cluster)
    await asyncio.to_thread(bring_down, cluster.directory)

    async def run(step: str, *arguments: object) -> None:
        await asyncio.to_thread(_run_step, build, cluster, step, *arguments)

    restoring = run("restore", tasks, tasks_an_agent, frameworks)
    if not has_tls:
        await restoring
        await run("start_all")
        return Masters(cluster_in(cluster.directory), build)
    identities = directory / "tls"
    await asyncio.gather(restoring, run("certify", identities, tasks // tasks_an_agent))
    started = Masters(cluster, build, identities)
    try:
        for master in cluster.masters:
            await asyncio.to_thread(started.start, master.id)
        await started.until_all_follow()
    except BaseException:
        await started.stop()
        raise
    return started


def _run_step(build: str, cluster: ClusterFile, step: str, *arguments: object) -> None:
    """Run a step of build_steps.py in a checkout, with its own Python if it has one."""
    checkout = Path(build).absolute()
    python = checkout / ".venv/bin/python"
    if build == IMPORT_ROOT or not python.exists():
        python = Path(sys.executable)
    script = Path(__file__).with_name("build_steps.py")
    command = [python, "-P", script, step, cluster.directory, *arguments]
    # The memory profile loads its probe through the inherited path.
    paths = filter(None, [str(checkout), os.environ.get("PYTHONPATH")])
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(paths)}
    subprocess.run(list(map(str, command)), cwd=checkout, env=environment, check=True)
