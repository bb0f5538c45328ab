"""Decides which results and checkpoints need another holder, and which agent becomes it.

See docs/decisions/0193-results-have-two-holders.md.
"""

from collections.abc import Callable, Generator, Iterator, Sequence
from itertools import filterfalse
from typing import Final
from zlib import crc32

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.liveness.links import AgentLink
from trimast.master.leader.served_users import is_served
from trimast.master.registry.jobs.checkpoint_table import Holders
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.pool_records import POOL_ATTRIBUTE
from trimast.master.registry.records import AgentRecord
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId
from trimast.model.resource_kind import visible_to

HOLDERS_WANTED: Final = 2
ABSENCE_TIMEOUTS: Final = 3
"""An unreachable holder is awaited for this many further agent timeouts, as for a reboot."""
DRAINED_ABSENCE_TIMEOUTS: Final = 30
"""The same for a drained holder, so that maintenance does not copy its whole disk."""
COMPARED_MAX: Final = 16
"""The most eligible agents among which the most distant one is chosen."""
_FAILURE_DOMAINS: Final = ("zone", "rack")
_MACHINE_ATTRIBUTES: Final = ("hostname", POOL_ATTRIBUTE)
"""A constraint that asks for one of these chooses hardware. Any other may be a rule about data."""
_STRIDE: Final = 1_000_003
"""A prime above any number of agents, so that steps of this size visit each of them once."""


def needs_holder(state: LeaderContext, holders: Holders, now_ms: int) -> bool:
    """Return whether too few of the holders are left, or all of them are about to leave."""
    agents = list(filter(None, map(state.registry.agents.get, holders)))
    counted = sum(_is_counted(state, agent, now_ms) for agent in agents)
    return counted < HOLDERS_WANTED or _are_leaving(state.registry, holders)


def _is_counted(state: LeaderContext, agent: AgentRecord, now_ms: int) -> bool:
    if agent.is_reachable:
        return True
    timeouts = ABSENCE_TIMEOUTS if agent.drain is None else DRAINED_ABSENCE_TIMEOUTS
    awaited_until_ms = agent.changed_clock_ms + timeouts * state.settings.agent_timeout_ms
    return not agent.is_removed and state.clock_ms(now_ms) < awaited_until_ms


def _are_leaving(registry: RegistryState, holders: Holders) -> bool:
    agents = filter(None, map(registry.agents.get, holders))
    return not any(agent.rules.accepts_tasks for agent in agents)


def find_target(
    state: LeaderContext,
    job: JobRecord,
    holders: Holders,
    source: AgentId,
    is_usable: Callable[[AgentLink], bool],
) -> Generator[None, None, AgentLink | None]:
    """Return the agent that should copy from `source`, or None. This yields after each agent.

    One job and source get the same target again, so that the job has few groups of holders.
    """
    registry = state.registry
    agents = state.allocator.agents
    tiers = [list(filterfalse(registry.pool_machines.__contains__, agents))]
    # Otherwise all old results would be copied to each machine that a pool starts.
    if job.ended_at_ms is None or _are_leaving(registry, holders):
        tiers.append(list(filter(agents.__contains__, registry.pool_machines)))
    for tier in tiers:
        distances: dict[AgentId, tuple[bool, ...]] = {}
        for agent_id in _shuffle(tier, f"{source}/{job.index}"):
            yield None
            link = state.agents.active_link(agent_id)
            origin = registry.agents.get(source)
            if origin is None or link is None or agent_id in holders:
                continue
            if may_hold(registry, link, job, origin) and is_usable(link):
                distances[agent_id] = _measure_distance(origin, registry.agents[agent_id])
                if all(distances[agent_id]) or len(distances) == COMPARED_MAX:
                    break
        if distances:
            return state.agents.active_link(max(distances, key=distances.__getitem__))
    return None


def _shuffle(agents: Sequence[AgentId], seed: str) -> Iterator[AgentId]:
    start = crc32(seed.encode())
    return (agents[(start + step * _STRIDE) % len(agents)] for step in range(len(agents)))


def _measure_distance(first: AgentRecord, second: AgentRecord) -> tuple[bool, ...]:
    """Return whether two agents are on different machines, and in different failure domains."""
    values = {attribute.name: attribute.text for attribute in first.info.attributes}
    others = {attribute.name: attribute.text for attribute in second.info.attributes}
    domains = (name not in values or values[name] != others.get(name) for name in _FAILURE_DOMAINS)
    return (first.name != second.name, *domains)


def may_hold(registry: RegistryState, link: AgentLink, job: JobRecord, origin: AgentRecord) -> bool:
    """Return whether an agent may see the files of a job, of which `origin` has a copy."""
    agent = registry.agents.get(link.agent_id)
    role = job.info.policy.role
    if agent is None or not agent.rules.accepts_tasks:
        return False
    if not is_served(registry, link.served_users, job.owner):
        return False
    if agent.restriction is not None and not agent.restriction.admits_role(role):
        return False
    if visible_to(registry.total_on(agent.agent_id), role).amounts.scalar_milli("cpus") == 0:
        return False  # It is reserved for other roles.
    if job.info.name in registry.jobs.past and not job.has_kept_constraints:
        return _list_site_attributes(agent) == _list_site_attributes(origin)
    return all(
        constraint.accepts(agent.attributes)
        for constraint in job.info.policy.constraints
        if constraint.is_negated or constraint.name not in _MACHINE_ATTRIBUTES
    )


def _list_site_attributes(agent: AgentRecord) -> set[tuple[str, str]]:
    pairs = ((attribute.name, attribute.text) for attribute in agent.info.attributes)
    return {(name, text) for name, text in pairs if name not in _MACHINE_ATTRIBUTES}
