"""Fake masters that only answer `GetLeader`."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc
import grpc.aio

from trimast.net.grpc_server import new_grpc_server, start_grpc_server
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc


class FakeClusterService(cluster_pb2_grpc.ClusterServicer):
    """A service that responds to `GetLeader` as a test tells it to.

    Attributes:
        reply: Its response; may be changed at any time.
        asked: Number of requests.
        refuses: Reason for refusing all clients; "" to serve them.
        serves_from: Clients are served from this request on.
        is_unresponsive: Do not respond any more.
        needs_s: Do not answer requests that allow less time than this, as if overloaded.
        partitioned: Agents that reported that they cannot reach the leader; "" for requests without
            that.
    """

    def __init__(self, reply: cluster_pb2.GetLeaderReply) -> None:
        self.reply = reply
        self.asked = 0
        self.refuses = ""
        self.serves_from = 0
        self.is_unresponsive = False
        self.needs_s = 0.0
        self.partitioned: set[str] = set()
        self.address = ""

    async def GetLeader(  # noqa: N802 (named in the .proto)
        self,
        request: cluster_pb2.GetLeaderRequest,
        context: "grpc.aio.ServicerContext[Any, Any]",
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


@asynccontextmanager
async def master(port: int = 0, **says: Any) -> AsyncIterator[FakeClusterService]:
    answering = FakeClusterService(cluster_pb2.GetLeaderReply(**says))  # type: ignore[abstract]
    server = new_grpc_server()
    cluster_pb2_grpc.add_ClusterServicer_to_server(answering, server)
    bound = await start_grpc_server(server, host="127.0.0.1", port=port)
    answering.address = f"127.0.0.1:{bound}"
    try:
        yield answering
    finally:
        await server.stop(None)
