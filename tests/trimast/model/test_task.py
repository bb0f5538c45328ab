"""Combinations that a task must not ask for."""

import pytest
from msgspec.structs import replace

from trimast.framework import command_task
from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, ImageInfo, Network, PortMapping
from trimast.model.task import TaskInfo, validate_task_settings

ALONE = command_task("t", "true", container=ContainerInfo(network=Network.NONE))
ALONE_WITH_IMAGE = replace(
    ALONE, container=ContainerInfo(image=ImageInfo("alpine", network=Network.NONE))
)
BY_TCP = Check(Probe(ProbeKind.TCP, port=80))
BY_COMMAND = Check(Probe(ProbeKind.COMMAND, CommandInfo("true")))


@pytest.mark.parametrize("task", [ALONE, ALONE_WITH_IMAGE])
def test_checks_by_http_and_tcp_need_a_network(task: TaskInfo) -> None:
    for checked in (replace(task, check=BY_TCP), replace(task, health_check=HealthCheck(BY_TCP))):
        fault = validate_task_settings(checked)
        assert fault is not None
        assert "cannot be checked by HTTP or TCP" in fault


@pytest.mark.parametrize(
    "task",
    [
        ALONE,
        replace(ALONE, check=BY_COMMAND),
        replace(ALONE, container=None, check=BY_TCP),
        replace(ALONE, container=ContainerInfo(image=ImageInfo("alpine")), check=BY_TCP),
    ],
)
def test_other_combinations_are_accepted(task: TaskInfo) -> None:
    assert validate_task_settings(task) is None


@pytest.mark.parametrize(
    ("network", "ports", "fault"),
    [
        (Network.HOST, [PortMapping(31_000, 80)], "need the network 'bridge'"),
        (Network.BRIDGE, [PortMapping(22, 22)], "maps port 22, which is not among the ports"),
        (Network.BRIDGE, [PortMapping(31_000, 80), PortMapping(31_000, 81)], "twice"),
        (Network.BRIDGE, [PortMapping(31_000, 80), PortMapping(31_000, 80, "udp")], None),
    ],
)
def test_only_own_ports_can_be_mapped(
    network: Network, ports: list[PortMapping], fault: str | None
) -> None:
    container = ContainerInfo(network=network, port_mappings=tuple(ports))
    found = validate_task_settings(command_task("t", "true", ports=[31_000], container=container))
    assert found == fault if fault is None else fault in (found or "")
