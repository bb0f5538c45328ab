"""Makes silence cost something: a framework that does not answer an offer is not offered that agent
again for a while, and for longer each time, until it accepts or declines something itself.

Frameworks that have never answered share the silence of their client. Otherwise a client could keep
agents from others by subscribing one new framework after the other.
"""

from collections.abc import Collection
from itertools import islice
from typing import Final

from master.allocator.allocating import is_worth_offering
from master.allocator.allowances import within
from master.leader.state import LeaderState
from master.offers.ledger import OpenOffer, holder_of
from master.presence.frameworks import FrameworkStream, OfferBackoff
from master.registry.records import Participant
from trimast.model.ids import AgentId, FrameworkId, OfferId
from trimast.model.job import JOBS
from trimast.model.offer import Offer
from trimast.model.resource_kind import visible_to
from trimast.model.resources import NOTHING, Resources

FIRST_WAIT_MS: Final = 5_000
"""As long as a framework declines an offer for if it does not say for how long."""
LONGEST_WAIT_MS: Final = 600_000
LONGEST_SHARED_WAIT_MS: Final = 60_000
"""Shorter, since a new framework may be in order although others of its client are stuck."""
LEAVING_WAIT_MS: Final = 1_000
"""Enough for others to be offered what a framework has had until it left."""
PATIENCE_MS: Final = 5_000
"""How long frameworks without any resources wait for one that answers nothing."""
UNUSED_MS: Final = 10_000
"""How long others wait for an offer of a framework that answers other offers meanwhile."""
EXAMINED_MAX: Final = 50
"""Limit of offers, and of frameworks without resources, that are compared in one turn."""


def note_answer(state: LeaderState, stream: FrameworkStream, now_ms: int) -> None:
    """The framework has accepted or declined an offer, so it can have all agents again."""
    stream.answered_ms = now_ms
    state.frameworks.answered.add(stream.framework_id)
    shared = state.allocator.filters.shared.pop(stream.framework_id, None)
    if shared is not None:
        state.offer_soon(state.allocator.filters.of(shared), now_ms)
    silence = state.frameworks.backoffs.pop(stream.framework_id, None)
    if silence is not None:
        for role, agent_id in silence.ended:
            holder = Participant(stream.framework_id, role)
            state.allocator.filters.remove(holder, agent_id)
        state.offer_soon([agent_id for _, agent_id in silence.ended], now_ms)


def share_silence(state: LeaderState, stream: FrameworkStream) -> None:
    """Call this for a framework that has subscribed."""
    framework_id = stream.framework_id
    has_answered = (
        framework_id in state.frameworks.answered
        # It has answered an earlier leader.
        or state.ledger.held_by_framework(framework_id) != NOTHING
    )
    if stream.is_enrolled and not has_answered:
        # No framework has this id, since ids have no slash.
        shared = Participant(FrameworkId(f"client/{stream.client}"), "")
        state.allocator.filters.shared[framework_id] = shared


def count_silence(state: LeaderState, opened: OpenOffer, now_ms: int) -> None:
    """Call this for an offer that ends without an answer."""
    offer = opened.offer
    framework_id, agent_id = offer.framework_id, offer.agent_id
    if _has_answered(state, offer, opened.made_ms):
        return  # It works with other agents, and may have this one again after all others.
    silence = state.frameworks.backoffs.setdefault(framework_id, OfferBackoff())
    silence.ended[offer.role, agent_id] = offer.offer_id
    wait_ms = min(_next_wait_ms(silence, opened, now_ms), LONGEST_WAIT_MS)
    state.allocator.filters.add(holder_of(offer), agent_id, offer.resources, now_ms + wait_ms)
    shared = state.allocator.filters.shared.get(framework_id)
    if shared is None:
        return
    silence = state.frameworks.backoffs.setdefault(shared.framework_id, OfferBackoff())
    if now_ms - silence.counted_ms > LONGEST_WAIT_MS:
        silence.times = 0  # Long ago, and perhaps of frameworks that are gone.
    wait_ms = min(_next_wait_ms(silence, opened, now_ms), LONGEST_SHARED_WAIT_MS)
    state.allocator.filters.add(shared, agent_id, offer.resources, now_ms + wait_ms)


