"""Ports of instances are picked in order, and used again as late as possible."""

from trimast.model.agent import AgentInfo
from trimast.model.ports import PortPicker, as_resources, number_of_ports, ports_in, variable_of
from trimast.model.resources import Resources

FREE = Resources.of({"cpus": 1000}, {"ports": [(5, 6), (8, 9)], "other": [(1, 99)]})
AGENT = AgentInfo("host", 5051, FREE)


def test_the_next_higher_ports_are_picked_and_then_the_lowest_again() -> None:
    picker = PortPicker()
    assert picker.pick(AGENT, FREE, 1) == (5,)
    assert picker.pick(AGENT, FREE, 2) == (6, 8)
    assert picker.pick(AGENT, FREE, 3) == (9, 5, 6)
    assert picker.pick(AGENT, FREE, 0) == ()


def test_picked_ports_are_resources() -> None:
    assert number_of_ports(FREE) == 4
    assert number_of_ports(Resources.of({"cpus": 1})) == 0
    assert ports_in(as_resources((7, 3, 4))) == (3, 4, 7)
    assert ports_in(FREE - as_resources((6, 8))) == (5, 9)


def test_the_first_port_has_no_number_in_its_name() -> None:
    assert [variable_of(position) for position in range(3)] == ["PORT", "PORT1", "PORT2"]


def test_single_ports_are_kept_while_the_others_suffice() -> None:
    free = as_resources((80, 8000, 8001))
    agent = AgentInfo("host", 5051, free)
    assert PortPicker().pick(agent, free, 2) == (8000, 8001)
    assert PortPicker().pick(agent, free, 3) == (80, 8000, 8001)
