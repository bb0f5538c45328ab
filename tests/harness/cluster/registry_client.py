"""Writes to a real cluster, one write at a time, and reads the registry."""

import asyncio
from random import Random

import grpc.aio

from trimast.local.cluster_file import ClusterFile, Master
from trimast.net.client.api_client import ApiClient
from trimast.net.grpc.leader_finder import LeaderFinder, NoLeader
from trimast.protos.mesos.v1.scheduler import scheduler_pb2
from trimast.protos.trimast.v1 import scheduler_link_pb2_grpc


def subscription(framework_id: str) -> scheduler_pb2.Call:
    call = scheduler_pb2.Call(type=scheduler_pb2.Call.SUBSCRIBE)
    call.framework_id.value = framework_id
    info = call.subscribe.framework_info
    info.user, info.name, info.failover_timeout = "", "written", 3_600.0
    info.id.value = framework_id
    return call


class RegistryClient:
    """Writes by subscribing frameworks. SUBSCRIBED acknowledges a write."""

    def __init__(self, cluster: ClusterFile) -> None:
        self._finder = LeaderFinder(cluster.master_addresses, random=Random(1))
        self.acknowledged: list[str] = []

    async def write(self, framework_id: str) -> bool:
        """Return whether a write was acknowledged. If it was not, it may still be committed."""
        try:
            leader = await self._finder.find(5)
            channel = self._finder.channel(leader.grpc)
            stub = scheduler_link_pb2_grpc.SchedulerLinkStub(channel)
            stream = stub.Subscribe(timeout=2)
            await stream.write(subscription(framework_id))
            event = await stream.read()
            stream.cancel()
        except NoLeader, grpc.aio.AioRpcError, asyncio.InvalidStateError:
            return False
        if not isinstance(event, scheduler_pb2.Event):
            return False
        assert event.type == scheduler_pb2.Event.SUBSCRIBED
        self.acknowledged.append(framework_id)
        return True

    async def frameworks_on(self, master: Master) -> set[str]:
        def read() -> set[str]:
            with ApiClient([master.http], 5) as api:
                return {row["id"] for row in api.list("/v1/frameworks", completed=True, stale=True)}

        return await asyncio.to_thread(read)

    async def close(self) -> None:
        await self._finder.close()


async def until_all_have(client: RegistryClient, cluster: ClusterFile, wanted: set[str]) -> None:
    """Wait until every master has all of `wanted`. The caller needs a timeout."""
    for master in cluster.masters:
        while not wanted <= await client.frameworks_on(master):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
