"""Executes the commands of operators, from the v1 API and from forms."""

from collections.abc import Callable, Collection, Mapping
from typing import Final

import structlog
from aiohttp import web

from master.edge.authenticating import request_principal
from master.edge.leadership import ActiveLeader
from master.edge.mesos.agent_commands import AGENT_COMMANDS, agent_command
from master.edge.mesos.maintenance_commands import (
    MAINTENANCE_COMMANDS,
    changed_agents,
    maintenance_command,
)
from master.edge.mesos.role_commands import ROLE_COMMANDS, role_command
from master.edge.operator_requests import LeadershipLost, OperatorRequests
from master.edge.refusal_status import mesos_status_of
from master.leader.events import CommandRequested, ConversionRequested, LeaderEvent
from master.registry.command import Command
from master.registry.frameworks import RemoveFramework
from master.registry.maintenance import ScheduleMaintenance, SetMachineMode
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.master import master_pb2
from trimast.edge.access.access_log import note_refused
from trimast.edge.clock import wall_ms
from trimast.edge.mesos.calls import Refusal
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.resources_codec import check_few, resources_from_proto
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.operation import Operation, OperationKind
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.resource_kind import kinds_in

log = structlog.get_logger()

_Call = master_pb2.Call
_KINDS: Final[Mapping[int, OperationKind]] = {
    _Call.RESERVE_RESOURCES: OperationKind.RESERVE,
    _Call.UNRESERVE_RESOURCES: OperationKind.UNRESERVE,
    _Call.CREATE_VOLUMES: OperationKind.CREATE,
    _Call.DESTROY_VOLUMES: OperationKind.DESTROY,
}
COMMANDS: Final = frozenset(
    {_Call.TEARDOWN, *_KINDS, *ROLE_COMMANDS, *AGENT_COMMANDS, *MAINTENANCE_COMMANDS}
)
UNKNOWN_FRAMEWORK: Final = "No framework found with specified ID"
UNKNOWN_AGENT: Final = "No agent found with specified ID"
_MESSAGES: Final = {
    RefusalReason.AGENT_UNKNOWN: UNKNOWN_AGENT,
    RefusalReason.FRAMEWORK_UNKNOWN: UNKNOWN_FRAMEWORK,
}


def log_command(request: web.Request, order: str) -> None:
    """Log the client before the command is executed."""
    log.info(
        "operator_command_received",
        command=order,
        peer=request.remote,
        principal=request_principal() or "",
    )


class OperatorCommands:
    def __init__(self, operator_requests: OperatorRequests) -> None:
        self._operator_requests = operator_requests

    async def execute(self, leader: ActiveLeader, call: master_pb2.Call) -> web.Response:
        """Execute a call. Raises `Refusal` with the reason if it fails."""
        if call.type == _Call.TEARDOWN:
            await self.tear_down(leader, call.teardown.framework_id.value)
            return web.Response(status=200)
        if call.type in ROLE_COMMANDS:
            roles = role_command(leader.state.registry, call)
            return await self._change(leader, roles if roles.changes else None)
        if call.type in AGENT_COMMANDS:
            return await self._change(leader, agent_command(leader.state.registry, call, wall_ms()))
        if call.type in MAINTENANCE_COMMANDS:
            return await self._maintain(leader, maintenance_command(call))
        agent_id, operation = _operation(call)
        await self._submit(leader, lambda number: ConversionRequested(number, agent_id, operation))
        return web.Response(status=202)

    async def _maintain(
        self, leader: ActiveLeader, command: ScheduleMaintenance | SetMachineMode
    ) -> web.Response:
        fault = command.validate(leader.state.registry)
        if fault is not None:
            raise Refusal(400, fault)
        if isinstance(command, SetMachineMode):
            # Do this before the machines, so that the client can retry everything after a failover.
            for change in changed_agents(leader.state, command, wall_ms()):
                await self._change(leader, change)
        return await self._change(leader, command)

    async def _change(self, leader: ActiveLeader, command: Command | None) -> web.Response:
        """Commit a command. None means that nothing has to change."""
        if command is not None:
            await self._submit(leader, lambda number: CommandRequested(number, command))
        return web.Response(status=200)

    async def tear_down(self, leader: ActiveLeader, framework_id: str) -> None:
        """Remove a framework and kill its tasks. Raises `Refusal` if that fails."""
        command = RemoveFramework(FrameworkId(framework_id), None)
        await self._submit(leader, lambda number: CommandRequested(number, command))

    async def _submit(self, leader: ActiveLeader, event: Callable[[int], LeaderEvent]) -> None:
        try:
            answer = await self._operator_requests.ask(leader, event)
        except LeadershipLost as lost:
            raise Refusal(503, str(lost)) from None
        if isinstance(answer.outcome, Refused):
            reason, detail = answer.outcome.reason, answer.outcome.detail
            text = _MESSAGES.get(reason, f"{reason}: {detail}")
            raise Refusal(mesos_status_of(reason), text)


def _operation(call: master_pb2.Call) -> tuple[AgentId, Operation]:
    """Return the agent and the operation of a call. Raises `Refusal` if it is invalid."""
    kind = _KINDS[call.type]
    agent, resources = _agent_and_resources(call)
    try:
        check_few(resources)
        operation = Operation(kind, resources_from_proto(resources))
    except BadMessage as error:
        raise Refusal(400, f"Invalid {kind.name} operation: {error}") from None
    principal = request_principal()
    if kind is OperationKind.RESERVE and principal is not None:
        _check_principal(operation, principal)
    return AgentId(agent.value), operation


def _agent_and_resources(
    call: master_pb2.Call,
) -> tuple[mesos_pb2.AgentID, Collection[mesos_pb2.Resource]]:
    if call.type == _Call.RESERVE_RESOURCES:
        return call.reserve_resources.agent_id, call.reserve_resources.resources
    if call.type == _Call.UNRESERVE_RESOURCES:
        return call.unreserve_resources.agent_id, call.unreserve_resources.resources
    if call.type == _Call.CREATE_VOLUMES:
        return call.create_volumes.agent_id, call.create_volumes.volumes
    return call.destroy_volumes.agent_id, call.destroy_volumes.volumes


def _check_principal(operation: Operation, principal: str) -> None:
    """Check that an operator reserves resources only for their own principal."""
    for kind in kinds_in(operation.resources):
        if kind.principal != principal:
            why = (
                f"Invalid RESERVE operation: it is made by principal '{principal}', and reserves"
                f" in the name of '{kind.principal}'"
            )
            note_refused(f"{operation.kind} {operation.resources}", why)
            raise Refusal(400, why)
