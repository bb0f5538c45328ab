"""Values that programs often handle wrongly, with a name for each."""

import re
from collections.abc import Mapping
from random import Random
from typing import Any, Final

NOT_UTF8: Final = "<not UTF-8>"
"""Stands for as many bytes 0xff, which neither JSON nor protobuf would write."""
NESTED: Final = "<nested lists>"
"""Stands for more nested lists than `json.dumps` would write."""
LONG_CHARS: Final = 131_100
"""Longer than Linux allows for one argument of a program."""

TEXTS: Final[Mapping[str, str]] = {
    "an empty text": "",
    "a space": " ",
    "a NUL": "a\0b",
    "control characters": "a\x01\x1b[31m\x7f\x85",
    "a line break": "a\nb\r\nc",
    "a lone surrogate": "caf\ud800",
    "an escaped byte": "caf\udce9.txt",
    "bytes that are not UTF-8": NOT_UTF8,
    "a long text": "x" * LONG_CHARS,
    "a very long text": "é" * 600_000,
    "not ASCII": "Zoë 🎈\u202e\ufeff",
    "digits that are not ASCII": "٣",
    "dots": "..",
    "a path": "../../etc/passwd",
    "a star": "*",
    "a number": "12",
    "a huge number": "9" * 5_000,
    "a format": "%s%n{0}$(x)`x`'\"",
    "an equals sign": "a=b=c",
    "a wrong bracket": "cpus:[1-",
    "NaN": "NaN",
    "a colon": ":",
    "a duration": "99999999999999h",
}
WITHOUT_SURROGATES: Final = {
    name: text for name, text in TEXTS.items() if not re.search("[\ud800-\udfff]", text)
}
"""Those that protobuf accepts in a field."""
NUMBERS: Final[Mapping[str, int | float]] = {
    **{str(number): number for number in (0, 1, -1, 2, 7, 100, 1_000, 65_536, 1_000_000)},
    **{f"2**{bits}": 2**bits for bits in (31, 32, 53, 63, 64)},
    **{f"2**{bits}-1": 2**bits - 1 for bits in (31, 32, 63, 64)},
    **{f"-2**{bits}": -(2**bits) for bits in (31, 63, 64)},
    "10**30": 10**30,
    "10**400": 10**400,
    "0.5": 0.5,
    "0.0004": 0.0004,
    "-0.0": -0.0,
    "999999999.9996": 999_999_999.999_6,
    "1e17": 1e17,
    "1e308": 1e308,
    "5e-324": 5e-324,
    "NaN": float("nan"),
    "Infinity": float("inf"),
    "-Infinity": float("-inf"),
}
OTHERS: Final[Mapping[str, Any]] = {
    "null": None,
    "true": True,
    "false": False,
    "an empty list": [],
    "an empty table": {},
    "a list of lists": [[], [[]]],
    "a mixed list": [1, "a", None, {"a": 1}],
    "a table": {"a": {"b": [1]}},
    "very many texts": ["x"] * 20_000,
    "very many numbers": list(range(20_000)),
    "nested lists": NESTED,
}


def extreme_string(random: Random) -> tuple[str, str]:
    """Its name, and the value."""
    return random.choice(list(TEXTS.items()))


def extreme_json(random: Random) -> tuple[str, Any]:
    return random.choice(list(random.choice((TEXTS, TEXTS, NUMBERS, OTHERS)).items()))
