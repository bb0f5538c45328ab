"""gRPC service for jobs."""

from collections.abc import Awaitable
from typing import Any, NoReturn, TypeVar

import grpc
import grpc.aio

from master.api.job_requests import JobRefused, JobRequests, JobWaiters
from master.api.listings import message_of
from master.discovery.catalog import read_addresses
from master.registry.jobs.records import JobRecord
from master.server.grpc_status import abort, status_of
from master.server.leader_check import LeaderCheck
from master.server.leadership import ActiveLeader
from master.server.operator_requests import LeadershipLost
from master.views.job_rows import explanation, has_ended, job_details, job_rows, warnings_about
from master.views.roles import RoleRow, role_rows
from protos.trimast.v1 import jobs_pb2, jobs_pb2_grpc
from trimast.model.attributes import format_attributes

_Context = grpc.aio.ServicerContext[Any, Any]
_Result = TypeVar("_Result")


class JobService(jobs_pb2_grpc.JobsServicer):
    def __init__(self, leader_check: LeaderCheck, requests: JobRequests, waits: JobWaiters) -> None:
        self._leader_check = leader_check
        self._requests = requests
        self._waits = waits

    async def Submit(  # noqa: N802 - gRPC's name
        self, request: jobs_pb2.SubmitJobRequest, context: _Context
    ) -> jobs_pb2.SubmitJobReply:
        leader = await self._leader(context)
        name = await _await_or_abort(self._requests.submit(leader, request.description), context)
        return jobs_pb2.SubmitJobReply(
            name=name,
            has_ended=has_ended(leader.state, name),
            warnings=warnings_about(leader.state, name),
        )

    async def List(  # noqa: N802 - gRPC's name
        self, request: jobs_pb2.ListJobsRequest, context: _Context
    ) -> jobs_pb2.ListJobsReply:
        leader = await self._confirmed_leader(context)
        rows = job_rows(leader.state.registry, completed=request.completed)
        return jobs_pb2.ListJobsReply(jobs=[message_of(jobs_pb2.JobRow, row) for row in rows])

    async def Show(  # noqa: N802 - gRPC's name
        self, request: jobs_pb2.ShowJobRequest, context: _Context
    ) -> jobs_pb2.ShowJobReply:
        if request.wait_ms:
            job = await self._find(await self._leader(context), request.name, context)
            await self._waits.wait([job.info.name], request.wait_ms / 1000, for_all=True)
        leader = await self._confirmed_leader(context)
        job = await self._find(leader, request.name, context)
        number = request.number if request.HasField("number") else None
        registry = leader.state.registry
        addresses = await read_addresses(registry, job.info.name)
        details = job_details(registry, job, number, addresses)
        return jobs_pb2.ShowJobReply(
            job=message_of(jobs_pb2.JobRow, details.job),
            instances=[message_of(jobs_pb2.InstanceRow, row) for row in details.instances],
            failures=[message_of(jobs_pb2.InstanceRow, row) for row in details.failures],
            successes=[message_of(jobs_pb2.InstanceRow, row) for row in details.successes],
            addresses=details.addresses,
        )

    async def Explain(  # noqa: N802 - gRPC's name
        self, request: jobs_pb2.ExplainJobRequest, context: _Context
    ) -> jobs_pb2.ExplainJobReply:
        leader = await self._confirmed_leader(context)
        job = await self._find(leader, request.name, context)
        return jobs_pb2.ExplainJobReply(lines=explanation(leader.state, job))

    async def Order(  # noqa: N802 - gRPC's name
        self, request: jobs_pb2.OrderJobRequest, context: _Context
    ) -> jobs_pb2.OrderJobReply:
        leader = await self._leader(context)
        job = await self._find(leader, request.name, context)
        control = self._requests.control(leader, job.info.name, request.order, request.why)
        await _await_or_abort(control, context)
        return jobs_pb2.OrderJobReply()

    async def Move(  # noqa: N802 - gRPC's name
        self, request: jobs_pb2.MoveInstancesRequest, context: _Context
    ) -> jobs_pb2.MoveInstancesReply:
        leader = await self._leader(context)
        await _await_or_abort(self._requests.move(leader, request.name, request.numbers), context)
        return jobs_pb2.MoveInstancesReply()

    async def Drain(  # noqa: N802 - gRPC's name
        self, request: jobs_pb2.DrainAgentRequest, context: _Context
    ) -> jobs_pb2.DrainAgentReply:
        leader = await self._leader(context)
        deadline_ms = request.deadline_ms if request.HasField("deadline_ms") else None
        drain = self._requests.drain(
            leader, request.agent_id, activate=request.activate, deadline_ms=deadline_ms
        )
        await _await_or_abort(drain, context)
        return jobs_pb2.DrainAgentReply()

    async def RemoveAgent(  # noqa: N802 - gRPC's name
        self, request: jobs_pb2.RemoveAgentRequest, context: _Context
    ) -> jobs_pb2.RemoveAgentReply:
        leader = await self._leader(context)
        await _await_or_abort(self._requests.remove_agent(leader, request.agent_id), context)
        return jobs_pb2.RemoveAgentReply()

    async def TrustAgent(  # noqa: N802 - gRPC's name
        self, request: jobs_pb2.TrustAgentRequest, context: _Context
    ) -> jobs_pb2.TrustAgentReply:
        leader = await self._leader(context)
        trusted = await _await_or_abort(
            self._requests.trust_agent(
                leader, request.agent_id, request.resources, request.attributes
            ),
            context,
        )
        return jobs_pb2.TrustAgentReply(
            resources=str(trusted.resources), attributes=format_attributes(trusted.attributes)
        )

    async def ListRoles(  # noqa: N802 - gRPC's name
        self, request: jobs_pb2.ListRolesRequest, context: _Context
    ) -> jobs_pb2.ListRolesReply:
        leader = await self._confirmed_leader(context)
        rows = role_rows(leader.state.registry, leader.state)
        return jobs_pb2.ListRolesReply(roles=map(_role_to_proto, rows))

    async def SetRole(  # noqa: N802 - gRPC's name
        self, request: jobs_pb2.SetRoleRequest, context: _Context
    ) -> jobs_pb2.SetRoleReply:
        leader = await self._leader(context)
        settings = {field.name: value for field, value in request.ListFields()}
        await _await_or_abort(
            self._requests.set_role(leader, settings.pop("name", ""), settings), context
        )
        return jobs_pb2.SetRoleReply()

    async def _leader(self, context: _Context) -> ActiveLeader:
        return await self._leader_check.leader_or_redirect(context)

    async def _confirmed_leader(self, context: _Context) -> ActiveLeader:
        """Return the leader once a quorum confirms it. A deposed leader may not know newer jobs."""
        leader = await self._leader(context)
        if not await self._leader_check.is_confirmed():
            await self._leader_check.redirect(context)
        return leader

    async def _find(self, leader: ActiveLeader, name: str, context: _Context) -> JobRecord:
        try:
            return self._requests.find(leader, name)
        except JobRefused as refused:
            await _abort(refused, context)


async def _await_or_abort(request: Awaitable[_Result], context: _Context) -> _Result:
    """Return the result of the request, or abort the call with a matching status."""
    try:
        return await request
    except JobRefused as refused:
        await _abort(refused, context)
    except LeadershipLost as lost:
        await abort(context, grpc.StatusCode.UNAVAILABLE, str(lost))


async def _abort(refused: JobRefused, context: _Context) -> NoReturn:
    await abort(context, status_of(refused.reason), str(refused))


def _role_to_proto(row: RoleRow) -> jobs_pb2.RoleRow:
    settings = row.settings
    return jobs_pb2.RoleRow(
        name=settings.name,
        weight=settings.weight_milli / 1000,
        limit=str(settings.limit),
        guarantee=str(settings.guarantee),
        used=str(row.allocated),
        offered=str(row.offered),
        reserved=str(row.reserved),
        frameworks=len(row.all_frameworks),
        waiting_jobs=row.waiting_jobs,
        set_by=settings.set_by,
    )
