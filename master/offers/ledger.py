"""Accounts for each agent's resources: free, offered, promised to a launch, or used by a task."""

from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Final

from master.registry.indexes import drop_key
from master.registry.records import Participant
from trimast.model.ids import AgentId, FrameworkId, OfferId
from trimast.model.job import JOBS
from trimast.model.offer import Offer
from trimast.model.resource_kind import is_plain, reserved_amounts
from trimast.model.resources import NOTHING, Resources, total_of

PASSED_MAX: Final = 1_000
"""Limit of frameworks that are remembered for one agent."""


@dataclass(frozen=True, slots=True)
class OpenOffer:
    """
    Attributes:
        expires_ms: the offer is rescinded then.
        made_ms: when it was sent. Both are monotonic.
    """

    offer: Offer
    expires_ms: int
    made_ms: int


@dataclass(slots=True)
class AgentAccount:
    """Resources of one agent. The four parts always add up to `total`.

    Attributes:
        total: as registered. While tasks and launches hold more than that, it is what they hold:
            the agent has shrunk, and the log is about to refuse some of the launches.
        shrunk_to: the registered total in that case; otherwise None.
        passed_by: who was offered these resources and has used none of them. The next offer goes to
            others first.
        lost: what tasks on an unreachable agent use, which does not count for any share: their
            replacements might never start. None if the agent is reachable.
    """

    total: Resources
    free: Resources
    offered: Resources = NOTHING
    promised: Resources = NOTHING
    used: Resources = NOTHING
    shrunk_to: Resources | None = None
    passed_by: dict[Participant, Resources] = field(default_factory=dict)
    lost: dict[Participant, Resources] | None = None

    def assert_balanced(self) -> None:
        assert self.free + self.offered + self.promised + self.used == self.total


