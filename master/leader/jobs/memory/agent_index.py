"""Indexes the agents that are ready for tasks, so that a search rarely has to examine them all."""

from bisect import bisect_left
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import filterfalse
from typing import Final, NamedTuple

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


class Capacity(NamedTuple):
    """What an agent can run when it is idle."""

    total: Resources
    can_bridge: bool
    volume_roots: tuple[str, ...]
    runs_release_1_0: bool = False


@dataclass(slots=True)
class EligibleAgents:
    """The agents that could run one kind of instance.

    Attributes:
        groups: For each capacity, the number of instances that one agent could run, and the agents.
        seen: How many entries of `AgentIndex.added` are included.
    """

    seen: int
    groups: dict[Capacity, tuple[int, list[AgentId]]] = field(default_factory=dict)


@dataclass(slots=True)
class AgentIndex:
    """The ready agents by capacity, and in the order in which their resources were freed.

    Invariants:
        - `_freed` is sorted by position, and has at most one current entry for each agent.
        - No agent before the cursor of a search fits. Freeing resources moves an agent behind all
          cursors, so no search misses it.

    Attributes:
        groups: The attributes of the agents with each capacity.
        eligible: A cache of the agents that could run each kind of instance. It is cleared when an
            agent leaves or changes, but not when one arrives: after a failover, thousands do.
        added: The agents that have arrived while the cache had entries.
        position: A number that grows whenever resources are freed.
        scanned: The number of agents that were examined to fill `eligible`, to bound such work.
    """

    groups: dict[Capacity, dict[AgentId, tuple[Attribute, ...]]] = field(default_factory=dict)
    eligible: dict[Hashable, EligibleAgents] = field(default_factory=dict)
    added: list[tuple[AgentId, Capacity]] = field(default_factory=list)
    position: int = 0
    scanned: int = 0
    _by_attribute: dict[_AttributeKey, dict[AgentId, None]] = field(default_factory=dict)
    _capacity_of: dict[AgentId, Capacity] = field(default_factory=dict)
    _freed: list[tuple[int, AgentId]] = field(default_factory=list)
    """Entries whose position differs from that in `_position_of` are outdated."""
    _position_of: dict[AgentId, int] = field(default_factory=dict)
    _cursors: dict[Hashable, int] = field(default_factory=dict)

    @property
    def has_free(self) -> bool:
        """Whether any agent may have free resources."""
        return bool(self._position_of)

    def add(self, agent_id: AgentId, capacity: Capacity, attributes: tuple[Attribute, ...]) -> None:
        self.remove(agent_id)
        self.groups.setdefault(capacity, {})[agent_id] = attributes
        self._capacity_of[agent_id] = capacity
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
            for attribute in _keys_of(self.groups[capacity].pop(agent_id)):
                del self._by_attribute[attribute][agent_id]
                if not self._by_attribute[attribute]:
                    del self._by_attribute[attribute]
            if not self.groups[capacity]:
                del self.groups[capacity]

    def select(self, constraints: Iterable[Constraint]) -> dict[AgentId, Capacity] | None:
        """Return the only agents that may satisfy the constraints, or None unless they are few."""
        for constraint in constraints:
            if constraint.text is None or constraint.is_negated:
                continue
            agent_ids = self._by_attribute.get((constraint.name, constraint.text), {})
            if len(agent_ids) <= SELECTED_MAX:
                return {agent_id: self._capacity_of[agent_id] for agent_id in agent_ids}
        return None

    def filter_matching(
        self, agent_ids: Iterable[AgentId], constraints: Iterable[Constraint]
    ) -> Iterable[AgentId]:
        """Return those agents that satisfy the constraints, without a Python call per agent."""
        for constraint in constraints:
            having = self._by_attribute.get((constraint.name, constraint.text), {})
            if constraint.is_negated:
                agent_ids = filterfalse(having.__contains__, agent_ids)
            else:
                agent_ids = filter(having.__contains__, agent_ids)
        return agent_ids

    def clear_eligible(self) -> None:
        self.eligible.clear()
        self.added.clear()

    def mark_freed(self, agent_id: AgentId) -> None:
        if agent_id not in self._capacity_of:
            return
        # Compacting only when half of the entries are outdated takes amortized constant time.
        if len(self._freed) > 2 * len(self._position_of) + 16:
            self._freed = [entry for entry in self._freed if self._is_current(*entry)]
        self._freed.append((self.position, agent_id))
        self._position_of[agent_id] = self.position
        self.position += 1

    def mark_full(self, agent_id: AgentId) -> None:
        self._position_of.pop(agent_id, None)

    def search(self, key: Hashable, fits: Callable[[AgentId], bool]) -> Iterator[AgentId]:
        """Yield the agents that fit, those that have been free for longest first.

        Args:
            key: Identifies `fits`, whose result may turn true only when resources are freed. The
                next search with this key resumes at the first agent that did fit.
        """
        if len(self._cursors) >= CURSORS_MAX:
            self._cursors.clear()  # A search without a cursor is slower, but finds the same.
        freed = self._freed
        has_found = False
        for at in range(bisect_left(freed, (self._cursors.get(key, 0),)), len(freed)):
            position, agent_id = freed[at]
            if self._is_current(position, agent_id) and fits(agent_id):
                if not has_found:
                    has_found = True
                    self._cursors[key] = position
                yield agent_id
        if not has_found:
            self._cursors[key] = self.position

    def prune_cursors(self, unfinished_jobs: int) -> None:
        """Drop the cursors if most of them must belong to jobs that have finished."""
        if len(self._cursors) > CURSORS_PER_JOB_MAX * unfinished_jobs:
            self._cursors.clear()

    def _is_current(self, position: int, agent_id: AgentId) -> bool:
        return self._position_of.get(agent_id) == position


def _keys_of(attributes: Iterable[Attribute]) -> set[_AttributeKey]:
    return {(attribute.name, text) for attribute in attributes for text in (attribute.text, None)}
