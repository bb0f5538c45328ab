"""The items of a job, which may be the values of named parameters.

The command line needs them, so this file imports little.
"""

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass
from shlex import quote
from typing import Final

ITEMS_BYTES_MAX: Final = 3 * 1024 * 1024
FIELDS_BYTES_MAX: Final = 1024 * 1024
"""The limit of all other fields of a job. Every master accepts a body of this size."""
Parameter = str | int | float | bool
_SPELLINGS: Final = json.JSONDecoder(parse_int=str, parse_float=str)
_QUANTITY: Final = r"-?(0\.0000[0-9]{0,10}[1-9]|[1-9](\.[0-9]{0,13}[1-9])?(e|[eE][-+])[0-9]{1,2})"
"""Numbers such as 1e-3 and 0.00001, which Python spells differently but which are never labels."""


def parse_decimal(text: str) -> float | str:
    """Return a number with a fraction or an exponent, or its text if a float would lose anything.

    The version 22.10 must not turn into 22.1, nor the id 2310009E13 into 2.310009e+19.
    """
    number = float(text)
    if repr(number) == text or re.fullmatch(_QUANTITY, text):
        return number
    return text


_VALUES: Final = json.JSONDecoder(parse_float=parse_decimal)


@dataclass(frozen=True, slots=True)
class JobItems:
    """What distinguishes the instances of a job.

    Attributes:
        parameters: The names of the job's parameters, if it has any.
        items: One string for each instance, or none. With parameters, it is a JSON array of their
            values, in which numbers are spelled as they were submitted.
    """

    parameters: Sequence[str] = ()
    items: Sequence[str] = ()

    def values_of(self, number: int) -> dict[str, Parameter]:
        """Return the parameters of an instance. Each has one JSON type throughout the job."""
        if not self.parameters or number >= len(self.items):
            return {}
        return dict(zip(self.parameters, _VALUES.decode(self.items[number]), strict=True))

    def strings_of(self, number: int) -> dict[str, str]:
        """Return the parameters of an instance as its process gets them."""
        if not self.parameters or number >= len(self.items):
            return {}
        values = _SPELLINGS.decode(self.items[number])
        return dict(zip(self.parameters, map(spell, values), strict=True))

    def describe(self, number: int) -> str:
        """Return the item of an instance, its parameters as in `rate=0.1 seed=3`, or ""."""
        if number >= len(self.items):
            return ""
        if not self.parameters:
            return self.items[number]
        strings = self.strings_of(number)
        return " ".join(f"{name}={quote(value)}" for name, value in strings.items())


def spell(value: Parameter) -> str:
    """Return a value as a process gets it."""
    if isinstance(value, bool):
        return json.dumps(value)
    return str(value)


def label_instance(name: str, number: int, item: str) -> str:
    """Return a label such as `sweep.3 (rate=0.1)`, without an item that only repeats the number."""
    if item in ("", str(number)):
        return f"{name}.{number}"
    return f"{name}.{number} ({item})"
