"""Amounts of resources. Integers, so that sums are exact and identical on every master."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping
from operator import itemgetter
from typing import Final, Self

from trimast.model.value import Value

SCALAR_MILLI_MAX: Final = 10**15
RANGE_END_MAX: Final = 2**63 - 1

Span = tuple[int, int]
"""First and last number of a range, inclusive."""
_FIRST: Final = itemgetter(0)
_LAST: Final = itemgetter(1)


class Resources(Value):
    """Never negative: subtracting too much raises `AssertionError`.

    Normalised, so that equal amounts compare equal: sorted by name, without empty entries, spans
    sorted and merged. Use `of` unless the arguments are normalised already.

    Attributes:
        scalars: name and thousandths; ("cpus", 1500) is a core and a half, ("mem", 64000) 64 MiB.
        ranges: name and ranges of numbers, such as ports.
        sets: name and its items.
    """

    scalars: tuple[tuple[str, int], ...] = ()
    ranges: tuple[tuple[str, tuple[Span, ...]], ...] = ()
    sets: tuple[tuple[str, tuple[str, ...]], ...] = ()

    @classmethod
    def of(
        cls,
        scalars: Mapping[str, int] | None = None,
        ranges: Mapping[str, Iterable[Span]] | None = None,
        sets: Mapping[str, Iterable[str]] | None = None,
    ) -> Self:
        """Return normalised resources from arbitrary amounts. Scalars are in thousandths."""
        for name, milli in (scalars or {}).items():
            assert 0 <= milli <= SCALAR_MILLI_MAX, f"{name} is {milli} thousandths"
        spans = {name: _merged(given) for name, given in (ranges or {}).items()}
        items = {name: tuple(sorted(set(given))) for name, given in (sets or {}).items()}
        return cls(
            tuple(sorted((name, milli) for name, milli in (scalars or {}).items() if milli)),
            tuple(sorted((name, given) for name, given in spans.items() if given)),
            tuple(sorted((name, given) for name, given in items.items() if given)),
        )

    def scalar_milli(self, name: str) -> int:
        for known, milli in self.scalars:
            if known == name:
                return milli
        return 0

    @property
    def amounts(self) -> Resources:
        """Scalars by name, reserved or not, for sums over agents."""
        for name, _ in self.scalars:
            if "(" in name:  # Reserved: see resource_kind.py.
                return self._amounts_of_all_kinds()
        if self.ranges or self.sets:
            return Resources(self.scalars)
        return self

    def _amounts_of_all_kinds(self) -> Resources:
        sums: dict[str, int] = {}
        for name, milli in self.scalars:
            name = name.partition("(")[0]
            sums[name] = sums.get(name, 0) + milli
        return Resources(tuple(sorted(sums.items())))  # `of` would refuse sums of many agents.

    @property
    def is_empty(self) -> bool:
        return not (self.scalars or self.ranges or self.sets)

    def __add__(self, other: Resources) -> Resources:
        if self.is_empty:
            return other
        if other.is_empty:
            return self
        scalars = dict(self.scalars)
        for name, milli in other.scalars:
            scalars[name] = scalars.get(name, 0) + milli
        if not (other.ranges or other.sets):
            # Both are normalised, so the result is too.
            return Resources(tuple(sorted(scalars.items())), self.ranges, self.sets)
        if not (self.ranges or self.sets):
            return Resources(tuple(sorted(scalars.items())), other.ranges, other.sets)
        # The scalars bypass `of`, because a sum may exceed the limit for a single amount.
        ranges = _joined(self.ranges, other.ranges)
        merged = Resources.of(ranges=ranges, sets=_joined(self.sets, other.sets))
        return Resources(tuple(sorted(scalars.items())), merged.ranges, merged.sets)

    def __sub__(self, other: Resources) -> Resources:
        if self == other:  # An offer usually takes all that is free.
            return NOTHING
        assert self.covers(other), f"{self} does not cover {other}"
        scalars = dict(self.scalars)
        for name, milli in other.scalars:
            scalars[name] -= milli
        if not (other.ranges or other.sets):
            # Both are normalised, so the result is too.
            left = tuple((name, milli) for name, milli in scalars.items() if milli)
            return Resources(left, self.ranges, self.sets)
        taken_spans = dict(other.ranges)
        taken_items = dict(other.sets)
        ranges = {n: _without(spans, taken_spans.get(n, ())) for n, spans in self.ranges}
        sets = {n: set(items) - set(taken_items.get(n, ())) for n, items in self.sets}
        return Resources.of(scalars, ranges, sets)

    def covers(self, wanted: Resources) -> bool:
        if self is wanted:
            return True
        scalars = dict(self.scalars)
        for name, milli in wanted.scalars:
            if scalars.get(name, 0) < milli:
                return False
        if not (wanted.ranges or wanted.sets):
            return True
        ranges = dict(self.ranges)
        sets = dict(self.sets)
        return all(
            _spans_cover(ranges.get(name, ()), spans) for name, spans in wanted.ranges
        ) and all(set(items) <= set(sets.get(name, ())) for name, items in wanted.sets)

    def common(self, other: Resources) -> Resources:
        """Return the intersection: the smaller of the two amounts of each resource."""
        if other.covers(self):
            return self
        scalars = dict(other.scalars)
        ranges = dict(other.ranges)
        sets = dict(other.sets)
        return Resources.of(
            {name: min(milli, scalars.get(name, 0)) for name, milli in self.scalars},
            {
                name: [
                    (max(first, begin), min(last, end))
                    for first, last in spans
                    for begin, end in _overlapping(ranges.get(name, ()), first, last)
                ]
                for name, spans in self.ranges
            },
            {name: set(items) & set(sets.get(name, ())) for name, items in self.sets},
        )

    def times(self, count: int) -> Resources:
        """Return the resources multiplied by `count`. Ranges and sets cannot be multiplied."""
        if count == 1:
            return self
        assert not self.ranges
        assert not self.sets
        return Resources(tuple((name, milli * count) for name, milli in self.scalars))

    def times_covered(self, wanted: Resources, most: int) -> int:
        """Return how many times `wanted` fits, up to `most`."""
        if wanted.ranges or wanted.sets:
            return min(most, int(self.covers(wanted)))
        scalars = dict(self.scalars)
        fits = (scalars.get(name, 0) // milli for name, milli in wanted.scalars)
        return min(most, *fits)

    def __str__(self) -> str:
        parts = [f"{name}:{milli_text(milli)}" for name, milli in self.scalars]
        parts += [
            f"{name}:[{','.join(f'{first}-{last}' for first, last in spans)}]"
            for name, spans in self.ranges
        ]
        parts += [f"{name}:{{{','.join(items)}}}" for name, items in self.sets]
        return ";".join(parts) or "nothing"


NOTHING: Final = Resources()


def milli_text(milli: int) -> str:
    """Format thousandths as a decimal number: 1500 is "1.5", 2000 is "2"."""
    whole, part = divmod(milli, 1000)
    if part:
        return f"{whole}.{part:03}".rstrip("0")
    return str(whole)


def total_of(amounts: Iterable[Resources]) -> Resources:
    parts = list(amounts)
    if not parts:
        return NOTHING
    if len(parts) == 1:
        return parts[0]
    ranges: dict[str, list[Span]] = {}
    sets: dict[str, list[str]] = {}
    non_scalar_parts = [part for part in parts if part.ranges or part.sets]
    for part in non_scalar_parts:
        for name, spans in part.ranges:
            ranges.setdefault(name, []).extend(spans)
        for name, items in part.sets:
            sets.setdefault(name, []).extend(items)
    rest = Resources.of(None, ranges, sets)
    return Resources(total_scalars(parts).scalars, rest.ranges, rest.sets)


def total_scalars(amounts: Iterable[Resources]) -> Resources:
    """Return the sum of the scalars only."""
    sums: dict[str, int] = {}
    for amount in amounts:
        for name, milli in amount.scalars:
            sums[name] = sums.get(name, 0) + milli
    return Resources(tuple(sorted(sums.items())))


def _joined[T](
    left: tuple[tuple[str, tuple[T, ...]], ...], right: tuple[tuple[str, tuple[T, ...]], ...]
) -> dict[str, tuple[T, ...]]:
    joined = dict(left)
    for name, given in right:
        joined[name] = joined.get(name, ()) + given
    return joined


def _merged(spans: Iterable[Span]) -> tuple[Span, ...]:
    """Return the spans sorted, with adjacent and overlapping ones merged."""
    merged: list[Span] = []
    for first, last in sorted(spans):
        assert 0 <= first <= last <= RANGE_END_MAX, f"range {first}-{last}"
        if merged and first <= merged[-1][1] + 1:
            merged[-1] = (merged[-1][0], max(merged[-1][1], last))
        else:
            merged.append((first, last))
    return tuple(merged)


def _overlapping(spans: tuple[Span, ...], first: int, last: int) -> tuple[Span, ...]:
    """Return those of the normalised spans that contain a number from `first` to `last`.

    A request may have thousands of spans, so comparing every pair would stall the masters.
    """
    begin = bisect_left(spans, first, key=_LAST)
    end = bisect_right(spans, last, begin, key=_FIRST)
    return spans[begin:end]


def _spans_cover(spans: tuple[Span, ...], wanted: tuple[Span, ...]) -> bool:
    return not any(_without(wanted, spans))


def _without(spans: tuple[Span, ...], taken: tuple[Span, ...]) -> Iterator[Span]:
    """Yield `spans` minus `taken`. Both must be normalised."""
    for first, last in spans:
        begin = first
        for taken_first, taken_last in _overlapping(taken, first, last):
            if begin < taken_first:
                yield begin, taken_first - 1
            begin = taken_last + 1
        if begin <= last:
            yield begin, last
