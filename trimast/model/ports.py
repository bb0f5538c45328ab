"""Ports that the masters give to instances of jobs, out of the resource `ports` of their agent."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import Final

from trimast.model.agent import AgentInfo
from trimast.model.resources import Resources, Span

PORTS: Final = "ports"
"""Name of the resource."""

_Range = tuple[str, tuple[Span, ...]]


def as_resources(ports: Iterable[int]) -> Resources:
    return Resources.of(ranges={PORTS: [(port, port) for port in ports]})


def ports_in(resources: Resources) -> tuple[int, ...]:
    """In ascending order."""
    return tuple(port for first, last in _spans(resources) for port in range(first, last + 1))


def number_of_ports(resources: Resources) -> int:
    return sum(last - first + 1 for first, last in _spans(resources))


def variable_of(position: int) -> str:
    """The environment variable with a port of an instance: PORT, PORT1, PORT2, ..."""
    return f"PORT{position or ''}"


@dataclass(slots=True)
class PortPicker:
    """Picks free ports of an agent, each time the next higher ones, and then the lowest again.

    So a port is not used again as soon as it is free, while clients may still connect to it. Agents
    with the same host name and range count together, so that they seldom get the same port.
    """

    _last: dict[_Range, int] = field(default_factory=dict)
    """The port that was picked last, for each host name and range."""

    def pick(self, agent: AgentInfo, free: Resources, count: int) -> tuple[int, ...]:
        """There must be so many."""
        if not count:
            return ()
        spans, last = _spans(free), self._last.get(_range_of(agent), 0)
        higher = (n for first, end in spans for n in range(max(first, last + 1), end + 1))
        lower = (n for first, end in spans for n in range(first, min(end, last) + 1))
        picked = tuple(islice(chain(higher, lower), count))
        assert len(picked) == count
        self._last[_range_of(agent)] = picked[-1]
        return picked

    def resume(self, agent: AgentInfo, last: int) -> None:
        """Go on after the port that an earlier leader has picked last on this agent."""
        if last > self._last.get(_range_of(agent), 0):
            self._last[_range_of(agent)] = last


def _range_of(agent: AgentInfo) -> _Range:
    return agent.hostname, _spans(agent.resources)


def _spans(resources: Resources) -> tuple[Span, ...]:
    for name, spans in resources.ranges:
        if name == PORTS:
            return spans
    return ()
