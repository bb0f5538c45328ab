"""Ports that the masters give to instances of jobs, out of the resource `ports` of their agent."""

from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Final

from msgspec import Struct, field

from trimast.model.agent import AgentInfo
from trimast.model.resources import Resources, Span

PORTS: Final = "ports"
"""Name of the resource."""

_Range = tuple[str, tuple[Span, ...]]


def as_resources(ports: Iterable[int]) -> Resources:
    return Resources.of(ranges={PORTS: [(port, port) for port in ports]})


def ports_in(resources: Resources) -> tuple[int, ...]:
    """Return the ports in ascending order."""
    return tuple(port for first, last in _spans(resources) for port in range(first, last + 1))


def number_of_ports(resources: Resources) -> int:
    return sum(last - first + 1 for first, last in _spans(resources))


def variable_of(position: int) -> str:
    """Return the name of the variable for an instance's port: PORT, PORT1, PORT2, ..."""
    return f"PORT{position or ''}"


class PortPicker(Struct):
    """Picks the free ports of an agent in round-robin order.

    A port is therefore not reused right after it is freed, while clients may still connect to it.
    Agents with the same host name and range share a position, so they rarely get the same port.
    """

    _last: dict[_Range, int] = field(default_factory=dict)
    """The port that was picked last, for each host name and range."""

    def pick(self, agent: AgentInfo, free: Resources, count: int) -> tuple[int, ...]:
        """Return `count` of the free ports. The caller ensures that there are enough."""
        if not count:
            return ()
        spans = _spans(free)
        last = self._last.get(_range_of(agent), 0)
        # Single ports, such as 80 and 443, are meant to be static ports, so they are used last.
        single = {span for span in _spans(agent.resources) if span[0] == span[1]}
        main = tuple(span for span in spans if span not in single)
        if sum(end - first + 1 for first, end in main) >= count:
            spans = main
        higher = (n for first, end in spans for n in range(max(first, last + 1), end + 1))
        lower = (n for first, end in spans for n in range(first, min(end, last) + 1))
        picked = tuple(islice(chain(higher, lower), count))
        assert len(picked) == count
        self._last[_range_of(agent)] = picked[-1]
        return picked

    def resume(self, agent: AgentInfo, last: int) -> None:
        """Continue after the last port that an earlier leader picked on this agent."""
        key = _range_of(agent)
        if last > self._last.get(key, 0):
            self._last[key] = last

    def prune(self, agents: Iterable[AgentInfo]) -> Iterator[None]:
        """Drop the positions that none of these agents uses. Yield after each step."""
        unused = set(self._last)
        for agent in agents:
            unused.discard(_range_of(agent))
            yield
        for key in unused:
            del self._last[key]
            yield


def _range_of(agent: AgentInfo) -> _Range:
    return agent.hostname, _spans(agent.resources)


def _spans(resources: Resources) -> tuple[Span, ...]:
    for name, spans in resources.ranges:
        if name == PORTS:
            return spans
    return ()
