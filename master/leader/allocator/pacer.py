"""Bounds the rate of offers that no framework uses, whatever the size of the cluster.

Each offer costs its framework one unit of credit. Credit accrues at a fixed rate for all frameworks
together, and an accepted offer earns many times its cost. A framework without credit is passed
over. It catches up in a sweep over the agents with unused resources, so it misses none of them.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection
from enum import Enum
from typing import Final

from msgspec import Struct, field

from trimast.master.registry.records import Participant
from trimast.model.ids import AgentId

OFFERS_PER_SECOND: Final = 250
REVIVED_OFFERS_PER_SECOND: Final = 500
"""The separate rate that frameworks share during their first sweep after a REVIVE."""
REFILL_MS: Final = 100
BURST: Final = 500
"""The credit that all frameworks together can save up."""
BURST_MIN: Final = 10
EARNED_PER_OFFER: Final = 16
EARNED_MAX: Final = 1_000
MISSES_PER_REFILL: Final = 1_000
"""The most agents that all sweeps together examine in vain between two refills."""
_UNIT: Final = 1_000_000

Position = tuple[int, AgentId]
"""The number of completed laps, and the agent that was examined last."""


class Prospect(Enum):
    """What a sweep finds on an agent."""

    FULL = "full"
    UNWANTED = "unwanted"
    WANTED = "wanted"


class Budget(Struct):
    """The credit and the sweep of one participant.

    Attributes:
        accrued: The credit that time has brought, in millionths of an offer.
        earned: The credit that accepted offers have brought, in offers.
        sweep_end, revived_end: Where the sweep ends, and where its higher rate ends.
        exhausted_at: The value of `OfferPacer.examined` when the credit ran out.
        misses: The agents that the sweep has examined in vain since the last refill.
    """

    accrued: int = BURST * _UNIT
    earned: int = 0
    position: Position = (0, AgentId(""))
    sweep_end: Position = (0, AgentId(""))
    revived_end: Position = (0, AgentId(""))
    exhausted_at: int | None = None
    misses: int = 0

    @property
    def has_credit(self) -> bool:
        return self.earned > 0 or self.accrued >= _UNIT

    @property
    def next_lap(self) -> Position:
        return self.position[0] + 1, self.position[1]


class OfferPacer(Struct):
    """Decides which participants may be offered which agents now. Jobs are not paced.

    Attributes:
        solvent: The participants that want offers and have credit.
        examined: How often the allocator has examined an agent with free resources.
    """

    solvent: dict[Participant, None] = field(default_factory=dict)
    examined: int = 0
    _wanting: set[Participant] = field(default_factory=set)
    _budgets: dict[Participant, Budget] = field(default_factory=dict)
    """A budget outlives its participant until it is full, so that reconnecting gains nothing."""
    _refilling: dict[Participant, None] = field(default_factory=dict)
    _sweeping: dict[Participant, None] = field(default_factory=dict)
    _runnable: dict[Participant, None] = field(default_factory=dict)
    """The sweeps that may be able to continue before the next refill."""
    _tickets: dict[AgentId, dict[Participant, None]] = field(default_factory=dict)
    """The participants that have paid for their next offer of each agent."""
    _ring: list[AgentId] = field(default_factory=list)
    """The agents that may have unused resources, sorted, so that positions stay valid."""
    _refilled_ms: int = -1_000_000

    @property
    def has_exhausted(self) -> bool:
        return len(self.solvent) < len(self._wanting)

    @property
    def can_sweep(self) -> bool:
        return bool(self._runnable)

    @property
    def next_refill_ms(self) -> int | None:
        """The time of the next refill, or None if nobody waits for one."""
        if self._sweeping or self.has_exhausted:
            return self._refilled_ms + REFILL_MS
        return None

    def add(self, participant: Participant) -> None:
        self._wanting.add(participant)
        if participant not in self._budgets:
            self._budgets[participant] = Budget()
        self._update(participant)

    def remove(self, participant: Participant) -> None:
        if participant in self._wanting:
            self._wanting.remove(participant)
            self._refilling[participant] = None
            for members in (self.solvent, self._sweeping, self._runnable):
                members.pop(participant, None)

    def begin_sweep(self, participant: Participant) -> None:
        """Let the participant's sweep continue for a whole lap from its current position."""
        budget = self._budgets[participant]
        budget.sweep_end = budget.next_lap
        self._sweeping[participant] = self._runnable[participant] = None

    def revive(self, participant: Participant) -> None:
        budget = self._budgets[participant]
        budget.revived_end = budget.next_lap

    def note_examined(self, agent_id: AgentId) -> None:
        """Record that an agent has free resources, which exhausted participants are missing."""
        self.examined += 1
        at = bisect_left(self._ring, agent_id)
        if self._ring[at : at + 1] != [agent_id]:
            self._ring.insert(at, agent_id)

    def forget_agent(self, agent_id: AgentId) -> None:
        self._tickets.pop(agent_id, None)
        at = bisect_left(self._ring, agent_id)
        if self._ring[at : at + 1] == [agent_id]:
            del self._ring[at]

    def ticket_holders(self, agent_id: AgentId) -> Collection[Participant]:
        tickets = self._tickets.get(agent_id)
        if tickets is None:
            return ()
        for participant in tickets.keys() - self._wanting:
            del tickets[participant]
        return tickets

    def allows(self, participant: Participant, agent_id: AgentId) -> bool:
        return participant in self.solvent or participant in self._tickets.get(agent_id, ())

    def charge(self, participant: Participant, agent_id: AgentId) -> None:
        """Pay for an offer that `allows` has allowed."""
        tickets = self._tickets.get(agent_id, {})
        if participant not in tickets:
            self._spend(participant)
            return
        del tickets[participant]
        if not tickets:
            del self._tickets[agent_id]

    def reward(self, participant: Participant, offers: int) -> None:
        """Credit a participant that has used this many offers."""
        if participant in self._wanting:
            budget = self._budgets[participant]
            budget.earned = min(EARNED_MAX, budget.earned + EARNED_PER_OFFER * offers)
            self._update(participant)

    def give_ticket(self, participant: Participant, agent_id: AgentId) -> None:
        """Allow one offer of this agent, whatever the participant's credit."""
        if participant in self._wanting:
            self._tickets.setdefault(agent_id, {})[participant] = None

    def refill(self, now_ms: int) -> None:
        """Divide the credit that has accrued among the budgets that are not full."""
        elapsed_ms = now_ms - self._refilled_ms
        if elapsed_ms < REFILL_MS:
            return
        self._refilled_ms = now_ms
        burst = self._burst
        groups: dict[int, list[Participant]] = {}
        for participant in self._refilling:
            budget = self._budgets[participant]
            is_revived = participant in self._sweeping and budget.position < budget.revived_end
            rate = REVIVED_OFFERS_PER_SECOND if is_revived else OFFERS_PER_SECOND
            groups.setdefault(rate, []).append(participant)
        for rate, group in groups.items():
            share = rate * elapsed_ms * _UNIT // 1000 // len(group)
            for participant in group:
                budget = self._budgets[participant]
                budget.accrued = min(burst, budget.accrued + share)
                if budget.accrued == burst:
                    del self._refilling[participant]
                if participant in self._wanting:
                    self._update(participant)
                elif budget.accrued == burst:
                    del self._budgets[participant]
        for participant in self._sweeping:
            self._budgets[participant].misses = 0
            self._runnable[participant] = None

    def sweep(
        self, inspect: Callable[[Participant, AgentId], Prospect], checks_max: int
    ) -> list[AgentId]:
        """Spend credit on tickets for the next agents of each sweep, and return these agents.

        Call this before any other use of new credit, so that every sweep makes progress.
        """
        found: list[AgentId] = []
        misses_max = max(1, MISSES_PER_REFILL // max(1, len(self._sweeping)))
        for _ in range(checks_max):
            participant = next(iter(self._runnable), None)
            if participant is None:
                break
            del self._runnable[participant]
            budget = self._budgets[participant]
            if not budget.has_credit or budget.misses >= misses_max:
                continue
            agent_id = self._advance(budget)
            if agent_id is None:
                del self._sweeping[participant]
                continue
            # Reinserted last, so that the sweeps take turns.
            self._runnable[participant] = None
            prospect = inspect(participant, agent_id)
            if prospect is Prospect.FULL:
                self.forget_agent(agent_id)
            elif prospect is Prospect.UNWANTED or participant in self._tickets.get(agent_id, ()):
                budget.misses += 1
            else:
                self._spend(participant)
                self.give_ticket(participant, agent_id)
                found.append(agent_id)
        return found

    @property
    def _burst(self) -> int:
        return max(BURST_MIN, BURST // max(2, len(self._wanting))) * _UNIT

    def _advance(self, budget: Budget) -> AgentId | None:
        """Move a sweep to its next agent and return it, or return None if the sweep is over."""
        laps, last = budget.position
        at = bisect_right(self._ring, last)
        if at == len(self._ring):
            laps = laps + 1
            at = 0
        if not self._ring or (laps, self._ring[at]) > budget.sweep_end:
            budget.revived_end = budget.position
            return None
        budget.position = laps, self._ring[at]
        return self._ring[at]

    def _spend(self, participant: Participant) -> None:
        budget = self._budgets[participant]
        if budget.earned:
            budget.earned -= 1
        else:
            budget.accrued = min(budget.accrued, self._burst) - _UNIT
            self._refilling[participant] = None
        if not budget.has_credit:
            del self.solvent[participant]
            budget.exhausted_at = self.examined

    def _update(self, participant: Participant) -> None:
        """Resume offers to a participant if it has credit, beginning with what it has missed."""
        budget = self._budgets[participant]
        if not budget.has_credit:
            return
        self.solvent[participant] = None
        # A sweep is needed only if agents were examined while the participant had no credit.
        if budget.exhausted_at not in {None, self.examined}:
            self.begin_sweep(participant)
        elif participant in self._sweeping:
            self._runnable[participant] = None
        budget.exhausted_at = None
