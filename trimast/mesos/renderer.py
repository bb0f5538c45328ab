"""Renders large listings in short slices, and shares each between concurrent requests."""

from collections.abc import Callable, Hashable, Iterator
from typing import Final

from prometheus_client import CollectorRegistry, Counter, Histogram

from trimast.auth.principal import current_user
from trimast.mesos.calls import Refusal
from trimast.process.event_loop import LISTING_SLICE_S, REST_S, Slice, rest
from trimast.process.fair_slots import FairSlots
from trimast.process.shared_calls import SharedCalls

WAITING_MAX: Final = 100
"""The maximum number of different listings that may be requested at the same time."""

_BUCKETS_S: Final = (0.001, 0.005, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0)


class Renderer:
    """Renders one listing at a time.

    Requests that arrive before a rendering starts share it, so that no client gets data from before
    its request.

    Args:
        part: The component in the names of its metrics, such as "master".
    """

    def __init__(
        self,
        registry: CollectorRegistry,
        part: str,
        *,
        slice_s: float = LISTING_SLICE_S,
        rest_s: float = REST_S,
    ) -> None:
        self._slice_s = slice_s
        self._rest_s = rest_s
        self._turn = FairSlots("listings", 1)
        self._waiting = SharedCalls[bytes](cancels_abandoned=False)
        self._asked = Counter(
            f"trimast_{part}_listings_asked",
            "Listings rendered for HTTP clients; concurrent requests share one.",
            registry=registry,
        )
        self._duration = Histogram(
            f"trimast_{part}_listing_seconds",
            "Time to render a listing, including other work between its slices.",
            buckets=_BUCKETS_S,
            registry=registry,
        )

    async def render(self, key: Hashable, begin: Callable[[], Iterator[bytes]]) -> bytes:
        """Return a rendered listing.

        Args:
            key: Identifies the listing.
            begin: Called when rendering starts; yields small pieces.

        Raises:
            Refusal: Too many listings are waiting, or `begin` raised it.
        """
        self._asked.inc()
        if key not in self._waiting and len(self._waiting) >= WAITING_MAX:
            raise Refusal(503, "Too many concurrent listings")
        return await self._waiting.join(key, lambda: self._make(key, begin))

    async def _make(self, key: Hashable, begin: Callable[[], Iterator[bytes]]) -> bytes:
        async with self._turn.hold(current_user()):
            self._waiting.forget(key)
            with self._duration.time():
                return await join_pieces(begin(), self._slice_s, self._rest_s)


async def join_pieces(
    pieces: Iterator[bytes], slice_s: float = LISTING_SLICE_S, rest_s: float = REST_S
) -> bytes:
    """Join all pieces, with a pause after each slice."""
    gathered: list[bytes] = []
    current = Slice(slice_s)
    for piece in pieces:
        gathered.append(piece)
        if current.is_over:
            await rest(rest_s)
            current = Slice(slice_s)
    return b"".join(gathered)
