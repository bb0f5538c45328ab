"""Resource amounts for quota limits and guarantees."""

from typing import Final

from trimast.model.resources import milli_text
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
        return next((one.milli for one in self.each if one.name == name), None)

    def __str__(self) -> str:
        return ";".join(f"{one.name}:{milli_text(one.milli)}" for one in self.each) or "none"


NO_QUANTITIES: Final = Quantities()
