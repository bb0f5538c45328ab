"""Splits listings into pages, without blocking the event loop.

A page continues after the key of the previous page's last item. So an item that exists throughout a
listing appears exactly once, even if the leader changes between two pages.
"""

import asyncio
import heapq
from bisect import bisect_left
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from itertools import batched
from operator import gt, itemgetter, lt
from typing import Annotated, Any, Final

import msgspec
from msgspec import Struct

from trimast.process.event_loop import SLICE_S, Slice, rest

ITEMS_MAX: Final = 10_000
PAGE_BYTES_MAX: Final = 4 * 1024 * 1024
"""The total size of the items of a page. Users choose the size of an item, as with labels."""
COMPUTED_MAX: Final = 8
COMPUTED_KEPT_S: Final = 30
"""How many computed listings are kept, and for how long after their last page."""
_SORTED_AT_ONCE: Final = 500


class PageRequest(Struct, frozen=True):
    """The query parameters of every listing.

    Attributes:
        limit: The maximum number of items.
        after: The value of `next` in the previous page.
        reverse: List the items in descending order.
    """

    limit: Annotated[int, msgspec.Meta(ge=1, le=ITEMS_MAX)] = 1_000
    after: str = ""
    reverse: bool = False


class Listing[RowT](Struct, frozen=True):
    """The response of a route that lists things.

    Attributes:
        records: Immutable records, from a snapshot that does not change while they are listed.
            Or a function that returns them in the order of a page, from about its start.
        key: Returns a unique, non-empty string by which the records are sorted.
        row: Converts a record to its item. It is called only for the records of the page.
        matches: Returns whether a record passes the filters of the request.
        unsorted: Further records in any order, if `records` is a function.
    """

    records: Iterable[Any] | Callable[[PageRequest], Iterable[Any]]
    key: Callable[[Any], str]
    row: Callable[[Any], RowT]
    matches: Callable[[Any], bool] = lambda _record: True
    unsorted: Iterable[Any] = ()


class ComputedListings[RowT]:
    """Keeps the rows of a listing for its further pages, where computing any row takes all of them.

    Args:
        key: See `Listing`.
    """

    def __init__(self, key: Callable[[RowT], str]) -> None:
        self._key = key
        self._kept: dict[Hashable, tuple[list[RowT], asyncio.TimerHandle]] = {}

    async def list(
        self, query: Hashable, computation: Iterator[RowT | None], *, is_continued: bool
    ) -> Listing[RowT]:
        """Return the listing. A first page is always computed anew.

        Args:
            computation: Yields the rows in any order, and None where it can pause.
        """
        if is_continued and query in self._kept:
            rows, _ = self._kept[query]
        else:
            rows = await _sort_in_slices(computation, self._key)
        self._drop(query)
        if len(self._kept) == COMPUTED_MAX:
            self._drop(next(iter(self._kept)))
        expiry = asyncio.get_running_loop().call_later(COMPUTED_KEPT_S, self._drop, query)
        self._kept[query] = rows, expiry
        return Listing(partial(self._seek, rows), self._key, row=lambda row: row)

    def _drop(self, query: Hashable) -> None:
        if query in self._kept:
            _, expiry = self._kept.pop(query)
            expiry.cancel()

    def _seek(self, rows: Sequence[RowT], page: PageRequest) -> Iterable[RowT]:
        position = bisect_left(rows, page.after, key=self._key)
        if not page.reverse:
            return map(rows.__getitem__, range(position, len(rows)))
        end = position if page.after else len(rows)
        return map(rows.__getitem__, reversed(range(end)))


async def _sort_in_slices[RowT](
    computation: Iterator[RowT | None], key: Callable[[RowT], str]
) -> list[RowT]:
    runs: list[list[RowT]] = []
    for batch in batched(computation, _SORTED_AT_ONCE, strict=False):
        runs.append(sorted(filter(None, batch), key=key))
        await rest()
    rows: list[RowT] = []
    for merged in batched(heapq.merge(*runs, key=key), _SORTED_AT_ONCE, strict=False):
        rows += merged
        await rest()
    return rows


async def encode_page(listing: Listing[Any], page: PageRequest) -> bytes:
    """Return `{"items": [...], "next": KEY}` as JSON. `next` is null on the last page."""
    if callable(listing.records) and not listing.unsorted:
        return await _encode_sorted(listing, listing.records(page), page)
    chosen = [record for _, record in await _select(listing, page)]
    # A second match could drop the record that shows that another page follows.
    return await _encode_sorted(Listing(chosen, listing.key, listing.row), chosen, page)


async def _encode_sorted(listing: Listing[Any], records: Iterable[Any], page: PageRequest) -> bytes:
    """Encode a page in one pass over records that are in its order, and may begin before it."""
    encode = msgspec.json.Encoder().encode
    precedes = gt if page.reverse else lt
    has_begun = not page.after
    items = bytearray()
    count = 0
    last_record = None
    following: str | None = None
    part = Slice(SLICE_S)
    for record in records:
        has_begun = has_begun or precedes(page.after, listing.key(record))
        if has_begun and listing.matches(record):
            item = b"" if count == page.limit else encode(listing.row(record))
            if not item or (count and len(items) + len(item) > PAGE_BYTES_MAX):
                following = listing.key(last_record)
                break
            items += item
            items += b","
            count += 1
            last_record = record
        if part.is_over:
            await rest()
            part = Slice(SLICE_S)
    del items[-1:]  # This is the last comma.
    return b"".join((b'{"items":[', items, b'],"next":', encode(following), b"}"))


async def _select(listing: Listing[Any], page: PageRequest) -> list[tuple[str, Any]]:
    """Return the keys and records of the page, and of the record after it if there is one."""
    wanted = page.limit + 1
    chosen = list[tuple[str, Any]]()
    first = page.after
    last = ""
    part = Slice()
    precedes = gt if page.reverse else lt

    def trim() -> None:
        chosen.sort(key=itemgetter(0), reverse=page.reverse)
        del chosen[wanted:]

    async def scan(records: Iterable[Any], *, is_sorted: bool) -> None:
        nonlocal last, part
        for record in records:
            key = listing.key(record)
            is_within = (not first or precedes(first, key)) and (not last or precedes(key, last))
            if is_within and listing.matches(record):
                chosen.append((key, record))
                if is_sorted and len(chosen) == wanted:
                    break
                if len(chosen) >= 2 * wanted:
                    # Trimming bounds each sort. Keys after `last` can no longer reach the page.
                    trim()
                    last = chosen[-1][0]
            if part.is_over:  # Even one match can be slow, if a job has many labels.
                await rest()
                part = Slice()

    if callable(listing.records):
        await scan(listing.records(page), is_sorted=True)
        await scan(listing.unsorted, is_sorted=False)
    else:
        await scan(listing.records, is_sorted=False)
    trim()
    return chosen
