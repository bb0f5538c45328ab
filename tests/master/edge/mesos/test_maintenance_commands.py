"""Orders for machines: their checks, and which agents they concern."""

from typing import Any

import pytest

from master.edge.mesos.maintenance_commands import MACHINES_MAX, changed_agents, maintenance_command
from master.registry.agents import DrainAgent
from master.registry.maintenance import SetMachineMode
from master.registry.records import Drain, MachineId
from protos.mesos.v1.master import master_pb2
from tests.master.led_cluster import AGENT, AGENT_INFO, a_cluster_with_agent_and_framework
from trimast.edge.mesos.calls import Refusal

_Call = master_pb2.Call


def start(machines: Any) -> _Call:
    return _Call(
        type=_Call.START_MAINTENANCE, start_maintenance=_Call.StartMaintenance(machines=machines)
    )


@pytest.mark.parametrize(
    ("machines", "why"),
    [
        ([], "List of machines is empty"),
        ([{}], "Both 'hostname' and 'ip' for a machine are empty"),
        ([{"ip": "here"}], "Failed to parse IPv4: here"),
        ([{"hostname": "a"}, {"hostname": "A"}], "appears more than once"),
        ([{"hostname": "a" * 256}], "more than 255 characters"),
        ([{"hostname": "a"}] * (MACHINES_MAX + 1), "too many"),
    ],
)
def test_invalid_machines_are_refused(machines: Any, why: str) -> None:
    with pytest.raises(Refusal, match=why):
        maintenance_command(start(machines))


@pytest.mark.parametrize(
    ("machine", "is_there"),
    [
        ({"hostname": AGENT_INFO.hostname.upper()}, True),
        ({"hostname": "another"}, False),
        ({"hostname": AGENT_INFO.hostname, "ip": "10.9.9.9"}, False),
    ],
)
def test_the_agents_of_a_machine_are_drained(machine: Any, is_there: bool) -> None:
    state = a_cluster_with_agent_and_framework().leader.state
    command = maintenance_command(start([machine]))
    assert isinstance(command, SetMachineMode)
    drained = [DrainAgent(AGENT, Drain(5))] if is_there else []
    assert list(changed_agents(state, command, now_ms=5)) == drained
    up = SetMachineMode((MachineId(AGENT_INFO.hostname),), False)
    assert list(changed_agents(state, up, now_ms=5)) == []
