"""Commands of operators are carried out, or refused with a reason."""

import asyncio
import json
from collections.abc import Callable
from typing import Any

import pytest
import structlog
from aiohttp.test_utils import make_mocked_request

from tests.harness.leader.led_cluster import AGENT, AGENT_INFO, a_cluster_with_agent_and_framework
from trimast.auth.principal import ANYBODY, acting_for
from trimast.master.leader.closing_times import machine_ids_of
from trimast.master.leader.effects import RespondToOperator
from trimast.master.leader.events import CommandRequested, LeaderEvent
from trimast.master.leader.state import LeaderState
from trimast.master.mesos.operator_commands import (
    AGENT_COMMANDS,
    MACHINES_MAX,
    OperatorCommands,
    agent_command,
    changed_agents,
    log_command,
    maintenance_command,
    role_command,
)
from trimast.master.registry.cluster.agents import DrainAgent, RemoveAgent
from trimast.master.registry.cluster.maintenance import ScheduleMaintenance, SetMachineMode
from trimast.master.registry.cluster.roles import RoleChange, SetRoles
from trimast.master.registry.frameworks.registration import RemoveFramework
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.records import Drain, MachineId, MachineRecord
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.operator_requests import OperatorRequests
from trimast.mesos.calls import Refusal
from trimast.mesos.json_parser import message_from_json
from trimast.model.ids import FrameworkId
from trimast.model.refusal import RefusalReason
from trimast.model.resource_syntax import NO_QUANTITIES, Quantities, Quantity
from trimast.protos.mesos.v1.master import master_pb2


def ordered(outcome: Outcome | None) -> int:
    """Status of a TEARDOWN with this outcome; None: leadership is lost before."""
    operator_requests = OperatorRequests()

    def submit(event: LeaderEvent) -> None:
        assert isinstance(event, CommandRequested)
        assert event.command == RemoveFramework(FrameworkId("f"), None)
        if outcome is None:
            operator_requests.fail_all()
        else:
            operator_requests.resolve(RespondToOperator(event.request, outcome, 1))

    call = master_pb2.Call(type=master_pb2.Call.TEARDOWN)
    call.teardown.framework_id.value = "f"
    with acting_for(ANYBODY):
        response = asyncio.run(OperatorCommands(operator_requests).execute(reign_of(submit), call))
    assert (response.body, "Content-Type" in response.headers) == (None, False)
    return response.status


def reign_of(submit: Callable[[LeaderEvent], None]) -> ActiveLeader:
    return ActiveLeader(None, None, submit, began_at_ms=0)  # type: ignore[arg-type]


def test_successful_commands_are_answered() -> None:
    assert ordered(APPLIED) == 200


@pytest.mark.parametrize(
    ("outcome", "status", "text"),
    [
        (refused(RefusalReason.FRAMEWORK_UNKNOWN, "f"), 400, "No framework found"),
        (refused(RefusalReason.OVERLOADED, "too busy"), 503, "too busy"),
        (None, 503, "leadership was lost"),
    ],
)
def test_failed_commands_are_answered_with_the_reason(
    outcome: Outcome | None, status: int, text: str
) -> None:
    with pytest.raises(Refusal, match=text) as refusal:
        ordered(outcome)
    assert refusal.value.status == status


def test_commands_are_logged_with_their_principal() -> None:
    with structlog.testing.capture_logs() as lines:
        log_command(make_mocked_request("POST", "/api/v1"), "TEARDOWN")
    [line] = lines
    assert (line["event"], line["command"], line["principal"]) == (
        "operator_command_received",
        "TEARDOWN",
        "",
    )


_Call = master_pb2.Call
NOW_MS = 5_000


def a_call(name: str, agent_id: str = AGENT) -> _Call:
    call = _Call(type=_Call.Type.Value(name))
    getattr(call, name.lower()).agent_id.value = agent_id
    return call


def leader_state(drain: Drain | None = None) -> LeaderState:
    cluster = a_cluster_with_agent_and_framework()
    if drain is not None:
        cluster.feed(CommandRequested(1, DrainAgent(AGENT, drain)))
    return cluster.leader.state


