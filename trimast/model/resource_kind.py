"""Reservation and volume of a resource, encoded in its name.

A resource reserved for role `db` has the name `disk(db)` in `Resources`, and a volume on it
`disk(db)[files,data]`. Sums therefore keep them apart without special cases.
"""

from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Final
from urllib.parse import quote, unquote

from trimast.model.framework import DEFAULT_ROLE
from trimast.model.resources import Resources, Span
from trimast.model.value import Value

RESERVATION_CHARS_MAX: Final = 10_000
"""The limit of a reservation's role, principal and labels, which are part of a resource's name."""
RESERVATION_LABELS_MAX: Final = 100
_MARKS: Final = frozenset("()[]{}:;,=%")
_SHORT_CHARS_MAX: Final = 1_024


class VolumeName(Value, order=True):
    """The id of a persistent volume, and its mount point relative to the sandbox."""

    persistence_id: str
    container_path: str


def locate_volume(role: str, persistence_id: str, *, tree: str = "roles") -> str:
    """Return a volume's path relative to the `volumes` directory of its agent, as in Mesos.

    Args:
        tree: The default holds the data. The agent keeps its own records in parallel trees.
    """
    return f"{tree}/{role.replace('/', ' ')}/{persistence_id}"


class Kind(Value):
    """A resource name together with its reservation and volume.

    Attributes:
        role: The role for which it is reserved; "" if it is unreserved.
        principal: The principal of the framework that reserved it.
        labels: The labels of the reservation. Different labels make a different kind.
        volume: The persistent volume on it.
    """

    name: str
    role: str = ""
    principal: str = ""
    labels: tuple[tuple[str, str], ...] = ()
    volume: VolumeName | None = None

    @property
    def text(self) -> str:
        """Its name in `Resources`, different for each kind."""
        text = self.name
        if self.role:
            parts = [quote(self.role), quote(self.principal, safe="")]
            parts += [
                f"{quote(key, safe='')}={quote(value, safe='')}" for key, value in self.labels
            ]
            if any(parts[1:]):
                text += f"({','.join(parts)})"
            else:
                text += f"({parts[0]})"
        if self.volume is not None:
            text += f"[{quote(self.volume.persistence_id)},{quote(self.volume.container_path)}]"
        return text


def validate_resource_name(name: str) -> str | None:
    """Return an error if `name` is not a valid name of an unreserved resource, or None."""
    marks = sorted(_MARKS & set(name))
    if marks:
        return f"has {' '.join(marks)}, which a name must not contain"
    return None


def validate_kind_text(text: str) -> str | None:
    """Return an error unless `text` is the `Kind.text` of a kind that may exist, or None."""
    if len(text) > RESERVATION_CHARS_MAX:
        return f"has more than {RESERVATION_CHARS_MAX} characters"
    kind = kind_of(text)
    if not kind.name:
        return "has no name"
    if kind.text != text or kind.role == DEFAULT_ROLE:
        return "has a malformed reservation"
    if len(kind.labels) > RESERVATION_LABELS_MAX:
        return f"has more than {RESERVATION_LABELS_MAX} labels"
    return validate_resource_name(kind.name)


def kind_of(text: str) -> Kind:
    """Parse the format of `Kind.text`, in linear time."""
    if len(text) <= _SHORT_CHARS_MAX:
        return _parse_short(text)
    return _parse_long(text)


def _parse(text: str) -> Kind:
    name, is_reserved, rest = text.partition("(")
    if not is_reserved:
        return Kind(name)
    reserved, _, after = rest.partition(")")
    role, *more = reserved.split(",")
    principal = unquote(more[0]) if more else ""
    labels = tuple(_label(part) for part in more[1:])
    volume = None
    if after:
        persistence_id, _, path = after[1:-1].partition(",")
        volume = VolumeName(unquote(persistence_id), unquote(path))
    return Kind(name, unquote(role), principal, labels, volume)


