"""Converts calls of the operator API about the maintenance of machines to commands."""

from collections.abc import Iterable, Iterator
from typing import Final

from master.leader.state import LeaderState
from master.registry.agents import DrainAgent
from master.registry.maintenance import ScheduleMaintenance, SetMachineMode
from master.registry.records import Drain, MachineId, MachineRecord
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.maintenance import maintenance_pb2
from protos.mesos.v1.master import master_pb2
from trimast.edge.mesos.calls import Refusal
from trimast.model.addresses import address_in

_Call = master_pb2.Call
MAINTENANCE_COMMANDS: Final = frozenset(
    {_Call.UPDATE_MAINTENANCE_SCHEDULE, _Call.START_MAINTENANCE, _Call.STOP_MAINTENANCE}
)
MACHINES_MAX: Final = 1_000
HOSTNAME_CHARS_MAX: Final = 255


def maintenance_command(call: _Call) -> ScheduleMaintenance | SetMachineMode:
    """Raises Refusal, with the text of Mesos if it has one."""
    if call.type == _Call.UPDATE_MAINTENANCE_SCHEDULE:
        windows = call.update_maintenance_schedule.schedule.windows
        _check_number(sum(len(window.machine_ids) for window in windows))
        planned = tuple(_planned(windows))
        _check_each_once(each.machine for each in planned)
        return ScheduleMaintenance(planned)
    is_start = call.type == _Call.START_MAINTENANCE
    named = (call.start_maintenance if is_start else call.stop_maintenance).machines
    if not named:
        raise Refusal(400, "List of machines is empty")
    _check_number(len(named))
    machines = tuple(map(_machine, named))
    _check_each_once(machines)
    return SetMachineMode(machines, is_start)


def changed_agents(
    state: LeaderState, command: SetMachineMode, now_ms: int
) -> Iterator[DrainAgent]:
    """Drains the agents on the machines, or ends that.

    Args:
        now_ms: wall clock.
    """
    machines = frozenset(command.machines)
    for agent in list(state.registry.agents.values()):
        link = state.agents.link_of.get(agent.agent_id)
        hostname = agent.info.hostname.lower()
        ip = (link.ip_address if link is not None else "") or hostname
        if machines.isdisjoint((MachineId(hostname, ip), MachineId(hostname), MachineId(ip=ip))):
            continue
        is_draining = agent.drain is not None and agent.drain.deadline_ms is not None
        if command.is_down and not is_draining:
            yield DrainAgent(agent.agent_id, Drain(now_ms))
        elif not command.is_down and agent.drain is not None:
            yield DrainAgent(agent.agent_id, None)


def _planned(windows: Iterable[maintenance_pb2.Window]) -> Iterator[MachineRecord]:
    for number, window in enumerate(windows):
        if not window.machine_ids:
            raise Refusal(400, "List of machines in the maintenance window is empty")
        away = window.unavailability
        duration_ns = away.duration.nanoseconds if away.HasField("duration") else None
        if duration_ns is not None and duration_ns < 0:
            raise Refusal(400, "Unavailability 'duration' is negative")
        for machine in map(_machine, window.machine_ids):
            yield MachineRecord(machine, number, away.start.nanoseconds, duration_ns)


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
