"""Converts operator calls to registry commands, and executes them."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Final

import structlog
from aiohttp import web

from trimast.auth.access_log import record_refused
from trimast.auth.principal import current_user
from trimast.master.auth.basic_auth import request_principal
from trimast.master.leader.agents.drain import find_down_machines, validate_activation
from trimast.master.leader.closing_times import machine_ids_of
from trimast.master.leader.events import CommandRequested, ConversionRequested, LeaderEvent
from trimast.master.leader.state import LeaderState
from trimast.master.registry.cluster.agents import DrainAgent, RemoveAgent
from trimast.master.registry.cluster.maintenance import ScheduleMaintenance, SetMachineMode
from trimast.master.registry.cluster.roles import RoleChange, SetRoles, check_role
from trimast.master.registry.command import Command
from trimast.master.registry.frameworks.registration import RemoveFramework
from trimast.master.registry.records import Drain, MachineId, MachineRecord
from trimast.master.registry.state import RegistryState
from trimast.master.server.grpc_status import mesos_status_of
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.operator_requests import LeadershipLost, OperatorRequests
from trimast.master.views.cluster.role_warnings import validate_guarantees
from trimast.mesos.calls import Refusal
from trimast.mesos.codecs.resources import resources_from_proto, scalar_milli
from trimast.model.addresses import address_in
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.ids import ID_CHARS_MAX, AgentId, FrameworkId
from trimast.model.operation import Operation, OperationKind
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.resource_kind import kinds_in, names_in
from trimast.model.resource_syntax import NO_QUANTITIES, Quantities, Quantity
from trimast.net.grpc.messages import BadMessage, check_resource_count, check_resource_names
from trimast.net.server.large_input import read_input, size_of
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.maintenance import maintenance_pb2
from trimast.protos.mesos.v1.master import master_pb2

log = structlog.get_logger()

_GRACE_MS_MAX: Final = 2**32 - 1
"""The longest grace period that an order to an agent can carry."""
_Call = master_pb2.Call
AGENT_COMMANDS: Final = frozenset(
    {_Call.DRAIN_AGENT, _Call.DEACTIVATE_AGENT, _Call.REACTIVATE_AGENT, _Call.MARK_AGENT_GONE}
)


def agent_command(state: LeaderState, call: _Call, now_ms: int) -> DrainAgent | RemoveAgent | None:
    """Return the command for a call, or None if the agent is already in the requested state.

    Args:
        now_ms: The cluster time.

    Raises:
        Refusal: The call is invalid. The status and message are those of Mesos, where it has one.
    """
    body = getattr(call, _Call.Type.Name(call.type).lower())
    agent_id = AgentId(body.agent_id.value)
    agent = state.registry.agents.get(agent_id)
    if call.type == _Call.MARK_AGENT_GONE:
        if agent is None:
            raise Refusal(404, f"Agent '{agent_id}' not found")
        return RemoveAgent(agent_id)
    if call.type == _Call.REACTIVATE_AGENT:
        if agent is None or agent.drain is None:
            raise Refusal(400, "Agent is not deactivated")
        if error := validate_activation(state, agent):
            raise Refusal(400, error)
        return DrainAgent(agent_id, None)
    if agent is None:
        raise Refusal(400, "Unknown agent")
    if call.drain_agent.mark_gone:
        raise Refusal(501, "DRAIN_AGENT with mark_gone is not supported yet")
    grace_max_ms = None if agent.drain is None else agent.drain.grace_max_ms
    if call.drain_agent.HasField("max_grace_period"):
        period = call.drain_agent.max_grace_period
        if period.seconds < 0 or period.nanos < 0:
            raise Refusal(400, "max_grace_period must not be negative")
        grace_max_ms = min(period.seconds * 1000 + period.nanos // 1_000_000, _GRACE_MS_MAX)
    deadline_ms = None if agent.drain is None else agent.drain.deadline_ms
    if call.type != _Call.DEACTIVATE_AGENT:
        deadline_ms = _overdue(deadline_ms, now_ms)
    drain = Drain(deadline_ms, grace_max_ms=grace_max_ms)
    if drain == agent.drain:
        return None
    return DrainAgent(agent_id, drain)


def _overdue(deadline_ms: int | None, now_ms: int) -> int:
    """Return the deadline of a drain that must stop its tasks now."""
    if deadline_ms is None:
        return now_ms
    return min(deadline_ms, now_ms)


MAINTENANCE_COMMANDS: Final = frozenset(
    {_Call.UPDATE_MAINTENANCE_SCHEDULE, _Call.START_MAINTENANCE, _Call.STOP_MAINTENANCE}
)
MACHINES_MAX: Final = 1_000
HOSTNAME_CHARS_MAX: Final = 255


def maintenance_command(call: _Call) -> ScheduleMaintenance | SetMachineMode:
    """Convert a maintenance call, or raise Refusal with the message that Mesos uses, if any."""
    if call.type == _Call.UPDATE_MAINTENANCE_SCHEDULE:
        windows = call.update_maintenance_schedule.schedule.windows
        _check_number(sum(len(window.machine_ids) for window in windows))
        planned = tuple(_planned(windows))
        _check_each_once(record.machine for record in planned)
        return ScheduleMaintenance(planned)
    is_start = call.type == _Call.START_MAINTENANCE
    if is_start:
        named = call.start_maintenance.machines
    else:
        named = call.stop_maintenance.machines
    if not named:
        raise Refusal(400, "List of machines is empty")
    _check_number(len(named))
    machines = tuple(map(_machine, named))
    _check_each_once(machines)
    return SetMachineMode(machines, is_start)


def changed_agents(
    state: LeaderState, command: SetMachineMode, now_ms: int
) -> Iterator[DrainAgent]:
    """Yield the commands that start or stop draining the agents on the machines.

    An agent that an operator has drained or deactivated stays so after the maintenance.

    Args:
        now_ms: The cluster time.
    """
    machines = frozenset(command.machines)
    for agent in list(state.registry.agents.values()):
        if machines.isdisjoint(machine_ids_of(state, agent)):
            continue
        drain = agent.drain
        if not command.is_down:
            if drain and drain.is_maintenance and machines >= {*find_down_machines(state, agent)}:
                drain = None
        elif drain is None:
            drain = Drain(now_ms, is_maintenance=True)
        else:
            drain = Drain(_overdue(drain.deadline_ms, now_ms), drain.is_maintenance)
        if drain != agent.drain:
            yield DrainAgent(agent.agent_id, drain)


def _planned(windows: Iterable[maintenance_pb2.Window]) -> Iterator[MachineRecord]:
    for number, window in enumerate(windows):
        if not window.machine_ids:
            raise Refusal(400, "List of machines in the maintenance window is empty")
        unavailability = window.unavailability
        duration_ns: int | None = None
        if unavailability.HasField("duration"):
            duration_ns = unavailability.duration.nanoseconds
        if duration_ns is not None and duration_ns < 0:
            raise Refusal(400, "Unavailability 'duration' is negative")
        for machine in map(_machine, window.machine_ids):
            yield MachineRecord(machine, number, unavailability.start.nanoseconds, duration_ns)


def _machine(named: mesos_pb2.MachineID) -> MachineId:
    if not (named.hostname or named.ip):
        raise Refusal(400, "Both 'hostname' and 'ip' for a machine are empty")
    if named.ip and address_in(named.ip) is None:
        raise Refusal(400, f"Failed to parse IPv4: {named.ip[:80]}")
    if len(named.hostname) > HOSTNAME_CHARS_MAX:
        raise Refusal(400, f"A hostname has more than {HOSTNAME_CHARS_MAX} characters")
    return MachineId(named.hostname.lower(), named.ip)


def _check_each_once(machines: Iterable[MachineId]) -> None:
    known: set[MachineId] = set()
    for machine in machines:
        if machine in known:
            raise Refusal(400, f"Machine '{machine}' appears more than once in the schedule")
        known.add(machine)


def _check_number(machines: int) -> None:
    if machines > MACHINES_MAX:
        raise Refusal(400, f"{machines} machines are too many; {MACHINES_MAX} are allowed")


_FORCE: Final = "(use 'force' flag to bypass this check)"


def role_command(registry: RegistryState, call: _Call) -> SetRoles:
    """Return the command for a call. Raises `Refusal` if the call is invalid."""
    try:
        return ROLE_COMMANDS[call.type](registry, call)
    except (BadMessage, ValueError) as error:
        raise Refusal(400, f"Invalid {_Call.Type.Name(call.type)} call: {error}") from None


def _update_quota(registry: RegistryState, call: _Call) -> SetRoles:
    """Replace quotas. A resource that a configuration omits loses its limit and guarantee."""
    configs = call.update_quota.quota_configs
    check_resource_count(configs)
    check_resource_names(
        name for config in configs for name in (*config.limits, *config.guarantees)
    )
    changes = []
    for config in configs:
        check_role(config.role)
        limit = _quantities(config.limits)
        guarantee = _quantities(config.guarantees)
        changes.append(RoleChange(config.role, limit=limit, guarantee=guarantee))
    command = SetRoles(tuple(changes), call.update_quota.force)
    problem = validate_guarantees(registry, command)
    if problem is not None:
        raise Refusal(400, f"Invalid QuotaConfig: {problem} {_FORCE}")
    return command


def _set_quota(registry: RegistryState, call: _Call) -> SetRoles:
    """Set a quota whose guarantee is also its limit."""
    request = call.set_quota.quota_request
    check_role(request.role)
    check_resource_count(request.guarantee)
    if _has_quota(registry, request.role):
        raise Refusal(400, f"Cannot set quota for role '{request.role}' which already has quota")
    names = [resource.name for resource in request.guarantee]
    check_resource_names(names)
    if not all(map(_is_unreserved_scalar, request.guarantee)):
        raise ValueError("a guarantee must have only numbers, and no reservations")
    amounts = resources_from_proto(request.guarantee)
    if not names or len(set(names)) < len(names):
        raise ValueError("a guarantee must have some resources, and each of them once")
    quota = Quantities(tuple(Quantity(*scalar) for scalar in amounts.scalars))
    change = RoleChange(request.role, limit=quota, guarantee=quota)
    command = SetRoles((change,), request.force)
    problem = validate_guarantees(registry, command)
    if problem is not None:
        raise Refusal(409, f"Quota guarantees overcommit the cluster {_FORCE}: {problem}")
    return command


def _is_unreserved_scalar(resource: mesos_pb2.Resource) -> bool:
    if resource.reservations or resource.role not in {"", DEFAULT_ROLE}:
        return False
    return resource.type == mesos_pb2.Value.SCALAR


def _remove_quota(registry: RegistryState, call: _Call) -> SetRoles:
    role = call.remove_quota.role
    if not _has_quota(registry, role):
        raise Refusal(400, f"Role '{role}' has no quota set")
    return SetRoles((RoleChange(role, limit=NO_QUANTITIES, guarantee=NO_QUANTITIES),))


def _update_weights(_registry: RegistryState, call: _Call) -> SetRoles:
    check_resource_count(call.update_weights.weight_infos)
    changes = []
    for info in call.update_weights.weight_infos:
        check_role(info.role)
        if not info.weight > 0:
            raise ValueError(f"Invalid weight '{info.weight:g}': Weights must be positive")
        changes.append(RoleChange(info.role, max(1, scalar_milli("weight", info.weight))))
    return SetRoles(tuple(changes))


def _has_quota(registry: RegistryState, name: str) -> bool:
    role = registry.roles.get(name)
    return role is not None and bool(role.limit.each or role.guarantee.each)


def _quantities(amounts: Mapping[str, mesos_pb2.Value.Scalar]) -> Quantities:
    """Convert scalar amounts. Raises `BadMessage` if one is invalid."""
    found = {name: scalar_milli(name, scalar.value) for name, scalar in amounts.items()}
    return Quantities(tuple(Quantity(name, milli) for name, milli in sorted(found.items())))


ROLE_COMMANDS: Final[Mapping[_Call.Type.ValueType, Callable[[RegistryState, _Call], SetRoles]]] = {
    _Call.UPDATE_QUOTA: _update_quota,
    _Call.SET_QUOTA: _set_quota,
    _Call.REMOVE_QUOTA: _remove_quota,
    _Call.UPDATE_WEIGHTS: _update_weights,
}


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


def log_command(request: web.Request, command: str) -> None:
    """Log an operator's command and its sender, before the command is executed."""
    log.info(
        "operator_command_received",
        command=command,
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
            if not roles.changes:
                return await self._change(leader, None)
            return await self._change(leader, roles)
        if call.type in AGENT_COMMANDS:
            return await self._change(leader, agent_command(leader.state, call, leader.clock_ms()))
        if call.type in MAINTENANCE_COMMANDS:
            return await self._maintain(leader, maintenance_command(call))
        agent_id, operation = await read_input(size_of(call), _operation, call)
        if operation.kind is OperationKind.RESERVE and request_principal() is not None:
            _check_principal(operation, leader.state.registry.owner_name(current_user()))
        await self._submit(leader, lambda number: ConversionRequested(number, agent_id, operation))
        return web.Response(status=202)

    async def _maintain(
        self, leader: ActiveLeader, command: ScheduleMaintenance | SetMachineMode
    ) -> web.Response:
        problem = command.validate(leader.state.registry)
        if problem is not None:
            raise Refusal(400, problem)
        if isinstance(command, SetMachineMode):
            # Do this before the machines, so that the client can retry everything after a failover.
            for change in changed_agents(leader.state, command, leader.clock_ms()):
                await self._change(leader, change)
        return await self._change(leader, command)

    async def _change(self, leader: ActiveLeader, command: Command | None) -> web.Response:
        """Commit a command. None means that nothing has to change."""
        if command is not None:
            await self._submit(leader, lambda number: CommandRequested(number, command))
        return web.Response(status=200)

    async def tear_down(self, leader: ActiveLeader, framework_id: str) -> None:
        """Remove a framework and kill its tasks. Raises `Refusal` if that fails."""
        if len(framework_id) > ID_CHARS_MAX:  # Even a refused command is stored in the log.
            raise Refusal(mesos_status_of(RefusalReason.FRAMEWORK_UNKNOWN), UNKNOWN_FRAMEWORK)
        command = RemoveFramework(FrameworkId(framework_id), None)
        await self._submit(leader, lambda number: CommandRequested(number, command))

    async def _submit(self, leader: ActiveLeader, event: Callable[[int], LeaderEvent]) -> None:
        try:
            response = await self._operator_requests.execute(leader, event)
        except LeadershipLost as lost:
            raise Refusal(503, str(lost)) from None
        if isinstance(response.outcome, Refused):
            reason = response.outcome.reason
            detail = response.outcome.detail
            text = _MESSAGES.get(reason, f"{reason}: {detail}")
            raise Refusal(mesos_status_of(reason), text)


def _operation(call: master_pb2.Call) -> tuple[AgentId, Operation]:
    """Return the agent and the operation of a call. Raises `Refusal` if it is invalid."""
    kind = _KINDS[call.type]
    agent, resources = _agent_and_resources(call)
    try:
        check_resource_count(resources)
        operation = Operation(kind, resources_from_proto(resources))
        check_resource_names(names_in(operation.resources))
    except BadMessage as error:
        raise Refusal(400, f"Invalid {kind.name} operation: {error}") from None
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
            reason = (
                f"Invalid RESERVE operation: it is made by principal '{principal}', and reserves"
                f" in the name of '{kind.principal}'"
            )
            record_refused(f"{operation.kind} {operation.resources}", reason)
            raise Refusal(400, reason)