def test_agents_are_drained_and_activated() -> None:
    active, deactivated, draining = (
        leader_state(),
        leader_state(Drain(None)),
        leader_state(Drain(1)),
    )
    for name, state, command in (
        ("DEACTIVATE_AGENT", active, DrainAgent(AGENT, Drain(None))),
        ("DEACTIVATE_AGENT", deactivated, None),
        ("DEACTIVATE_AGENT", draining, None),
        ("DRAIN_AGENT", active, DrainAgent(AGENT, Drain(NOW_MS))),
        ("DRAIN_AGENT", deactivated, DrainAgent(AGENT, Drain(NOW_MS))),
        ("DRAIN_AGENT", draining, None),
        ("DRAIN_AGENT", leader_state(Drain(NOW_MS + 1)), DrainAgent(AGENT, Drain(NOW_MS))),
        ("REACTIVATE_AGENT", deactivated, DrainAgent(AGENT, None)),
        ("MARK_AGENT_GONE", active, RemoveAgent(AGENT)),
    ):
        assert agent_command(state, a_call(name), NOW_MS) == command


@pytest.mark.parametrize("kind", sorted(AGENT_COMMANDS))
def test_unknown_agents_are_refused_as_in_mesos(kind: _Call.Type.ValueType) -> None:
    expected = {
        "MARK_AGENT_GONE": (404, "Agent 'nobody' not found"),
        "REACTIVATE_AGENT": (400, "Agent is not deactivated"),
    }
    name = _Call.Type.Name(kind)
    with pytest.raises(Refusal) as refusal:
        agent_command(leader_state(), a_call(name, "nobody"), NOW_MS)
    response = (refusal.value.status, str(refusal.value))
    assert response == expected.get(name, (400, "Unknown agent"))


def test_agents_cannot_be_drained_for_good_in_one_step() -> None:
    call = a_call("DRAIN_AGENT")
    call.drain_agent.mark_gone = True
    with pytest.raises(Refusal, match="mark_gone is not supported"):
        agent_command(leader_state(), call, NOW_MS)


@pytest.mark.parametrize(
    ("seconds", "nanos", "limit_ms"), [(0, 0, 0), (1, 500_000_000, 1_500), (10**10, 0, 2**32 - 1)]
)
def test_a_drain_can_limit_grace_periods(seconds: int, nanos: int, limit_ms: int) -> None:
    call = a_call("DRAIN_AGENT")
    call.drain_agent.max_grace_period.seconds = seconds
    call.drain_agent.max_grace_period.nanos = nanos
    command = agent_command(leader_state(), call, NOW_MS)
    assert command == DrainAgent(AGENT, Drain(NOW_MS, grace_max_ms=limit_ms))


def test_a_negative_limit_of_the_grace_period_is_refused() -> None:
    call = a_call("DRAIN_AGENT")
    call.drain_agent.max_grace_period.nanos = -1
    with pytest.raises(Refusal, match="max_grace_period must not be negative"):
        agent_command(leader_state(), call, NOW_MS)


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
    drained = [DrainAgent(AGENT, Drain(5, is_maintenance=True))] if is_there else []
    assert list(changed_agents(state, command, now_ms=5)) == drained
    up = SetMachineMode((MachineId(AGENT_INFO.hostname),), False)
    assert list(changed_agents(state, up, now_ms=5)) == []


class Maintenance:
    """A cluster whose schedule names the machine of its agent in two ways."""

    def __init__(self) -> None:
        self.cluster = a_cluster_with_agent_and_framework()
        self.state = self.cluster.leader.state
        self.both, self.by_name, _ = machine_ids_of(self.state, self.state.registry.agents[AGENT])
        machines = tuple(MachineRecord(each, 0, 5) for each in (self.both, self.by_name))
        self.cluster.feed(CommandRequested(1, ScheduleMaintenance(machines)))

    @property
    def is_active(self) -> bool:
        return self.state.registry.agents[AGENT].drain is None

    def set_mode(self, machine: MachineId, *, is_down: bool) -> None:
        mode = SetMachineMode((machine,), is_down)
        for command in (*changed_agents(self.state, mode, NOW_MS), mode):
            self.cluster.feed(CommandRequested(1, command))

    def call(self, name: str) -> None:
        if command := agent_command(self.state, a_call(name), NOW_MS):
            self.cluster.feed(CommandRequested(1, command))


