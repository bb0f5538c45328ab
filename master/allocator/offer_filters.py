"""Offer filters: resources that a framework has declined are not offered to it for a while."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from heapq import heappop, heappush
from typing import NamedTuple

from master.registry.records import Participant
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.resources import Resources


class Filter(NamedTuple):
    """Resources that a participant has declined on one agent.

    Attributes:
        resources: The declined resources. Offers with more than these are allowed.
        until_ms: The monotonic time at which the filter expires.
    """

    resources: Resources
    until_ms: int


@dataclass(slots=True)
class OfferFilters:
    """All offer filters, grouped by participant so that they can be dropped together.

    Attributes:
        shared: For each framework, a participant whose filters also apply to it in all roles.
    """

    shared: dict[FrameworkId, Participant] = field(default_factory=dict)
    _filters: dict[Participant, dict[AgentId, Filter]] = field(default_factory=dict)
    _expiries: dict[Participant, list[tuple[int, AgentId]]] = field(default_factory=dict)
    """Heaps of the times at which filters may have expired."""

    def __len__(self) -> int:
        return sum(len(filters) for filters in self._filters.values())

    def by_role(self) -> Counter[str]:
        """Return the number of filters by role, including expired ones that are still stored."""
        counts: Counter[str] = Counter()
        for participant, filters in self._filters.items():
            counts[participant.role] += len(filters)
        return counts

    def add(
        self, participant: Participant, agent_id: AgentId, resources: Resources, until_ms: int
    ) -> None:
        filters = self._filters.setdefault(participant, {})
        former = filters.get(agent_id)
        filters[agent_id] = Filter(resources, until_ms)
        # An earlier expiry in the heap is replaced by the later one when it is reached, so the heap
        # does not grow when a framework keeps declining the same agents.
        if former is None or until_ms < former.until_ms:
            heappush(self._expiries.setdefault(participant, []), (until_ms, agent_id))

    def remove(self, participant: Participant, agent_id: AgentId) -> None:
        self._filters.get(participant, {}).pop(agent_id, None)

    def allows(
        self, participant: Participant, agent_id: AgentId, resources: Resources, now_ms: int
    ) -> bool:
        """Return whether these resources may be offered to the participant."""
        shared = self.shared.get(participant.framework_id)
        if shared is not None and not self.allows(shared, agent_id, resources, now_ms):
            return False
        filters = self._filters.get(participant)
        declined = None if filters is None else filters.get(agent_id)
        if declined is None or declined.until_ms <= now_ms:
            return True
        return not declined.resources.covers(resources)

    def of(self, participant: Participant) -> Mapping[AgentId, Filter]:
        """Return a participant's filters, which may have expired since the last `drop_expired`."""
        return self._filters.get(participant, {})

    def clear(self, participant: Participant) -> None:
        """Drop all filters of a participant that has revived its offers or disconnected."""
        self._filters.pop(participant, None)
        self._expiries.pop(participant, None)

    def clear_framework(self, framework_id: FrameworkId) -> None:
        """Drop a framework's filters in all roles."""
        for participant in [each for each in self._filters if each.framework_id == framework_id]:
            self.clear(participant)

    def drop_expired(self, now_ms: int) -> list[AgentId]:
        """Drop expired filters and return the agents that they applied to."""
        agents: dict[AgentId, None] = {}
        for participant, expiries in list(self._expiries.items()):
            filters = self._filters[participant]
            while expiries and expiries[0][0] <= now_ms:
                _, agent_id = heappop(expiries)
                declined = filters.get(agent_id)
                if declined is None:
                    continue
                if declined.until_ms > now_ms:  # Declined again, for longer.
                    heappush(expiries, (declined.until_ms, agent_id))
                else:
                    del filters[agent_id]
                    agents[agent_id] = None
            if not expiries:
                self.clear(participant)
        return list(agents)
