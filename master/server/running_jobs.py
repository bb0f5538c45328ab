"""The gRPC service that tells agents which results, checkpoints and attempts are needed."""

from contextlib import suppress
from typing import Any, Final

import grpc.aio
from msgspec.structs import replace

from trimast.auth.principal import current_principal
from trimast.link.orders import CHECKPOINT_ID, HELD_COPIES
from trimast.link.reports import ROUND_REPORT
from trimast.master.leader.holders.spare_copies import plan_yield, select_given_up
from trimast.master.leader.results.checkpoints import find_need, find_readable_checkpoints
from trimast.master.leader.results.inputs import find_readable_input
from trimast.master.leader.scheduler.leases import can_renew, still_counts
from trimast.master.leader.state import LeaderState
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.results.needs import keeps_results_of
from trimast.master.server.copy_rounds import CopyRounds
from trimast.master.server.gang_starts import GangStarts
from trimast.master.server.grpc_status import abort
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.operator_requests import LeadershipLost, OperatorRequests
from trimast.model.agent_link import CopyResults
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.jobs.checkpoints import CheckpointNeed
from trimast.model.jobs.info import InstanceId
from trimast.model.jobs.results import InputRead
from trimast.model.jobs.volumes import VolumeKey
from trimast.protos.trimast.v1 import agent_link_pb2 as pb
from trimast.protos.trimast.v1 import agent_link_pb2_grpc

LAUNCHES_MAX: Final = 1_000


