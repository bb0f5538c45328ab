"""Amounts of resources that a role may use, or is sure to get."""

from typing import Final

from trimast.model.resources import milli_text
from trimast.model.value import Value


class Quantity(Value):
    name: str
    milli: int


class Quantities(Value):
    """Unlike `Resources`, these tell none (`cpus:0`) from any amount (no `cpus`).

    Attributes:
        each: sorted by name; thousandths.
    """

    each: tuple[Quantity, ...] = ()

    def milli(self, name: str) -> int | None:
        return next((one.milli for one in self.each if one.name == name), None)

    def __str__(self) -> str:
        return ";".join(f"{one.name}:{milli_text(one.milli)}" for one in self.each) or "none"


NO_QUANTITIES: Final = Quantities()
