"""Answers queries about the maintenance of machines."""

from collections.abc import Callable, Mapping
from itertools import groupby
from typing import Final

from master.leader.state import LeaderState
from master.registry.records import MachineId
from master.registry.state import RegistryState
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.maintenance import maintenance_pb2
from protos.mesos.v1.master import master_pb2
from trimast.edge.mesos.calls import Steps

_Call = master_pb2.Call
_Response = master_pb2.Response


def schedule(registry: RegistryState) -> maintenance_pb2.Schedule:
    planned = maintenance_pb2.Schedule()
    for _, machines in groupby(registry.machines.values(), lambda each: each.window):
        window = planned.windows.add()
        for each in machines:
            window.machine_ids.append(_to_proto(each.machine))
            window.unavailability.start.nanoseconds = each.start_ns
            if each.duration_ns is not None:
                window.unavailability.duration.nanoseconds = each.duration_ns
    return planned


def status(registry: RegistryState) -> maintenance_pb2.ClusterStatus:
    """Return the cluster's status. As in Mesos, "draining" means that maintenance is planned."""
    found = maintenance_pb2.ClusterStatus()
    for each in registry.machines.values():
        if each.is_down:
            found.down_machines.append(_to_proto(each.machine))
        else:
            found.draining_machines.add(id=_to_proto(each.machine))
    return found


def _to_proto(machine: MachineId) -> mesos_pb2.MachineID:
    return mesos_pb2.MachineID(hostname=machine.hostname or None, ip=machine.ip or None)


def _fill_schedule(response: _Response, leader: LeaderState) -> Steps:
    response.get_maintenance_schedule.schedule.CopyFrom(schedule(leader.registry))
    yield


def _fill_status(response: _Response, leader: LeaderState) -> Steps:
    response.get_maintenance_status.status.CopyFrom(status(leader.registry))
    yield


MAINTENANCE_QUERIES: Final[
    Mapping["_Call.Type.ValueType", Callable[[_Response, LeaderState], Steps]]
] = {
    _Call.GET_MAINTENANCE_SCHEDULE: _fill_schedule,
    _Call.GET_MAINTENANCE_STATUS: _fill_status,
}
