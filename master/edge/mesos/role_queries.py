"""Answers queries of the operator API about roles, their quota and their weights."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

from master.leader.state import LeaderState
from master.registry.records import WEIGHT_MILLI
from master.registry.state import RegistryState
from master.views.role_rows import role_rows
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.master import master_pb2
from protos.mesos.v1.quota import quota_pb2
from trimast.edge.mesos.calls import Steps
from trimast.model.quantities import Quantities

_Call = master_pb2.Call
_Response = master_pb2.Response


def quota_status(registry: RegistryState) -> quota_pb2.QuotaStatus:
    """Return the roles that have a guarantee or a limit."""
    status = quota_pb2.QuotaStatus()
    for role in registry.roles.values():
        if not (role.guarantee.each or role.limit.each):
            continue
        guarantee = ((one.name, one.milli) for one in role.guarantee.each if one.milli)
        status.infos.add(role=role.name, guarantee=_resources(guarantee))
        status.configs.add(
            role=role.name, guarantees=_scalars(role.guarantee), limits=_scalars(role.limit)
        )
    return status


def weight_infos(registry: RegistryState) -> Iterator[mesos_pb2.WeightInfo]:
    for role in registry.roles.values():
        if role.weight_milli != WEIGHT_MILLI:
            yield mesos_pb2.WeightInfo(role=role.name, weight=role.weight_milli / 1000)


def _fill_roles(response: _Response, leader: LeaderState) -> Steps:
    for row in role_rows(leader.registry, leader):
        response.get_roles.roles.add(
            name=row.settings.name,
            weight=row.settings.weight_milli / 1000,
            frameworks=[mesos_pb2.FrameworkID(value=each) for each in row.frameworks],
            resources=_resources((row.allocated + row.offered).scalars),
        )
        yield


def _fill_quota(response: _Response, leader: LeaderState) -> Steps:
    response.get_quota.status.CopyFrom(quota_status(leader.registry))
    yield


def _fill_weights(response: _Response, leader: LeaderState) -> Steps:
    response.get_weights.weight_infos.extend(weight_infos(leader.registry))
    if not response.get_weights.weight_infos:
        response.ClearField("get_weights")  # As in Mesos.
    yield


def _resources(scalars: Iterable[tuple[str, int]]) -> Iterator[mesos_pb2.Resource]:
    """Yield resources without `role`, as Mesos does for sums over agents."""
    for name, milli in scalars:
        amount = mesos_pb2.Value.Scalar(value=milli / 1000)
        yield mesos_pb2.Resource(name=name, type=mesos_pb2.Value.SCALAR, scalar=amount)


def _scalars(amounts: Quantities) -> Mapping[str, mesos_pb2.Value.Scalar]:
    return {one.name: mesos_pb2.Value.Scalar(value=one.milli / 1000) for one in amounts.each}


ROLE_QUERIES: Final[Mapping["_Call.Type.ValueType", Callable[[_Response, LeaderState], Steps]]] = {
    _Call.GET_ROLES: _fill_roles,
    _Call.GET_QUOTA: _fill_quota,
    _Call.GET_WEIGHTS: _fill_weights,
}
"""The queries that only the leader can serve."""
