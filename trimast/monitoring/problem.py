"""A problem that `trimast status` reports."""

from collections.abc import Iterator, Sized
from typing import Final

from msgspec import Struct

NAMED_MAX: Final = 3
"""How many agents or jobs with the same problem are named, so that the output fits on a screen."""


class Problem(Struct, frozen=True):
    """Something that is wrong with a cluster.

    Attributes:
        problem: What is wrong.
        remedy: How to fix it.
    """

    problem: str
    remedy: str


def mention_more(cases: Sized, predicate: str) -> Iterator[Problem]:
    if len(cases) > NAMED_MAX:
        yield Problem(f"more {predicate}", "trimast status --json")