# Users choose the length of a name, so only a few long ones may stay in memory.
_parse_short: Final = lru_cache(maxsize=8192)(_parse)
_parse_long: Final = lru_cache(maxsize=64)(_parse)


def is_plain(resources: Resources) -> bool:
    """Return whether none of the resources is reserved."""
    for rows in (resources.scalars, resources.ranges, resources.sets):
        for row in rows:
            if _is_reserved(row[0]):
                return False
    return True


def names_in(resources: Resources) -> Iterator[str]:
    yield from (text for text, _ in resources.scalars)
    yield from (text for text, _ in resources.ranges)
    yield from (text for text, _ in resources.sets)


def kinds_in(resources: Resources) -> list[Kind]:
    return [kind_of(text) for text in names_in(resources)]


def plain(resources: Resources) -> Resources:
    """Return the same amounts without reservations and volumes."""
    if is_plain(resources):
        return resources
    return rekeyed(resources, lambda kind: Kind(kind.name))


def rekeyed(resources: Resources, change: Callable[[Kind], Kind]) -> Resources:
    """Return the resources with `change` applied to each kind, merging equal kinds."""
    scalars: dict[str, int] = {}
    ranges: dict[str, tuple[Span, ...]] = {}
    sets: dict[str, tuple[str, ...]] = {}
    for text, milli in resources.scalars:
        key = change(kind_of(text)).text
        scalars[key] = scalars.get(key, 0) + milli
    for text, spans in resources.ranges:
        key = change(kind_of(text)).text
        ranges[key] = ranges.get(key, ()) + spans
    for text, items in resources.sets:
        key = change(kind_of(text)).text
        sets[key] = sets.get(key, ()) + items
    return Resources.of(scalars, ranges, sets)


def selected(resources: Resources, wanted: Callable[[Kind], bool]) -> Resources:
    """Return the resources whose kind satisfies `wanted`."""
    return Resources(
        tuple(row for row in resources.scalars if wanted(kind_of(row[0]))),
        tuple(row for row in resources.ranges if wanted(kind_of(row[0]))),
        tuple(row for row in resources.sets if wanted(kind_of(row[0]))),
    )


def reserved_part(resources: Resources) -> Resources:
    return selected(resources, lambda kind: bool(kind.role))


def reserved_amounts(resources: Resources) -> Iterator[tuple[str, Resources]]:
    """Yield each role with its reserved scalars, including volumes."""
    if is_plain(resources):
        return
    sums: dict[str, dict[str, int]] = {}
    for text, milli in resources.scalars:
        kind = kind_of(text)
        if kind.role:
            amounts = sums.setdefault(kind.role, {})
            amounts[kind.name] = amounts.get(kind.name, 0) + milli
    for role, amounts in sums.items():
        yield role, Resources(tuple(sorted(amounts.items())))


def without_volumes(resources: Resources) -> Resources:
    return selected(resources, lambda kind: kind.volume is None)


def only_volumes(resources: Resources) -> Resources:
    return selected(resources, lambda kind: kind.volume is not None)


def visible_to(resources: Resources, role: str) -> Resources:
    """Return the resources that are unreserved, or reserved for the role or an ancestor."""
    if is_plain(resources):
        return resources
    return selected(
        resources,
        lambda kind: not kind.role or role == kind.role or role.startswith(f"{kind.role}/"),
    )


def volumes_in(resources: Resources) -> list[tuple[str, VolumeName]]:
    """Return the persistent volumes, each with its role."""
    found: list[tuple[str, VolumeName]] = []
    for text, _ in resources.scalars:
        if _is_reserved(text):
            kind = kind_of(text)
            if kind.volume is not None:
                found.append((kind.role, kind.volume))
    return found


def _is_reserved(text: str) -> bool:
    return "(" in text


def _label(part: str) -> tuple[str, str]:
    key, _, value = part.partition("=")
    return unquote(key), unquote(value)
