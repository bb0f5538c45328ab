"""The gRPC service that tells agents which jobs are unfinished, so that they spare the results."""

from typing import Any, Final

import grpc.aio

from trimast.master.server.grpc_status import abort
from trimast.master.server.leader_check import LeaderCheck
from trimast.model.ids import JobName
from trimast.protos.trimast.v1 import agent_link_pb2 as pb
from trimast.protos.trimast.v1 import agent_link_pb2_grpc

LAUNCHES_MAX: Final = 1_000


class RunningJobsService(agent_link_pb2_grpc.RunningJobsServicer):
    def __init__(self, leader_check: LeaderCheck) -> None:
        self._leader_check = leader_check

    async def FindRunning(  # noqa: N802 - gRPC's name
        self, request: pb.FindRunningRequest, context: grpc.aio.ServicerContext[Any, Any]
    ) -> pb.FindRunningReply:
        leader = await self._leader_check.leader_or_redirect(context)
        if len(request.launches) > LAUNCHES_MAX:
            message = f"launches: at most {LAUNCHES_MAX} are allowed"
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, message)
        if not await self._leader_check.is_confirmed():  # A deposed leader may not know the job.
            await self._leader_check.redirect(context)
        jobs = leader.state.registry.jobs
        states = [
            jobs.is_producing(JobName(launch.job), launch.fence) for launch in request.launches
        ]
        return pb.FindRunningReply(is_running=states)
