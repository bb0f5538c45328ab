"""Indexes the agents that are ready for tasks, so that a search rarely has to examine them all.

The first search for a new combination of resources, ports and constraints examines every agent with
free CPUs if too few of them fit. With 10,000 agents, that can exceed the bound on an event loop
iteration. Later searches resume at a cursor.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from heapq import merge
from itertools import chain, filterfalse
from typing import Final, NamedTuple

from msgspec import Struct, field

from trimast.master.leader.allocator.scarcity import scarce_names
from trimast.master.registry.records import Restriction
from trimast.model.attributes import Attribute
from trimast.model.ids import AgentId
from trimast.model.jobs.info import Constraint
from trimast.model.resources import Resources

CURSORS_MAX: Final = 20_000
CURSORS_PER_JOB_MAX: Final = 4
SELECTED_MAX: Final = 64
"""So few agents are examined faster than a cache or a cursor is maintained."""


_AttributeKey = tuple[str, str | None]
"""The name and value of an attribute. As in a `Constraint`, None stands for any value."""


class AgentRules(NamedTuple):
    """The rules that operators have set for the jobs on an agent.

    Attributes:
        closing_ms: The cluster time by which batch jobs must have left, or None.
        served_users: See `is_served`.
    """

    restriction: Restriction | None = None
    closing_ms: int | None = None
    served_users: tuple[str, ...] | None = None


NO_RULES: Final = AgentRules()


class Capacity(NamedTuple):
    """What an agent can run when it is idle."""

    total: Resources
    can_bridge: bool
    volume_roots: tuple[str, ...]
    rules: AgentRules = NO_RULES
    can_be_node: bool = True


class EligibleAgents(Struct):
    """The agents that could run one kind of instance.

    Attributes:
        groups: For each capacity, the number of instances that one agent could run, and the agents.
        seen: How many entries of `AgentIndex.added` are included.
    """

    seen: int
    groups: dict[Capacity, tuple[int, list[AgentId]]] = field(default_factory=dict)


class _FreeList(Struct):
    """Agents with free resources, in the order in which these were freed.

    Invariants:
        - `entries` is sorted by position. An entry is outdated unless `position_of` agrees with it.
        - No agent before the cursor of a search fits. Freeing resources moves an agent behind all
          cursors, so no search misses it.
    """

    entries: list[tuple[int, AgentId]] = field(default_factory=list)
    position_of: dict[AgentId, int] = field(default_factory=dict)
    cursors: dict[Hashable, int] = field(default_factory=dict)

    def append(self, position: int, agent_id: AgentId) -> None:
        # Compacting only when half of the entries are outdated takes amortized constant time.
        if len(self.entries) > 2 * len(self.position_of) + 16:
            self.entries = [entry for entry in self.entries if self._is_current(*entry)]
        self.entries.append((position, agent_id))
        self.position_of[agent_id] = position

    def search(
        self, key: Hashable, fits: Callable[[AgentId], bool]
    ) -> Iterator[tuple[int, AgentId]]:
        if len(self.cursors) >= CURSORS_MAX:
            self.cursors.clear()  # A search without a cursor is slower, but finds the same.
        entries = self.entries
        last_position, _ = entries[-1]
        has_found = False
        for at in range(bisect_left(entries, (self.cursors.get(key, 0),)), len(entries)):
            position, agent_id = entries[at]
            if self._is_current(position, agent_id) and fits(agent_id):
                if not has_found:
                    has_found = True
                    self.cursors[key] = position
                yield position, agent_id
        if not has_found:
            self.cursors[key] = last_position + 1

    def _is_current(self, position: int, agent_id: AgentId) -> bool:
        return self.position_of.get(agent_id) == position


class AgentIndex(Struct):
    """The ready agents by capacity, and in the order in which their resources were freed.

    Attributes:
        groups: The attributes of the agents with each capacity.
        rules: The number of agents with each set of rules, except for `NO_RULES`.
        eligible: A cache of the agents that could run each kind of instance. It is cleared when an
            agent leaves or changes, but not when one arrives: after a failover, thousands do.
        added: The agents that have arrived while the cache had entries.
        position: A number that grows whenever resources are freed.
        scanned: The number of agents that were examined to fill `eligible`, to bound such work.
        examined: Likewise, the number of agents whose free resources searches have read.
    """

    groups: dict[Capacity, dict[AgentId, tuple[Attribute, ...]]] = field(default_factory=dict)
    rules: Counter[AgentRules] = field(default_factory=Counter)
    eligible: dict[Hashable, EligibleAgents] = field(default_factory=dict)
    added: list[tuple[AgentId, Capacity]] = field(default_factory=list)
    position: int = 0
    scanned: int = 0
    examined: int = 0
    _by_attribute: dict[_AttributeKey, dict[AgentId, None]] = field(default_factory=dict)
    _capacity_of: dict[AgentId, Capacity] = field(default_factory=dict)
    _free: dict[frozenset[str], _FreeList] = field(default_factory=dict)
    """The agents with each combination of scarce resources. No list is empty."""

    @property
    def has_free(self) -> bool:
        """Whether any agent may have free resources."""
        return bool(self._free)

    def add(self, agent_id: AgentId, capacity: Capacity, attributes: tuple[Attribute, ...]) -> None:
        self.remove(agent_id)
        self.groups.setdefault(capacity, {})[agent_id] = attributes
        self._capacity_of[agent_id] = capacity
        if capacity.rules != NO_RULES:
            self.rules[capacity.rules] += 1
        for attribute in _keys_of(attributes):
            self._by_attribute.setdefault(attribute, {})[agent_id] = None
        if self.eligible:
            self.added.append((agent_id, capacity))
        self.mark_freed(agent_id)

    def remove(self, agent_id: AgentId) -> None:
        self.mark_full(agent_id)
        capacity = self._capacity_of.pop(agent_id, None)
        if capacity is not None:
            self.clear_eligible()
            if capacity.rules != NO_RULES:
                self.rules -= Counter([capacity.rules])
            for attribute in _keys_of(self.groups[capacity].pop(agent_id)):
                del self._by_attribute[attribute][agent_id]
                if not self._by_attribute[attribute]:
                    del self._by_attribute[attribute]
            if not self.groups[capacity]:
                del self.groups[capacity]

    def rules_of(self, agent_id: AgentId) -> AgentRules:
        capacity = self._capacity_of.get(agent_id)
        return NO_RULES if capacity is None else capacity.rules

    def select(self, constraints: Iterable[Constraint]) -> dict[AgentId, Capacity] | None:
        """Return the only agents that may satisfy the constraints, or None unless they are few."""
        for constraint in constraints:
            if constraint.text is None or constraint.is_negated:
                continue
            agent_ids = self._find_having(constraint)
            if len(agent_ids) <= SELECTED_MAX:
                return {agent_id: self._capacity_of[agent_id] for agent_id in agent_ids}
        return None

    def filter_matching(
        self, agent_ids: Iterable[AgentId], constraints: Iterable[Constraint]
    ) -> Iterable[AgentId]:
        """Return those agents that satisfy the constraints, without a Python call per agent."""
        for constraint in constraints:
            having = self._find_having(constraint)
            if constraint.is_negated:
                agent_ids = filterfalse(having.__contains__, agent_ids)
            else:
                agent_ids = filter(having.__contains__, agent_ids)
        return agent_ids

    def _find_having(self, constraint: Constraint) -> Collection[AgentId]:
        """Return the agents that have one of the attributes that a constraint names."""
        found = [self._by_attribute.get(pattern, {}) for pattern in constraint.patterns]
        return found[0] if len(found) == 1 else dict.fromkeys(chain(*found))

    def clear_eligible(self) -> None:
        self.eligible.clear()
        self.added.clear()

    def mark_freed(self, agent_id: AgentId) -> None:
        """Move an agent to the end of every search."""
        if agent_id not in self._capacity_of:
            return
        scarce = scarce_names(self._capacity_of[agent_id].total)
        if scarce not in self._free:
            self._free[scarce] = _FreeList()
        self._free[scarce].append(self.position, agent_id)
        self.position += 1

    def is_freed_since(self, agent_id: AgentId, position: int) -> bool:
        positions = (free_list.position_of.get(agent_id, -1) for free_list in self._free.values())
        return max(positions, default=-1) >= position

    def mark_full(self, agent_id: AgentId) -> None:
        if agent_id not in self._capacity_of:
            return
        scarce = scarce_names(self._capacity_of[agent_id].total)
        if (free_list := self._free.get(scarce)) is not None:
            free_list.position_of.pop(agent_id, None)
            if not free_list.position_of:
                del self._free[scarce]

    def search(
        self, key: Hashable, fits: Callable[[AgentId], bool], needed: frozenset[str] = frozenset()
    ) -> Iterator[AgentId]:
        """Yield the agents that fit, those with the fewest kinds of scarce resources first.

        Among equals, those that have been free for longest come first.

        Args:
            key: Identifies `fits`, whose result may turn true only when resources are freed. The
                next search with this key resumes at the first agent that did fit.
            needed: The scarce resources without which no agent fits.
        """
        by_kinds: dict[int, list[_FreeList]] = {}
        for scarce, free_list in self._free.items():
            if needed <= scarce:
                by_kinds.setdefault(len(scarce), []).append(free_list)
        for kinds in sorted(by_kinds):
            searches = [free_list.search(key, fits) for free_list in by_kinds[kinds]]
            for _, agent_id in merge(*searches):
                yield agent_id

    def prune_cursors(self, unfinished_jobs: int) -> None:
        """Drop the cursors if most of them must belong to jobs that have finished."""
        for free_list in self._free.values():
            if len(free_list.cursors) > CURSORS_PER_JOB_MAX * unfinished_jobs:
                free_list.cursors.clear()


def _keys_of(attributes: Iterable[Attribute]) -> set[_AttributeKey]:
    return {(attribute.name, text) for attribute in attributes for text in (attribute.text, None)}
