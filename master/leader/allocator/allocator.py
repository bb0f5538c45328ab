"""Decides which framework or role of jobs receives the free resources of an agent.

The cost depends on what has changed, not on the size of the cluster: only candidates are examined,
and a limited number of them in each call.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from heapq import heappop, heappush
from itertools import chain, islice, takewhile
from typing import Final, NamedTuple

from msgspec import Struct, field

from trimast.master.leader.allocator.pacer import OfferPacer
from trimast.master.leader.allocator.role_tree import RoleTree
from trimast.master.leader.allocator.shares import within
from trimast.master.registry.records import Participant
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.jobs.info import JOBS
from trimast.model.resource_kind import is_plain, visible_to
from trimast.model.resources import NOTHING, Resources


class Filter(NamedTuple):
    """Resources that a participant has declined on one agent.

    Attributes:
        resources: The declined resources. Offers with more than these are allowed.
        until_ms: The monotonic time at which the filter expires.
    """

    resources: Resources
    until_ms: int


class OfferFilters(Struct):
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
        if filters is None:
            return True
        declined = filters.get(agent_id)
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
        for participant in list(self._filters):
            if participant.framework_id == framework_id:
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


CPUS_MILLI_MIN = 10
MEM_MILLI_MIN = 32_000
RECONSIDERED_MAX: Final = 250
"""The most agents that become candidates at once although nothing has changed on them."""
RESPONSE_WAIT_MS: Final = 200
"""How long further resources of an agent wait for the response to its previous offer."""
SORTED_MAX: Final = 4
"""Sorting this many participants is cheaper than finding them among all others."""

Allocation = tuple[AgentId, Participant, Resources]
Passed = Mapping[Participant, Resources]
"""The resources that were offered to each framework and that it did not use."""
_NOT_PASSED: Final[Passed] = {}


class _Choice(NamedTuple):
    """The recipient of a part of an agent, and the number of participants that were examined."""

    recipient: Participant | None
    part: Resources
    examined: int


def _select_for_role(participant: Participant, _: AgentId, resources: Resources) -> Resources:
    return visible_to(resources, participant.role)


class Allocator(Struct):
    """Allocates the free resources of candidate agents by fair share.

    An agent becomes a candidate when some of its resources become free, when an offer filter on it
    expires, or when a participant wants resources again. If nobody wants the agent, it stops being
    a candidate until one of these happens again.

    Attributes:
        order: The participants that want resources, ordered by fair share.
        agents: The total resources of each agent that may be offered.
        candidates: The agents to examine, longest waiting first.
        pacer: Limits the offers that frameworks do not use.
        jobs: The participants for jobs that are awake: they may be able to start an instance.
        reserved_quota: Returns the roles and amounts that reservations take from limits.
        user_headroom: Returns what the limits on its user leave to a framework.
        admits: Returns whether the restriction of an agent lets a framework have offers.
        select_offerable: Returns the part of an agent's resources that is open to a framework.
        changed: The agents that were added, removed or resized since the scheduler last looked.
        held_back: The agents whose resources quotas have withheld from a participant, which may get
            them when others use less.
        postponed: The agents that wait for the response to an offer, and until when, in that order.
        last_run_ms, runs: When the leader last allocated, and how often it has.
    """

    order: RoleTree = field(default_factory=RoleTree)
    filters: OfferFilters = field(default_factory=OfferFilters)
    agents: dict[AgentId, Resources] = field(default_factory=dict)
    candidates: dict[AgentId, None] = field(default_factory=dict)
    pacer: OfferPacer = field(default_factory=OfferPacer)
    reserved_quota: Callable[[], Iterable[tuple[str, Resources]]] = tuple
    user_headroom: Callable[[Participant], Mapping[str, int]] = lambda _: {}
    admits: Callable[[Participant, AgentId], bool] = lambda _participant, _agent_id: True
    select_offerable: Callable[[Participant, AgentId, Resources], Resources] = _select_for_role
    jobs: dict[Participant, None] = field(default_factory=dict)
    changed: dict[AgentId, None] = field(default_factory=dict)
    held_back: dict[AgentId, None] = field(default_factory=dict)
    postponed: dict[AgentId, int] = field(default_factory=dict)
    last_run_ms: int = -1_000_000
    runs: int = 0

    def add_agent(self, agent_id: AgentId, total: Resources) -> None:
        """Start offering resources of this agent. Also updates the total of a known agent."""
        self.order.resize_cluster(self.agents.get(agent_id, NOTHING), total)
        self.agents[agent_id] = total
        self.changed[agent_id] = None
        self.candidates[agent_id] = None

    def remove_agent(self, agent_id: AgentId) -> None:
        """Stop offering resources of this agent."""
        if agent_id in self.agents:
            self.order.resize_cluster(before=self.agents.pop(agent_id))
            self.candidates.pop(agent_id, None)
            self.held_back.pop(agent_id, None)
            self.pacer.forget_agent(agent_id)
            self.changed[agent_id] = None

    def add(self, participants: Iterable[Participant]) -> None:
        """Start allocating to these participants, or resume after a REVIVE."""
        for participant in participants:
            self.order.add(participant)
            self.pacer.add(participant)
            if len(self.agents) > RECONSIDERED_MAX:
                self.pacer.begin_sweep(participant)
        if len(self.agents) <= RECONSIDERED_MAX:
            self.candidates = dict.fromkeys(self.agents)

    def wake(self, participant: Participant) -> None:
        """Give the jobs of a role a turn, when they are next by fair share."""
        self.order.add(participant)
        self.jobs[participant] = None

    def allowed(self, participant: Participant) -> dict[str, int]:
        """Return how much more a framework may use; see `RoleTree.allowed`."""
        allowed = self.order.allowed(participant, self.reserved_quota())
        for name, milli in self.user_headroom(participant).items():
            allowed = allowed | {name: max(0, min(milli, allowed.get(name, milli)))}
        return allowed

    def remove(self, participants: Iterable[Participant]) -> None:
        """Stop allocating to these participants."""
        for participant in participants:
            self.order.remove(participant)
            self.pacer.remove(participant)
            self.jobs.pop(participant, None)

    def remove_framework(self, framework_id: FrameworkId) -> None:
        """Stop allocating to a framework in all of its roles."""
        self.remove([taker for taker in self.order.wanting if taker.framework_id == framework_id])

    def reconsider(self, agent_ids: Iterable[AgentId]) -> None:
        """Make these agents candidates, because resources were freed or may be wanted now."""
        for agent_id in agent_ids:
            if agent_id in self.agents:
                self.candidates[agent_id] = None

    def take_held_back(self) -> list[AgentId]:
        """Remove and return the agents that quotas have held back for longest."""
        taken = list(islice(self.held_back, RECONSIDERED_MAX))
        for agent_id in taken:
            del self.held_back[agent_id]
        return taken

    def resume_postponed(self, now_ms: int) -> None:
        """Make the agents candidates that have waited long enough for a response."""
        due = list(takewhile(lambda agent_id: self.postponed[agent_id] <= now_ms, self.postponed))
        for agent_id in due:
            del self.postponed[agent_id]
        self.reconsider(due)

    def may_offer(
        self, participant: Participant, agent_id: AgentId, resources: Resources, now_ms: int
    ) -> bool:
        """Return whether no restriction, pacer or filter withholds these resources."""
        if not self.admits(participant, agent_id):
            return False
        return self.pacer.allows(participant, agent_id) and self.filters.allows(
            participant, agent_id, resources, now_ms
        )

    def allocate(
        self,
        free_on: Callable[[AgentId], Resources],
        now_ms: int,
        *,
        checks_max: int,
        passed_on: Callable[[AgentId], Passed] = lambda _: _NOT_PASSED,
        has_recent_offer: Callable[[Participant, AgentId], bool] = lambda _taker, _agent_id: False,
    ) -> Iterator[Allocation | Participant]:
        """Allocate the free resources of candidates in the order of fair share.

        Yield an allocation for a framework, or the participant whose jobs have their turn. That
        participant may use any agent, and sleeps unless it is woken again. The caller must act on
        each item before it takes the next.

        Resources that are reserved for a role are only offered to that role. What a framework has
        not used goes to waiting jobs, then to other frameworks, and only then to the same one.
        Otherwise a framework with a small share could keep an agent forever, without using it.

        Args:
            checks_max: Roughly how many participant and agent pairs to examine. Call again
                while there are candidates, or jobs that are awake.
            has_recent_offer: Returns whether the response to an offer is still to be expected. The
                agent then waits for it, so that a busy framework gets one large offer instead of a
                backlog of small ones, each of which costs a call and a commit.
        """
        checks = 0
        for agent_id in list(islice(self.candidates, checks_max)):
            if checks >= checks_max:
                return
            left = free_on(agent_id)
            passed = passed_on(agent_id)
            while is_worth_offering(left):
                self.pacer.note_examined(agent_id)
                recipient, part, examined = self._find_recipient(agent_id, left, passed, now_ms)
                checks += examined
                if recipient is None:
                    break
                if recipient in self.jobs:
                    del self.jobs[recipient]
                    before = left
                    # A copy, because the ledger clears the original when jobs start an instance.
                    passed = dict(passed)
                    yield recipient
                    left = free_on(agent_id)
                    if left == before:  # Jobs stay ahead only while they use this agent.
                        passed = passed_on(agent_id)
                elif not self.jobs and has_recent_offer(recipient, agent_id):
                    # Jobs that are awake would take the resources out of turn.
                    self.postponed.setdefault(agent_id, now_ms + RESPONSE_WAIT_MS)
                    break
                else:
                    self.postponed.pop(agent_id, None)
                    self.order.give(recipient, part)
                    self.pacer.charge(recipient, agent_id)
                    yield agent_id, recipient, part
                    if part is left:
                        break
                    left -= part
            del self.candidates[agent_id]
            checks += 1
        # Jobs may use any agent, so they get their turn even if there is no candidate.
        while self.jobs and not self.candidates:
            recipient = next(taker for taker in self.order.least_served() if taker in self.jobs)
            del self.jobs[recipient]
            yield recipient

    def is_next(
        self,
        jobs: Participant,
        agent_id: AgentId,
        resources: Resources,
        has_fitting_job: Callable[[str], bool],
        now_ms: int,
        offered: Passed = _NOT_PASSED,
    ) -> bool:
        """Return whether the jobs of a role would get these resources back if they freed them.

        Args:
            has_fitting_job: Returns whether a job of another role could start on them.
            offered: The open offers of the agent. They do not count as a framework's share, since
                it may be unable to use them without these resources.
        """
        for other in self.order.ahead_of(jobs, {**offered, jobs: resources.amounts}):
            if other.framework_id == JOBS:
                if has_fitting_job(other.role):
                    return False
                continue
            part = within(resources, self.allowed(other))
            if is_worth_offering(part) and self.may_offer(other, agent_id, part, now_ms):
                return False
        return True

    def _find_recipient(
        self, agent_id: AgentId, left: Resources, passed: Passed, now_ms: int
    ) -> _Choice:
        """Return the next eligible participant, its part of `left`, and the number examined."""
        nothing_reserved = is_plain(left)
        allows = self.filters.allows
        examined = 0
        # The first participant that has already passed on these resources, in case all have.
        fallback: tuple[Participant, Resources] | None = None
        for participant in self._allocation_order(agent_id, left, passed):
            examined += 1
            if participant.framework_id == JOBS:
                if participant in self.jobs:
                    return _Choice(participant, left, examined)
                continue
            if not self.pacer.allows(participant, agent_id):
                continue
            if not self.admits(participant, agent_id):
                continue
            seen = left if nothing_reserved else self.select_offerable(participant, agent_id, left)
            allowed = self.allowed(participant)
            if allowed:
                part = within(seen, allowed)
                if part is not seen:
                    self.held_back[agent_id] = None
                seen = part
            # The caller has checked that the whole of `left` is worth offering.
            is_whole = nothing_reserved and not allowed
            if not (is_whole or is_worth_offering(seen)):
                continue
            if not allows(participant, agent_id, seen, now_ms):
                continue
            if participant not in passed or not passed[participant].covers(seen):
                return _Choice(participant, seen, examined)
            if fallback is None:
                fallback = (participant, seen)
        if fallback is None:
            return _Choice(None, NOTHING, examined)
        return _Choice(*fallback, examined)

    def _allocation_order(
        self, agent_id: AgentId, left: Resources, passed: Passed
    ) -> Iterator[Participant]:
        """Return participants by fair share, but with jobs first if `left` was offered in vain."""
        by_share = self.order.least_served()
        if self.pacer.has_exhausted:
            eligible = self.pacer.solvent, self.pacer.ticket_holders(agent_id), self.jobs
            if sum(map(len, eligible)) <= SORTED_MAX:
                by_share = iter(self.order.in_order(set(chain(*eligible))))
        if self.jobs and any(unused.covers(left) for unused in passed.values()):
            return chain(self.order.in_order(self.jobs), by_share)
        return by_share


def is_worth_offering(resources: Resources) -> bool:
    """Return whether the resources are large enough for a task, by the limits of Mesos."""
    for name, milli in resources.scalars:
        if (name == "cpus" and milli >= CPUS_MILLI_MIN) or (
            name == "mem" and milli >= MEM_MILLI_MIN
        ):
            return True
    if is_plain(resources):
        return False
    amounts = resources.amounts
    return (
        amounts.scalar_milli("cpus") >= CPUS_MILLI_MIN
        or amounts.scalar_milli("mem") >= MEM_MILLI_MIN
    )
