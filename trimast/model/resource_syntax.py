"""Parses resources such as `cpus:4;mem:8192`, and the quantities of quotas."""

import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Final

from trimast.model.resource_kind import validate_resource_name
from trimast.model.resources import RANGE_END_MAX, SCALAR_MILLI_MAX, Resources, Span, milli_text
from trimast.model.value import Value


class Quantity(Value):
    name: str
    milli: int


class Quantities(Value):
    """Amounts that, unlike `Resources`, distinguish zero (`cpus:0`) from unset (no `cpus`).

    Attributes:
        each: The amounts in thousandths, sorted by name.
    """

    each: tuple[Quantity, ...] = ()

    def milli(self, name: str) -> int | None:
        return next((quantity.milli for quantity in self.each if quantity.name == name), None)

    def __str__(self) -> str:
        parts = (f"{quantity.name}:{milli_text(quantity.milli)}" for quantity in self.each)
        return ";".join(parts) or "none"


NO_QUANTITIES: Final = Quantities()


_FORMAT_HINT = "write them like cpus:4;mem:8192;disk:10240;ports:[31000-32000]"
_IN_MIB: Final = {"mem", "disk"}
_UNITS: Final = "MGT"
"""Each is 1024 times the one before, as in Mesos."""


def resources_from_text(text: str) -> Resources:
    """Parse the format of `str(Resources)` and of `--resources` of Mesos agents.

    Raises:
        ValueError: names the invalid part and the expected format.
    """
    scalars: dict[str, int] = {}
    ranges: dict[str, list[Span]] = {}
    sets: dict[str, list[str]] = {}
    for name, amount in _amounts_in(text):
        if amount.startswith("["):
            ranges[name] = [_span(name, span) for span in _inside(name, amount, "[", "]")]
        elif amount.startswith("{"):
            sets[name] = _inside(name, amount, "{", "}")
        else:
            scalars[name] = scalar_milli_from_text(name, amount)
    return Resources.of(scalars, ranges, sets)


def quantities_from_text(text: str) -> Quantities:
    """Parse the format of `str(Quantities)`: numbers only, also 0, or `none`.

    Raises:
        ValueError: like `resources_from_text`.
    """
    if text.strip() == str(NO_QUANTITIES):
        return NO_QUANTITIES
    found = {name: scalar_milli_from_text(name, amount) for name, amount in _amounts_in(text)}
    if not found:
        raise ValueError(
            f"there are no amounts; write them like cpus:4;mem:8GB, or {NO_QUANTITIES}"
        )
    return Quantities(tuple(Quantity(name, milli) for name, milli in sorted(found.items())))


def scalar_milli_from_text(name: str, text: str) -> int:
    """Parse a decimal number into rounded thousandths, rejecting negative and huge values.

    Memory and disk space are in MiB, unless `text` has a unit: `8GB` is 8192.
    """
    number = text
    factor = 1
    if name in _IN_MIB and (found := re.fullmatch(rf"(.*\d)\s*([{_UNITS}])i?B", text)):
        number = found[1]
        factor = 1024 ** _UNITS.index(found[2])
    try:
        milli = (Decimal(number) * 1000 * factor).to_integral_value()
    except ArithmeticError, ValueError:
        units = " with or without MB, GB or TB" if name in _IN_MIB else ""
        raise ValueError(f"{name} is not a number{units}: {text!r}") from None
    if not milli.is_finite() or not 0 <= milli <= SCALAR_MILLI_MAX:
        raise ValueError(f"{name} must be between 0 and {SCALAR_MILLI_MAX // 1000}: {text!r}")
    return int(milli)


def _amounts_in(text: str) -> Iterator[tuple[str, str]]:
    """Yield the name and amount of each resource, or raise ValueError."""
    names: set[str] = set()
    for part in filter(None, (p.strip() for p in text.split(";"))):
        name, colon, amount = (piece.strip() for piece in part.partition(":"))
        if not (colon and name and amount):
            raise ValueError(f"resource {part!r} has no name or no amount; {_FORMAT_HINT}")
        error = validate_resource_name(name)
        if error is not None:
            raise ValueError(f"resource {name!r} {error}; {_FORMAT_HINT}")
        if name in names:
            raise ValueError(f"resource {name!r} is named twice")
        names.add(name)
        yield name, amount


def _inside(name: str, text: str, opening: str, closing: str) -> list[str]:
    if not text.endswith(closing):
        raise ValueError(f"{name} begins with {opening} but does not end with {closing}: {text!r}")
    return [item.strip() for item in text[1:-1].split(",") if item.strip()]


def _span(name: str, text: str) -> Span:
    match = re.fullmatch(r"(\d{1,19})\s*-\s*(\d{1,19})", text)
    if match is None:
        raise ValueError(f"{name}: a range must look like 31000-32000, not {text!r}")
    first = int(match[1])
    last = int(match[2])
    if not first <= last <= RANGE_END_MAX:
        raise ValueError(f"{name}: a range must not end before it begins: {text!r}")
    return first, last