def let_others_first(state: LeaderState, offer: Offer, now_ms: int) -> None:
    """Call this for an offer that ends because its framework has left or changed.

    Otherwise a client could pass an agent on from one new framework to the next.
    """
    shared = state.allocator.filters.shared.get(offer.framework_id)
    if shared is not None:
        until_ms = now_ms + LEAVING_WAIT_MS
        state.allocator.filters.add(shared, offer.agent_id, offer.resources, until_ms)


def end_filters_of(state: LeaderState, framework_id: FrameworkId, roles: Collection[str]) -> None:
    """Drop the filters of a framework that wants offers for these roles again.

    One that was silent gets a single offer. Once it answers, it gets all others.
    """
    filters = state.allocator.filters
    silence = state.frameworks.backoffs.get(framework_id)
    silent = [] if silence is None else [place for place in silence.ended if place[0] in roles]
    for role in roles:
        holder = Participant(framework_id, role)
        for agent_id in list(filters.of(holder)):
            if (role, agent_id) not in silent:
                filters.remove(holder, agent_id)
    connected = [place for place in silent if place[1] in state.allocator.agents]
    if connected and not state.ledger.offers_to(framework_id):
        role, agent_id = min(connected)
        filters.remove(Participant(framework_id, role), agent_id)


def offers_for_others(state: LeaderState, now_ms: int) -> list[Offer]:
    """Offers of frameworks that answer nothing, one for each framework that has no resources."""
    frameworks = [
        participant
        for participant in islice(state.allocator.order.least_served(), EXAMINED_MAX)
        if state.ledger.held_by(participant) == NOTHING
        # Jobs take what they need: see `jobs/taking_offers.py`.
        and participant.framework_id != JOBS
    ]
    offers = unanswered_offers(state, now_ms, PATIENCE_MS, EXAMINED_MAX) if frameworks else []
    found: list[Offer] = []
    for participant in frameworks:
        offer = next((o for o in offers if _is_wanted(state, participant, o, now_ms)), None)
        if offer is not None:
            offers.remove(offer)
            found.append(offer)
    return found


def unanswered_offers(state: LeaderState, now_ms: int, patience_ms: int, most: int) -> list[Offer]:
    """Offers that others can have now.

    Args:
        patience_ms: for frameworks that answer nothing at all.
    """
    since_ms = now_ms - patience_ms
    found = (
        opened.offer
        for opened in state.ledger.open_offers.values()
        if opened.made_ms <= now_ms - UNUSED_MS
        or (opened.made_ms <= since_ms and not _has_answered(state, opened.offer, since_ms))
    )
    return list(islice(found, most))


def ended_offers(
    state: LeaderState, framework_id: FrameworkId
) -> dict[OfferId, tuple[Participant, AgentId, Resources]]:
    """Offers to which a late answer still counts."""
    silence = state.frameworks.backoffs.get(framework_id)
    if silence is None:
        return {}
    found: dict[OfferId, tuple[Participant, AgentId, Resources]] = {}
    for (role, agent_id), offer_id in silence.ended.items():
        holder = Participant(framework_id, role)
        declined = state.allocator.filters.of(holder).get(agent_id)
        found[offer_id] = holder, agent_id, NOTHING if declined is None else declined.resources
    return found


def _next_wait_ms(silence: OfferBackoff, opened: OpenOffer, now_ms: int) -> int:
    if opened.made_ms > silence.counted_ms:
        silence.times += 1
        silence.counted_ms = now_ms
    return FIRST_WAIT_MS << min(silence.times - 1, 10)


def _has_answered(state: LeaderState, offer: Offer, since_ms: int) -> bool:
    stream = state.frameworks.stream_of.get(offer.framework_id)
    return stream is None or (stream.answered_ms is not None and stream.answered_ms >= since_ms)


def _is_wanted(state: LeaderState, taker: Participant, offer: Offer, now_ms: int) -> bool:
    """Whether it can be offered these resources, and has not been offered them yet."""
    seen = within(visible_to(offer.resources, taker.role), state.allocator.order.allowed(taker))
    passed = state.ledger.accounts[offer.agent_id].passed_by.get(taker, NOTHING)
    return (
        is_worth_offering(seen)
        and not passed.covers(seen)
        and state.allocator.filters.allows(taker, offer.agent_id, seen, now_ms)
    )