@dataclass(slots=True)
class OfferLedger:
    """
    Attributes:
        held: scalar resources offered to, promised to and used by each framework, by role: the
            basis of fair sharing. Ranges and sets, such as ports, are left out: each agent has its
            own.
        idle: scalar resources that are reserved for each role, and free.
    """

    accounts: dict[AgentId, AgentAccount] = field(default_factory=dict)
    open_offers: dict[OfferId, OpenOffer] = field(default_factory=dict)
    held: dict[FrameworkId, dict[str, Resources]] = field(default_factory=dict)
    idle: dict[str, Resources] = field(default_factory=dict)
    _changed_holders: dict[Participant, None] = field(default_factory=dict)
    _changed_idle: dict[str, None] = field(default_factory=dict)
    _offers_of: dict[AgentId, dict[OfferId, None]] = field(default_factory=dict)
    _offers_to: dict[FrameworkId, dict[OfferId, None]] = field(default_factory=dict)

    def add_agent(self, agent_id: AgentId, total: Resources, used: Resources = NOTHING) -> None:
        assert agent_id not in self.accounts
        self.accounts[agent_id] = AgentAccount(total=total, free=total - used, used=used)
        self._note_idle(NOTHING, total - used)

    def resume(self, holder: Participant, held: Resources) -> None:
        """Count what tasks use that an earlier leader has started."""
        self._hold(holder, held)

    def set_total(self, agent_id: AgentId, total: Resources) -> None:
        """Set new resources of an agent. None of them may be offered at this moment."""
        account = self.accounts[agent_id]
        assert account.offered == NOTHING
        taken = account.promised + account.used
        account.shrunk_to = None if total.covers(taken) else total
        account.total = total if account.shrunk_to is None else taken
        before, account.free = account.free, account.total - taken
        self._note_idle(before, account.free)
        account.assert_balanced()

    def remove_agent(self, agent_id: AgentId) -> None:
        account = self.accounts[agent_id]
        assert account.free == account.total, f"{agent_id} is still in use"
        self._note_idle(account.free, NOTHING)
        del self.accounts[agent_id]

    def open(self, offer: Offer, *, made_ms: int, expires_ms: int) -> None:
        """Move the offer's resources from free to offered."""
        assert offer.offer_id not in self.open_offers
        account = self.accounts[offer.agent_id]
        self._take(account, offer.resources)
        account.offered += offer.resources
        self.open_offers[offer.offer_id] = OpenOffer(offer, expires_ms, made_ms)
        passed = account.passed_by.get(holder_of(offer))
        if passed is not None and passed.covers(offer.resources):
            account.passed_by.clear()  # All others have had their turn.
        self._offers_of.setdefault(offer.agent_id, {})[offer.offer_id] = None
        self._offers_to.setdefault(offer.framework_id, {})[offer.offer_id] = None
        self._hold(holder_of(offer), offer.resources)
        account.assert_balanced()

    def close(self, offer_id: OfferId) -> Offer:
        """Move the offer's resources from offered back to free."""
        offer = self.open_offers.pop(offer_id).offer
        drop_key(self._offers_of, offer.agent_id, offer_id)
        drop_key(self._offers_to, offer.framework_id, offer_id)
        account = self.accounts[offer.agent_id]
        account.offered -= offer.resources
        self._give_back(account, offer.resources)
        self._release(holder_of(offer), offer.resources)
        if len(account.passed_by) >= PASSED_MAX:
            account.passed_by.clear()
        account.passed_by[holder_of(offer)] = offer.resources
        account.assert_balanced()
        return offer

    def promise(self, agent_id: AgentId, holder: Participant, resources: Resources) -> None:
        """Hold free resources for a launch until the log has committed or refused it."""
        account = self.accounts[agent_id]
        self._take(account, resources)
        account.promised += resources
        if holder.framework_id == JOBS:
            account.passed_by.clear()  # They have had their turn, and the next one is by share.
        else:
            account.passed_by.pop(holder, None)
        self._hold(holder, resources)
        account.assert_balanced()

    def keep_promise(self, agent_id: AgentId, resources: Resources) -> None:
        account = self.accounts[agent_id]
        account.promised -= resources
        account.used += resources
        account.assert_balanced()

    def break_promise(self, agent_id: AgentId, holder: Participant, resources: Resources) -> None:
        account = self.accounts[agent_id]
        account.promised -= resources
        self._give_back(account, resources)
        self._release(holder, resources)
        account.assert_balanced()
        if account.shrunk_to is not None:
            self.set_total(agent_id, account.shrunk_to)

    def convert(self, agent_id: AgentId, consumed: Resources, converted: Resources) -> None:
        """Replace promised resources by as many of another kind, for example reserved ones."""
        account = self.accounts[agent_id]
        account.promised = account.promised - consumed + converted
        account.total = account.total - consumed + converted
        if account.shrunk_to is not None:
            account.shrunk_to = account.shrunk_to - consumed + converted
        account.assert_balanced()

    def release(self, agent_id: AgentId, holder: Participant, resources: Resources) -> None:
        """Move resources of a task that has ended from used back to free."""
        account = self.accounts[agent_id]
        account.used -= resources
        self._give_back(account, resources)
        left = resources.amounts
        if account.lost and holder in account.lost:
            lost = account.lost[holder]
            account.lost[holder] = lost - lost.common(left)
            left -= lost.common(left)
        self._release(holder, left)
        account.assert_balanced()
        if account.shrunk_to is not None:
            self.set_total(agent_id, account.shrunk_to)

    def lose(self, agent_id: AgentId, held: dict[Participant, Resources]) -> None:
        """The agent is unreachable, so the tasks there do not count any more.

        Args:
            held: scalar resources of all these tasks.
        """
        account = self.accounts[agent_id]
        if account.lost is None:
            account.lost = held
            for holder, amounts in held.items():
                self._release(holder, amounts)

    def find(self, agent_id: AgentId) -> None:
        """The agent is reachable again, and its tasks count."""
        account = self.accounts[agent_id]
        lost, account.lost = account.lost, None
        for holder, amounts in (lost or {}).items():
            self._hold(holder, amounts)

    def renew(self, offer_id: OfferId, expires_ms: int) -> None:
        """Let the framework keep an offer for longer than all others."""
        opened = self.open_offers.pop(offer_id)
        self.open_offers[offer_id] = replace(opened, expires_ms=expires_ms)

    def offers_to(self, framework_id: FrameworkId) -> list[Offer]:
        return [self.open_offers[o].offer for o in self._offers_to.get(framework_id, ())]

    def offers_of(self, agent_id: AgentId) -> list[Offer]:
        return [opened.offer for opened in self.opened_on(agent_id)]

    def opened_on(self, agent_id: AgentId) -> list[OpenOffer]:
        return [self.open_offers[o] for o in self._offers_of.get(agent_id, ())]

    def expired_offers(self, now_ms: int, most: int) -> list[Offer]:
        """All offers have the same timeout, so the oldest ones expire first."""
        expired: list[Offer] = []
        for opened in islice(self.open_offers.values(), most):
            if opened.expires_ms > now_ms:
                break
            expired.append(opened.offer)
        return expired

    def held_by(self, holder: Participant) -> Resources:
        return self.held.get(holder.framework_id, {}).get(holder.role, NOTHING)

    def held_by_framework(self, framework_id: FrameworkId) -> Resources:
        """In all of its roles."""
        return total_of(self.held.get(framework_id, {}).values())

    def take_changed_holders(self) -> list[Participant]:
        """Those whose resources have changed since the last call."""
        changed, self._changed_holders = self._changed_holders, {}
        return list(changed)

    def take_changed_idle(self) -> list[str]:
        """Roles whose idle reservations have changed since the last call."""
        changed, self._changed_idle = self._changed_idle, {}
        return list(changed)

    def _take(self, account: AgentAccount, resources: Resources) -> None:
        account.free -= resources
        if not is_plain(resources):
            self._note_idle(resources, NOTHING)

    def _give_back(self, account: AgentAccount, resources: Resources) -> None:
        account.free += resources
        if not is_plain(resources):
            self._note_idle(NOTHING, resources)

    def _note_idle(self, less: Resources, more: Resources) -> None:
        """Free resources have changed: count those that are reserved."""
        for role, amounts in reserved_amounts(more):
            self.idle[role] = self.idle.get(role, NOTHING) + amounts
            self._changed_idle[role] = None
        for role, amounts in reserved_amounts(less):
            self.idle[role] -= amounts
            self._changed_idle[role] = None
            if self.idle[role].is_empty:
                del self.idle[role]

    def _hold(self, holder: Participant, resources: Resources) -> None:
        held = self.held.setdefault(holder.framework_id, {})
        held[holder.role] = held.get(holder.role, NOTHING) + resources.amounts
        self._changed_holders[holder] = None

    def _release(self, holder: Participant, resources: Resources) -> None:
        held = self.held.get(holder.framework_id, {})
        left = held.get(holder.role, NOTHING) - resources.amounts
        if left.is_empty:
            held.pop(holder.role, None)
        else:
            held[holder.role] = left
        self._changed_holders[holder] = None
        if not held:
            self.held.pop(holder.framework_id, None)


def holder_of(offer: Offer) -> Participant:
    return Participant(offer.framework_id, offer.role)
