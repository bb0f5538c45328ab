"""A cluster of real processes, and what must hold for it after every request."""

import asyncio
import json
import re
import shutil
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, Final, Self

import grpc.aio
import psutil
from aiohttp import ClientError

from tests.fuzz.end_to_end.live_framework import LiveFramework
from tests.fuzz.end_to_end.requests import KnownIds, Port, Request
from tests.fuzz.end_to_end.sender import Response, Sender
from tests.fuzz.end_to_end.tracebacks import Logs
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import bring_down, bring_up
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc

RESOURCES: Final = "cpus:4;mem:2048;disk:1024;ports:[31000-31999]"
LASTING: Final = "lasting"
"""Name of a job and of a task that run all the time."""
_JOB: Final = {"command": "sleep 100000", "service": True, "cpus": 0.01, "memory": 1}
_RECONNECTS: Final = re.compile(r"^trimast_agent_link_reconnects_total (\S+)$", re.M)
LEADER_WITHIN_S: Final = 10.0
STOP_GRACE_S: Final = 2.0
LEADER_CHANGED: Final = "the leader has changed"


class FuzzedCluster:
    """Runs within `async with`.

    Args:
        directory: for its files; it must not exist.

    Attributes:
        framework: is subscribed all the time.
        leader: connection to the leading master, for valid calls.
    """

    framework: LiveFramework
    leader: grpc.aio.Channel
    logs: Logs

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._running = AsyncExitStack()

    async def __aenter__(self) -> Self:
        await self._start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._running.aclose()

    async def restart(self) -> None:
        """Begin again with a new cluster."""
        await self._running.aclose()
        await self._start()

    async def _start(self) -> None:
        async with AsyncExitStack() as running:
            self._members = await bring_up(
                self._directory, masters=3, agents=1, resources=RESOURCES
            )
            running.push_async_callback(asyncio.to_thread, self._remove)
            leads = await _who_leads(self._members)
            self._epoch = leads.epoch
            masters = sorted(self._members.masters, key=lambda each: each.id != leads.master_id)
            leader, follower, _ = masters
            [agent] = self._members.agents
            assert leader.process is not None
            self._leader_process = psutil.Process(leader.process.pid)
            self.leader = grpc.aio.insecure_channel(leader.grpc)
            running.push_async_callback(self.leader.close)
            self._sender = Sender({Port.LEADER: leader, Port.FOLLOWER: follower}, agent.http)
            running.push_async_callback(self._sender.close)
            known = KnownIds(agent_id=agent.agent_id, task_id=LASTING, job=LASTING)
            self.framework = LiveFramework(leader.http, known)
            running.push_async_callback(self.framework.close)
            self.logs = Logs(self._directory / "logs")
            await self.ask("POST", "/v1/jobs", {"name": LASTING, **_JOB})
            self._running = running.pop_all()

    def _remove(self) -> None:
        bring_down(self._directory, grace_s=STOP_GRACE_S)
        shutil.rmtree(self._directory)

    @property
    def http_addresses(self) -> list[str]:
        return list(self._members.http_addresses.values())

    async def send(self, request: Request) -> Response:
        return await self._sender.send(request)

    async def ask(self, method: str, target: str, body: Any = None) -> Any:
        """Return the response of the leader to a valid request."""
        url = self._sender.url(Port.LEADER, target)
        data = None if body is None else json.dumps(body)
        async with self._sender.session.request(method, url, data=data) as response:
            return await response.json()

    def leader_cpu_s(self) -> float:
        """CPU time that the event loop of the leader has used, without other threads."""
        pid = self._leader_process.pid
        [loop] = [thread for thread in self._leader_process.threads() if thread.id == pid]
        return loop.user_time + loop.system_time

    async def fault(self) -> str | None:
        """Return None if all processes run, the same master leads, and its agent is connected."""
        members = self._members
        ended = {each.id for each in members.members} - {each.id for each in members.alive}
        if ended:
            return f"{', '.join(sorted(ended))} ended"
        try:
            epoch = (await _who_leads(members)).epoch
            metrics = self._sender.url(Port.AGENT, "/metrics")
            async with self._sender.session.get(metrics) as response:
                reconnects = _RECONNECTS.search(await response.text())
        except (ClientError, TimeoutError) as error:
            return f"the cluster does not answer: {error!r}"
        if epoch != self._epoch:
            return LEADER_CHANGED
        if reconnects is None or float(reconnects[1]):
            return "the agent has connected again"
        return None


async def _who_leads(cluster: ClusterFile) -> cluster_pb2.GetLeaderReply:
    """Raises TimeoutError."""
    async with asyncio.timeout(LEADER_WITHIN_S):
        while True:
            for address in cluster.master_addresses:
                async with grpc.aio.insecure_channel(address) as channel:
                    call = cluster_pb2_grpc.ClusterStub(channel).GetLeader
                    try:
                        reply = await call(cluster_pb2.GetLeaderRequest(), timeout=2)
                    except grpc.aio.AioRpcError:
                        continue
                    if reply.leading:
                        return reply
            await asyncio.sleep(0.1)
