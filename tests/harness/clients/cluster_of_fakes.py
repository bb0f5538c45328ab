"""A fake of the gRPC service `Cluster`, and masters that serve nothing else."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import grpc
import grpc.aio

from trimast.net.grpc.server import new_grpc_server, start_grpc_server
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc

EpochWaiter = Callable[[], Awaitable[int]]


class FakeClusterService(cluster_pb2_grpc.ClusterServicer):
    """A service that responds as a test tells it to.

    Attributes:
        asked: Number of `GetLeader` requests.
        refuses: Reason for refusing all clients; "" to serve them.
        serves_from: Clients are served from this request on.
        is_unresponsive: Do not respond any more.
        needs_s: Do not answer requests that allow less time than this, as if overloaded.
        partitioned: Agents that reported that they cannot reach the leader; "" for requests without
            that.
        next_epoch: Waits for the response to `WatchLeader`; None if that call is not implemented.
        watched_epochs: The epochs in the `WatchLeader` requests.
        torn_down: Frameworks for which `Teardown` was called.
    """

    def __init__(self, get_reply: Callable[[], cluster_pb2.GetLeaderReply]) -> None:
        self._get_reply = get_reply
        self.asked = 0
        self.refuses = ""
        self.serves_from = 0
        self.is_unresponsive = False
        self.needs_s = 0.0
        self.partitioned: set[str] = set()
        self.next_epoch: EpochWaiter | None = None
        self.watched_epochs: list[int] = []
        self.torn_down: list[str] = []
        self.address = ""

    @property
    def reply(self) -> cluster_pb2.GetLeaderReply:
        """The current response to `GetLeader`."""
        return self._get_reply()

    async def GetLeader(  # noqa: N802 (named in the .proto)
        self,
        request: cluster_pb2.GetLeaderRequest,
        context: grpc.aio.ServicerContext[Any, Any],
    ) -> cluster_pb2.GetLeaderReply:
        self.asked += 1
        if self.asked == self.serves_from:
            self.refuses = ""
        self.partitioned.add(request.partitioned_agent)
        if self.is_unresponsive or (self.needs_s and context.time_remaining() < self.needs_s):
            await asyncio.Event().wait()
        if self.refuses:
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, self.refuses)
        return self.reply

    async def WatchLeader(  # noqa: N802
        self, request: cluster_pb2.WatchLeaderRequest, context: Any
    ) -> cluster_pb2.WatchLeaderReply:
        self.watched_epochs.append(request.epoch)
        if self.next_epoch is None:
            await context.abort(grpc.StatusCode.UNIMPLEMENTED, "as a master of an older release")
            raise AssertionError("aborted")
        return cluster_pb2.WatchLeaderReply(epoch=await self.next_epoch())

    async def GetOwnPolicy(  # noqa: N802
        self, _request: cluster_pb2.GetOwnPolicyRequest, _context: Any
    ) -> cluster_pb2.GetOwnPolicyReply:
        raise AssertionError("only masters ask for this")

    async def Teardown(  # noqa: N802
        self, request: cluster_pb2.TeardownRequest, context: Any
    ) -> cluster_pb2.TeardownReply:
        if request.framework_id == "unknown":
            await context.abort(grpc.StatusCode.NOT_FOUND, "framework 'unknown' is not known")
        self.torn_down.append(request.framework_id)
        return cluster_pb2.TeardownReply()


@asynccontextmanager
async def master(
    port: int = 0, *, next_epoch: EpochWaiter | None = None, **says: Any
) -> AsyncIterator[FakeClusterService]:
    """Serve a master whose `reply` has the given fields. A test may change them at any time."""
    reply = cluster_pb2.GetLeaderReply(**says)
    service = FakeClusterService(lambda: reply)
    service.next_epoch = next_epoch
    server = new_grpc_server()
    cluster_pb2_grpc.add_ClusterServicer_to_server(service, server)
    bound = await start_grpc_server(server, host="127.0.0.1", port=port)
    service.address = f"127.0.0.1:{bound}"
    try:
        yield service
    finally:
        await server.stop(None)
