"""Measures only the allocator: for all agents, and for one agent that has changed."""

import statistics
from collections.abc import Iterator
from time import process_time
from typing import Any, Final

from trimast.master.leader.allocator.allocator import Allocator
from trimast.master.registry.records import Participant
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.resources import Resources

SIZES: Final = ((1_000, 100, 20), (5_000, 500, 100), (10_000, 1_000, 200))
"""Agents and frameworks, as in the published benchmarks of Mesos, and roles."""
ROUNDS: Final = 5
_LOOKS_MAX: Final = 10**9
_AGENT: Final = Resources.of(
    {"cpus": 64_000, "mem": 262_144_000, "disk": 10**9}, {"ports": [(31_000, 32_000)]}
)


def allocations() -> Iterator[dict[str, Any]]:
    """Returns one result for each size. Times are CPU time in ms, the median of several rounds."""
    for agents, frameworks, roles in SIZES:
        free = {AgentId(f"agent-{number}"): _AGENT for number in range(agents)}
        full_ms, one_ms = [], []
        for _ in range(ROUNDS):
            allocator = Allocator()
            allocator.add(
                Participant(FrameworkId(f"framework-{number}"), f"team-{number % roles}")
                for number in range(frameworks)
            )
            for agent_id, resources in free.items():
                allocator.add_agent(agent_id, resources)
            full_ms.append(_timed_ms(allocator, free, agents))
            allocator.reconsider([next(iter(free))])
            one_ms.append(_timed_ms(allocator, free, 1))
        yield {
            "agents": agents,
            "frameworks": frameworks,
            "roles": roles,
            "all_agents_ms": round(statistics.median(full_ms), 1),
            "one_agent_ms": round(statistics.median(one_ms), 3),
        }


def _timed_ms(allocator: Allocator, free: dict[AgentId, Resources], expected: int) -> float:
    began_s = process_time()
    rows = list(allocator.allocate(free.__getitem__, 0, checks_max=_LOOKS_MAX))
    took_s = process_time() - began_s
    assert len(rows) == expected
    return took_s * 1000
