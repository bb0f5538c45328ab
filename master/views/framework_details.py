"""Details of one framework: its share, the offers that it holds, and its offer filters."""

from dataclasses import dataclass
from typing import Final

from master.allocator.dominant_share import WHOLE_CLUSTER, dominant_share
from master.leader.state import LeaderState
from master.registry.records import FrameworkRecord, Participant
from master.views.rows import FrameworkRow, framework_row
from trimast.model.ids import AgentId

ROWS_MAX: Final = 100


@dataclass(frozen=True, slots=True)
class HeldOffer:
    """An outstanding offer, or resources that the framework has declined.

    Attributes:
        left_ms: The time until the offer is rescinded or the filter expires.
    """

    agent_id: AgentId
    resources: str
    left_ms: int


@dataclass(frozen=True, slots=True)
class FrameworkDetails:
    """The allocation state of one framework.

    Attributes:
        share_milli: The dominant share of the cluster in thousandths, including offers.
        offers, filters: At most `ROWS_MAX` of each.
        offers_count, filters_count: The total number of each.
    """

    framework: FrameworkRow
    roles: tuple[str, ...]
    share_milli: int
    offers: list[HeldOffer]
    offers_count: int
    filters: list[HeldOffer]
    filters_count: int


def framework_details(
    state: LeaderState, framework: FrameworkRecord, now_ms: int
) -> FrameworkDetails:
    framework_id, ledger = framework.framework_id, state.ledger
    held = ledger.held_by_framework(framework_id).amounts.scalars
    share = dominant_share(held, state.allocator.order.cluster)
    offers = ledger.offers_to(framework_id)
    filters = [
        declined
        for role in framework.info.roles
        for declined in state.allocator.filters.of(Participant(framework_id, role)).items()
    ]
    return FrameworkDetails(
        framework_row(state.registry, framework, state.frameworks.stream_of),
        framework.info.roles,
        share * 1000 // WHOLE_CLUSTER,
        [
            HeldOffer(
                offer.agent_id,
                str(offer.resources),
                max(0, ledger.open_offers[offer.offer_id].expires_ms - now_ms),
            )
            for offer in offers[:ROWS_MAX]
        ],
        len(offers),
        [
            HeldOffer(agent_id, str(declined.resources), max(0, declined.until_ms - now_ms))
            for agent_id, declined in filters[:ROWS_MAX]
        ],
        len(filters),
    )