def test_an_agent_is_inactive_while_its_machine_is_down_under_any_id() -> None:
    plan = Maintenance()
    plan.set_mode(plan.both, is_down=True)
    plan.set_mode(plan.by_name, is_down=True)
    plan.set_mode(plan.both, is_down=False)
    with pytest.raises(Refusal, match="is down for maintenance"):
        plan.call("REACTIVATE_AGENT")
    assert not plan.is_active
    plan.set_mode(plan.by_name, is_down=False)
    assert plan.is_active


@pytest.mark.parametrize("name", ["DEACTIVATE_AGENT", "DRAIN_AGENT"])
@pytest.mark.parametrize("is_before", [False, True])
def test_the_drain_of_an_operator_outlasts_maintenance(name: str, is_before: bool) -> None:
    plan = Maintenance()
    if is_before:
        plan.call(name)
    plan.set_mode(plan.by_name, is_down=True)
    if not is_before:
        plan.call(name)
    plan.set_mode(plan.by_name, is_down=False)
    assert not plan.is_active
    plan.call("REACTIVATE_AGENT")
    assert plan.is_active


def command_of(name: str, body: Any) -> SetRoles:
    """In a cluster with two cores, where `old` has quota."""
    cluster = a_cluster_with_agent_and_framework()
    cluster.set_role("old", limit="cpus:1")
    call = message_from_json(
        json.dumps({"type": name, name.lower(): body}).encode(), master_pb2.Call
    )
    return role_command(cluster.registry, call)


def amounts(**cpus: float) -> dict[str, Any]:
    return {name: {"cpus": {"value": value}} for name, value in cpus.items()}


def update(role: str, **cpus: float) -> dict[str, Any]:
    return {"quota_configs": [{"role": role, **amounts(**cpus)}]}


def request(role: str, *cpus: float, of: str = "*") -> dict[str, Any]:
    one = {"name": "cpus", "type": "SCALAR", "role": of}
    guarantee = [{**one, "scalar": {"value": value}} for value in cpus]
    return {"quota_request": {"role": role, "guarantee": guarantee}}


def weight(role: str, value: float) -> dict[str, Any]:
    return {"weight_infos": [{"role": role, "weight": value}]}


def cpus(milli: int) -> Quantities:
    return Quantities((Quantity("cpus", milli),))


@pytest.mark.parametrize(
    ("name", "body", "change"),
    [
        ("UPDATE_QUOTA", update("a", limits=0), RoleChange("a", None, cpus(0), NO_QUANTITIES)),
        ("SET_QUOTA", request("a", 1.5), RoleChange("a", None, cpus(1_500), cpus(1_500))),
        ("REMOVE_QUOTA", {"role": "old"}, RoleChange("old", None, NO_QUANTITIES, NO_QUANTITIES)),
        ("UPDATE_WEIGHTS", weight("a/b", 2.5), RoleChange("a/b", 2_500)),
        ("UPDATE_WEIGHTS", weight("a", 0.0001), RoleChange("a", 1)),
    ],
)
def test_calls_become_commands(name: str, body: Any, change: RoleChange) -> None:
    assert command_of(name, body) == SetRoles((change,))


@pytest.mark.parametrize(
    ("name", "body", "status", "text"),
    [
        ("UPDATE_QUOTA", update("a b", limits=1), 400, "the name of the role"),
        ("UPDATE_QUOTA", update("a", limits=-1), 400, "non-negative"),
        ("UPDATE_QUOTA", update("a", guarantees=3), 400, "use 'force'"),
        ("SET_QUOTA", request("old", 1), 400, "which already has quota"),
        ("SET_QUOTA", request("a", 3), 409, "overcommit the cluster"),
        ("SET_QUOTA", request("a"), 400, "must have some resources"),
        ("SET_QUOTA", request("a", 1, 1), 400, "each of them once"),
        ("SET_QUOTA", request("a", 1, of="b"), 400, "no reservations"),
        ("REMOVE_QUOTA", {"role": "a"}, 400, "Role 'a' has no quota set"),
        ("UPDATE_WEIGHTS", weight("a", 0), 400, "Weights must be positive"),
        ("UPDATE_WEIGHTS", weight("", 1), 400, "the name of the role"),
    ],
)
def test_invalid_calls_are_refused(name: str, body: Any, status: int, text: str) -> None:
    with pytest.raises(Refusal, match=text) as refusal:
        command_of(name, body)
    assert refusal.value.status == status


def test_force_bypasses_the_checks() -> None:
    assert command_of("UPDATE_QUOTA", {**update("a", guarantees=3), "force": True}).is_forced