class RunningJobsService(agent_link_pb2_grpc.RunningJobsServicer):
    def __init__(self, leader_check: LeaderCheck, requests: OperatorRequests) -> None:
        self._requests = requests
        self._leader_check = leader_check
        self._rounds: CopyRounds | None = None
        self._gangs = GangStarts()

    def _rounds_of(self, leader: ActiveLeader) -> CopyRounds:
        if self._rounds is None or self._rounds.leader is not leader:
            self._rounds = CopyRounds(leader)
        return self._rounds

    async def FindRunning(  # noqa: N802 - gRPC's name
        self, request: pb.FindRunningRequest, context: grpc.aio.ServicerContext[Any, Any]
    ) -> pb.FindRunningReply:
        leader = await self._leader_check.leader_or_redirect(context)
        if len(request.launches) > LAUNCHES_MAX:
            message = f"launches: at most {LAUNCHES_MAX} are allowed"
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, message)
        if not await self._leader_check.is_confirmed():  # A deposed leader may not know the job.
            await self._leader_check.redirect(context)
        registry = leader.state.registry
        launches = [(JobName(launch.job), launch.fence) for launch in request.launches]
        return pb.FindRunningReply(
            is_running=[registry.jobs.is_producing(*launch) for launch in launches],
            is_unfetched=[keeps_results_of(registry, *launch) for launch in launches],
        )

    async def AuthorizeInput(  # noqa: N802 - gRPC's name
        self, request: pb.AuthorizeInputRequest, context: grpc.aio.ServicerContext[Any, Any]
    ) -> pb.AuthorizeInputReply:
        leader = await self._leader_check.leader_or_redirect(context)
        if not await self._leader_check.is_confirmed():  # A deposed leader may miss a revocation.
            await self._leader_check.redirect(context)
        read = InputRead(request.agent_id, request.key, request.job, request.index)
        if request.HasField("checkpoint_of"):
            read = replace(read, checkpoint_of=request.checkpoint_of)
            job = find_readable_checkpoints(leader.state.registry, leader.state.transfers, read)
        else:
            job = _find_copied(leader.state, read) or find_readable_input(
                leader.state.registry, read
            )
        if job is None:
            return pb.AuthorizeInputReply(is_allowed=False)
        return pb.AuthorizeInputReply(is_allowed=True, owner=job.owner)

    async def FindCheckpoints(  # noqa: N802 - gRPC's name
        self, request: pb.FindCheckpointsRequest, context: grpc.aio.ServicerContext[Any, Any]
    ) -> pb.FindCheckpointsReply:
        leader = await self._leader_check.leader_or_redirect(context)
        if len(request.ids) > LAUNCHES_MAX:
            message = f"ids: at most {LAUNCHES_MAX} are allowed"
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, message)
        if not await self._leader_check.is_confirmed():  # A deposed leader may not know the task.
            await self._leader_check.redirect(context)
        agent_id = AgentId(request.agent_id)
        rounds = self._rounds_of(leader)
        reply = pb.FindCheckpointsReply()
        for checkpoint_id in map(CHECKPOINT_ID.read, request.ids):
            need = find_need(leader.state.registry, leader.state.transfers, agent_id, checkpoint_id)
            if need is CheckpointNeed.OBSOLETE and rounds.is_pending(checkpoint_id):
                need = CheckpointNeed.NEEDED
            reply.needs.append(need)
        return reply

    async def GiveUpCopies(  # noqa: N802 - gRPC's name
        self, request: pb.GiveUpCopiesRequest, context: grpc.aio.ServicerContext[Any, Any]
    ) -> pb.HeldCopies:
        leader = await self._leader_check.leader_or_redirect(context)
        agent_id = await _require_own_id(request.agent_id, context)
        if len(request.copies.results) + len(request.copies.checkpoints) > LAUNCHES_MAX:
            message = f"copies: at most {LAUNCHES_MAX} are allowed"
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, message)
        offered = HELD_COPIES.read(request.copies)
        if command := plan_yield(leader.state.copies, agent_id, offered):
            with suppress(LeadershipLost):
                await self._requests.commit_own(leader, command)
        # A deposed leader may not know that its successor counts on the agent.
        is_confirmed = await self._leader_check.is_confirmed()
        if not is_confirmed or self._leader_check.leadership.leader is not leader:
            await self._leader_check.redirect(context)
        return HELD_COPIES.write(select_given_up(leader.state.copies, agent_id, offered))

    async def JoinRound(  # noqa: N802 - gRPC's name
        self, request: pb.JoinRoundRequest, context: grpc.aio.ServicerContext[Any, Any]
    ) -> pb.JoinRoundReply:
        leader = await self._leader_check.leader_or_redirect(context)
        agent_id = await _require_own_id(request.agent_id, context)
        try:
            report = ROUND_REPORT.read(request.report)
        except (ValueError, KeyError) as error:
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, f"report: {error}")
        return pb.JoinRoundReply(round_ms=await self._rounds_of(leader).join(agent_id, report))

    async def AwaitGang(  # noqa: N802 - gRPC's name
        self, request: pb.AwaitGangRequest, context: grpc.aio.ServicerContext[Any, Any]
    ) -> pb.AwaitGangReply:
        leader = await self._leader_check.leader_or_redirect(context)
        agent_id = await _require_own_id(request.agent_id, context)
        try:
            member = InstanceId.parse(TaskId(request.task_id))
        except ValueError as error:
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, f"task_id: {error}")
        may_start = await self._gangs.wait(leader.state.registry, agent_id, member)
        return pb.AwaitGangReply(may_start=may_start)

    async def FindVolume(  # noqa: N802 - gRPC's name
        self, request: pb.FindVolumeRequest, context: grpc.aio.ServicerContext[Any, Any]
    ) -> pb.FindVolumeReply:
        leader = await self._leader_check.leader_or_redirect(context)
        agent_id = await _require_own_id(request.agent_id, context)
        if not await self._leader_check.is_confirmed():  # A deposed leader may miss a handover.
            await self._leader_check.redirect(context)
        key = VolumeKey(request.owner, request.name, request.number)
        volume = leader.state.registry.job_volumes.get(key)
        if volume is None or volume.agent_id != agent_id:
            return pb.FindVolumeReply()
        return pb.FindVolumeReply(persistence_id=volume.held.persistence_id)

    async def RenewLease(  # noqa: N802 - gRPC's name
        self, request: pb.RenewLeaseRequest, context: grpc.aio.ServicerContext[Any, Any]
    ) -> pb.RenewLeaseReply:
        leader = await self._leader_check.leader_or_redirect(context)
        agent_id = await _require_own_id(request.agent_id, context)
        if len(request.launches) > LAUNCHES_MAX:
            message = f"launches: at most {LAUNCHES_MAX} are allowed"
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, message)
        # Its successor counts from its own takeover, which must be later than this request.
        is_confirmed = await self._leader_check.is_confirmed()
        if not is_confirmed or self._leader_check.leadership.leader is not leader:
            await self._leader_check.redirect(context)
        state = leader.state
        if not can_renew(state, agent_id):
            await abort(context, grpc.StatusCode.UNAVAILABLE, f"{agent_id} has an outage")
        counts = [
            still_counts(state.registry, agent_id, TaskId(launch.task_id), launch.fence)
            for launch in request.launches
        ]
        return pb.RenewLeaseReply(counts=counts, lease_ms=state.settings.lease_ms)


async def _require_own_id(agent_id: str, context: grpc.aio.ServicerContext[Any, Any]) -> AgentId:
    """Return the agent that a request names, unless the caller's certificate is another's."""
    principal = current_principal()
    if principal.kind is IdentityKind.AGENT and principal.name != agent_id:
        message = f"agent_id: the certificate is that of {principal.name}"
        await abort(context, grpc.StatusCode.PERMISSION_DENIED, message)
    return AgentId(agent_id)


def _find_copied(state: LeaderState, read: InputRead) -> JobRecord | None:
    """Return the job that an agent asks for, if it was ordered to copy its results."""
    name = JobName(read.job)
    job = state.registry.jobs.find(name)
    if job is None or job.index != read.index:
        return None
    received = state.transfers.list_received(read.agent_id, name, read.index)
    is_known = state.registry.access.knows(IdentityKind.AGENT, read.agent_id, read.key)
    if is_known and any(isinstance(transfer.order, CopyResults) for transfer in received):
        return job
    return None
