"""gRPC service for administrators: tokens, permissions, the authority, and the audit log."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import grpc.aio

from master.auth.codec import access_command_from_proto, access_to_proto
from master.auth.guard import MasterAccess
from master.leader.events import CommandRequested
from master.registry.auth import AccessCommand, RotateAuthority
from master.registry.auth_state import AccessState
from master.server.grpc_status import abort, status_of
from master.server.leader_check import LeaderCheck
from master.server.operator_requests import LeadershipLost, OperatorRequests
from protos.trimast.v1 import access_pb2, access_pb2_grpc
from trimast.model.refusal import Refused
from trimast.net.messages import BadMessage

_Context = grpc.aio.ServicerContext[Any, Any]

LINES_PER_REPLY = 500


class AccessService(access_pb2_grpc.AccessServicer):
    def __init__(
        self, leader_check: LeaderCheck, requests: OperatorRequests, access: MasterAccess
    ) -> None:
        self._leader_check = leader_check
        self._requests = requests
        self._access = access

    async def Change(  # noqa: N802 - gRPC's name
        self, request: access_pb2.ChangeAccessRequest, context: _Context
    ) -> access_pb2.ChangeAccessReply:
        leader = await self._leader_check.leader_or_redirect(context)
        try:
            command = await self._command(request, leader.state.registry.access)
            response = await self._requests.execute(leader, lambda n: CommandRequested(n, command))
        except (BadMessage, ValueError) as error:
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, str(error))
        except LeadershipLost as lost:
            await abort(context, grpc.StatusCode.UNAVAILABLE, str(lost))
        if isinstance(response.outcome, Refused):
            await abort(context, status_of(response.outcome.reason), response.outcome.detail)
        return access_pb2.ChangeAccessReply()

    async def _command(
        self, request: access_pb2.ChangeAccessRequest, access: AccessState
    ) -> AccessCommand:
        """Decode the requested command, or raise BadMessage or ValueError if it is invalid."""
        command = access_command_from_proto(request.command)
        if not isinstance(command, RotateAuthority):
            return command
        signer = self._access.signer
        if signer is None or not access.has_authority:
            raise BadMessage("this master has no key for the authority of the cluster")
        current, wanted = access.authorities[0], request.command.rotate
        return RotateAuthority(await asyncio.to_thread(signer.next_authority, current, wanted))

    async def Show(  # noqa: N802 - gRPC's name
        self, request: access_pb2.ShowAccessRequest, context: _Context
    ) -> access_pb2.ShowAccessReply:
        leader = await self._leader_check.leader_or_redirect(context)
        return access_to_proto(leader.state.registry.access)

    async def Audit(  # noqa: N802 - gRPC's name
        self, request: access_pb2.AuditRequest, context: _Context
    ) -> AsyncIterator[access_pb2.AuditReply]:
        # The file may have hundreds of thousands of lines.
        access = self._access
        lines_of = access.access_log.file.lines if request.attempts else access.audit_log.lines
        if request.launches:
            lines_of = access.launch_log.lines
        found = await asyncio.to_thread(lambda: list(lines_of(request.by, request.last)))
        for start in range(0, len(found), LINES_PER_REPLY):
            lines = found[start : start + LINES_PER_REPLY]
            yield access_pb2.AuditReply(lines=b"".join(lines))

    async def CheckAudit(  # noqa: N802 - gRPC's name
        self, request: access_pb2.CheckAuditRequest, context: _Context
    ) -> access_pb2.CheckAuditReply:
        try:
            check = self._access.audit_log.check(request.first_index, request.last_index)
            check_attempts = self._access.access_log.file.check()
            check_launches = self._access.launch_log.check()
            found = await asyncio.to_thread(check)
            attempts = await asyncio.to_thread(check_attempts)
            launches = await asyncio.to_thread(check_launches)
        except OSError as error:
            await abort(context, grpc.StatusCode.INTERNAL, f"the audit log is unreadable: {error}")
        return access_pb2.CheckAuditReply(
            faults=(*found.faults, *attempts.faults, *launches.faults),
            lines=found.lines,
            first_index=found.first_index,
            last_index=found.last_index,
            digest=found.digest,
        )
