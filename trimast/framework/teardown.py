"""Sends the teardown of a framework to the leader."""

import grpc
import grpc.aio

from protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc
from trimast.edge.leader_finder import LeaderFinder
from trimast.edge.next_leader import submit_to_leader
from trimast.framework.refused import FrameworkRefused
from trimast.model.ids import FrameworkId


async def tear_down(finder: LeaderFinder, framework_id: FrameworkId, timeout_ms: int) -> None:
    """Tear down a framework. This is idempotent: an unknown framework counts as torn down.

    Raises:
        NoLeader, NoResponse: no leader confirmed it in time.
        FrameworkRefused: the leader refuses the teardown.
    """
    request = cluster_pb2.TeardownRequest(framework_id=framework_id)
    try:
        await submit_to_leader(
            finder,
            lambda channel: cluster_pb2_grpc.ClusterStub(channel).Teardown(request),
            timeout_s=timeout_ms / 1000,
        )
    except grpc.aio.AioRpcError as error:
        if error.code() is not grpc.StatusCode.NOT_FOUND:
            raise FrameworkRefused(error.details()) from error
