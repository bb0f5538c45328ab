"""The routes for frameworks and their offers."""

from operator import attrgetter

from msgspec import Struct

from trimast.master.api.errors import ApiError
from trimast.master.api.frameworks.offer_explanations import explain_offers
from trimast.master.api.pages import Listing
from trimast.master.api.router import Call, route
from trimast.master.registry.frameworks.registration import RemoveFramework
from trimast.master.registry.records import FrameworkRecord
from trimast.master.views.frameworks.details import FrameworkDetails, framework_details
from trimast.master.views.rows import FrameworkRow, OfferRow, framework_row, offer_row
from trimast.model.access import Verb
from trimast.model.ids import FrameworkId
from trimast.process.clock import monotonic_ms


class Explanation(Struct, frozen=True):
    """Why work is waiting.

    Attributes:
        lines: Sentences for people, the most important one first.
    """

    lines: list[str]


class FrameworkRoutes:
    @route("GET", "/v1/frameworks", Verb.VIEW)
    async def list_frameworks(
        self, call: Call, *, completed: bool = False, name: str = "", owner: str = ""
    ) -> Listing[FrameworkRow]:
        """List frameworks, ordered by id.

        Args:
            completed: Include frameworks that have been removed.
            name: Only frameworks with this name.
            owner: Only the frameworks of this user.
        """
        registry = call.registry
        connected = None if call.state is None else call.state.frameworks.stream_of
        removed = registry.completed_frameworks if completed else {}
        return Listing(
            list((removed | registry.frameworks).values()),
            key=attrgetter("framework_id"),
            row=lambda framework: framework_row(registry, framework, connected),
            matches=lambda framework: (
                name in ("", framework.info.name) and owner in ("", framework.info.principal)
            ),
        )

    @route("GET", "/v1/frameworks/{framework_id}", Verb.VIEW)
    async def show_framework(self, call: Call, framework_id: str) -> FrameworkDetails:
        """Show the share, offers and filters of a framework.

        Args:
            framework_id: The id of the framework.
        """
        return framework_details(call.leader.state, _find(call, framework_id), monotonic_ms())

    @route("GET", "/v1/frameworks/{framework_id}/explanation", Verb.VIEW)
    async def explain_framework(self, call: Call, framework_id: str) -> Explanation:
        """Explain why a framework gets no offers, or which it will get.

        Args:
            framework_id: The id of the framework.
        """
        found = _find(call, framework_id)
        return Explanation(await explain_offers(call.leader.state, found.framework_id))

    @route("DELETE", "/v1/frameworks/{framework_id}", Verb.CONTROL)
    async def tear_down_framework(self, call: Call, framework_id: str) -> None:
        """Remove a framework and kill its tasks. The framework cannot subscribe again.

        Args:
            framework_id: The id of the framework.
        """
        await call.commit(RemoveFramework(_find(call, framework_id).framework_id, None))

    @route("GET", "/v1/offers", Verb.VIEW)
    async def list_offers(self, call: Call) -> Listing[OfferRow]:
        """List the offers that have been neither accepted nor declined, ordered by id."""
        offers = [open_offer.offer for open_offer in call.leader.state.ledger.open_offers.values()]
        return Listing(offers, key=attrgetter("offer_id"), row=offer_row)


def _find(call: Call, framework_id: str) -> FrameworkRecord:
    found = call.registry.frameworks.get(FrameworkId(framework_id))
    if found is None:
        raise ApiError(404, f"no framework {framework_id!r} is registered; see: trimast frameworks")
    return found
