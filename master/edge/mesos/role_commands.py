"""Converts calls of the operator API that change quota or weights to commands."""

from collections.abc import Callable, Mapping
from typing import Final

from master.registry.roles import RoleChange, SetRoles, check_role
from master.registry.state import RegistryState
from master.views.role_checks import fault_of_guarantees
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.master import master_pb2
from trimast.edge.mesos.calls import Refusal
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.resources_codec import check_few, resources_from_proto, scalar_milli
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.quantities import NO_QUANTITIES, Quantities, Quantity
from trimast.model.resource_kind import is_plain

_Call = master_pb2.Call
_FORCE: Final = "(use 'force' flag to bypass this check)"


def role_command(registry: RegistryState, call: _Call) -> SetRoles:
    """Return the command for a call. Raises `Refusal` if the call is invalid."""
    try:
        return ROLE_COMMANDS[call.type](registry, call)
    except (BadMessage, ValueError) as error:
        raise Refusal(400, f"Invalid {_Call.Type.Name(call.type)} call: {error}") from None


def _update_quota(registry: RegistryState, call: _Call) -> SetRoles:
    """Replace quotas. A resource that a configuration omits loses its limit and guarantee."""
    check_few(call.update_quota.quota_configs)
    changes = []
    for config in call.update_quota.quota_configs:
        check_role(config.role)
        limit, guarantee = _quantities(config.limits), _quantities(config.guarantees)
        changes.append(RoleChange(config.role, limit=limit, guarantee=guarantee))
    command = SetRoles(tuple(changes), call.update_quota.force)
    fault = fault_of_guarantees(registry, command)
    if fault is not None:
        raise Refusal(400, f"Invalid QuotaConfig: {fault} {_FORCE}")
    return command


def _set_quota(registry: RegistryState, call: _Call) -> SetRoles:
    """Set a quota whose guarantee is also its limit."""
    request = call.set_quota.quota_request
    check_role(request.role)
    check_few(request.guarantee)
    if _has_quota(registry, request.role):
        raise Refusal(400, f"Cannot set quota for role '{request.role}' which already has quota")
    amounts = resources_from_proto(request.guarantee)
    names = [resource.name for resource in request.guarantee]
    is_reserved = any(resource.role not in {"", DEFAULT_ROLE} for resource in request.guarantee)
    if is_reserved or not is_plain(amounts) or amounts.ranges or amounts.sets:
        raise ValueError("a guarantee must have only numbers, and no reservations")
    if not names or len(set(names)) < len(names):
        raise ValueError("a guarantee must have some resources, and each of them once")
    quota = Quantities(tuple(Quantity(*scalar) for scalar in amounts.scalars))
    change = RoleChange(request.role, limit=quota, guarantee=quota)
    command = SetRoles((change,), request.force)
    fault = fault_of_guarantees(registry, command)
    if fault is not None:
        raise Refusal(409, f"Quota guarantees overcommit the cluster {_FORCE}: {fault}")
    return command


def _remove_quota(registry: RegistryState, call: _Call) -> SetRoles:
    role = call.remove_quota.role
    if not _has_quota(registry, role):
        raise Refusal(400, f"Role '{role}' has no quota set")
    return SetRoles((RoleChange(role, limit=NO_QUANTITIES, guarantee=NO_QUANTITIES),))


def _update_weights(_registry: RegistryState, call: _Call) -> SetRoles:
    check_few(call.update_weights.weight_infos)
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


ROLE_COMMANDS: Final[
    Mapping["_Call.Type.ValueType", Callable[[RegistryState, _Call], SetRoles]]
] = {
    _Call.UPDATE_QUOTA: _update_quota,
    _Call.SET_QUOTA: _set_quota,
    _Call.REMOVE_QUOTA: _remove_quota,
    _Call.UPDATE_WEIGHTS: _update_weights,
}
