"""The cost of a page of a listing does not depend on what users have put into its items."""

import asyncio
import json

import pytest

from trimast.master.api import pages
from trimast.master.api.pages import ComputedListings, Listing, PageRequest, encode_page
from trimast.process.event_loop import Slice


@pytest.mark.parametrize("reverse", [False, True])
def test_large_items_are_spread_over_pages(monkeypatch: pytest.MonkeyPatch, reverse: bool) -> None:
    monkeypatch.setattr(pages, "PAGE_BYTES_MAX", 100)
    rows = ["a" * 40, "b" * 40, "c" * 40, "d" * 500, "e"]
    listing = Listing(rows, key=lambda row: row[0], row=str)
    listed = []
    after: str | None = ""
    while after is not None:
        request = PageRequest(after=after, reverse=reverse)
        page = json.loads(asyncio.run(encode_page(listing, request)))
        assert len(page["items"]) == 1 or len("".join(page["items"])) <= 100
        listed += page["items"]
        after = page["next"]
    assert listed == sorted(rows, reverse=reverse)


def test_other_work_runs_between_two_slow_matches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pages, "Slice", lambda *_: Slice(0))
    events = []

    def matches(record: str) -> bool:
        events.append(record)
        asyncio.get_running_loop().call_soon(events.append, "other work")
        return False

    asyncio.run(encode_page(Listing("ab", key=str, row=str, matches=matches), PageRequest()))
    assert events[:3] == ["a", "other work", "b"]


@pytest.mark.parametrize("reverse", [False, True])
def test_a_computed_listing_is_computed_once_for_all_its_pages(reverse: bool) -> None:
    names = [f"n{number * 7919 % 2_500:04}" for number in range(2_500)]
    computations = []

    def compute():
        computations.append(None)
        yield from (None, *names)

    async def read_all(listings):
        items, after = [], ""
        while after is not None:
            listing = await listings.list("query", compute(), is_continued=bool(after))
            page = json.loads(await encode_page(listing, PageRequest(400, after, reverse)))
            items += page["items"]
            after = page["next"]
        return items

    listings = ComputedListings(key=str)
    for count in (1, 2):
        assert asyncio.run(read_all(listings)) == sorted(names, reverse=reverse)
        assert len(computations) == count
