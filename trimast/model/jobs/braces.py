"""The syntax of placeholders: `{}` stands for an item, and `{NAME}` for a parameter.

Doubled braces, as in `{{}}`, are literal. `${NAME}` and braces around other words stay unchanged.
The command line needs this syntax, so this file imports little.
"""

import re
from collections.abc import Container, Mapping
from typing import Final

_BARE: Final = re.compile(r"(?:(?<!\$)|(?=\{\}))\{(\w{0,64})\}")
_PLACEHOLDER: Final = re.compile(r"\{\{(\w{0,64})\}\}|" + _BARE.pattern)


def substitute(text: str, values: Mapping[str, str]) -> str:
    """Replace the placeholders in one pass. `values` includes that of `{}`, under the name ""."""
    opening = "{}" if len(values) == 1 else "{"
    if opening not in text:
        return text

    def expand(found: re.Match[str]) -> str:
        escaped, name = found.groups()
        if escaped in values:
            return f"{{{escaped}}}"
        return values.get(name, found[0])

    return _PLACEHOLDER.sub(expand, text)


def escape(text: str, names: Container[str]) -> str:
    """Return the string that `substitute` turns into this one, given values with these names."""

    def double(found: re.Match[str]) -> str:
        if found[1] in names:
            return f"{{{found[0]}}}"
        return found[0]

    return _BARE.sub(double, text)


def count_placeholders(text: str, names: Container[str]) -> int:
    return sum(name in names for name in _BARE.findall(text))
