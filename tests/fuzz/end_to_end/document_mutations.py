"""Puts a malformed value into a JSON document."""

import json
from collections.abc import Iterator
from random import Random
from typing import Any, Final, NamedTuple

from tests.fuzz.end_to_end.extreme_values import NESTED, NOT_UTF8, extreme_json, extreme_string
from tests.fuzz.end_to_end.requests import UNCHANGED, UNCHANGED_IN, Change

NESTED_LISTS: Final = 20_000


class _Position(NamedTuple):
    path: str
    container: Any
    key: Any


def change_document(random: Random, document: Any) -> Change:
    """Replace, rename, remove or repeat one value inside `document`, or none."""
    if random.randrange(UNCHANGED_IN) == 0:
        return UNCHANGED
    path, container, key = random.choice(list(_places(document, "")))
    kind = random.randrange(12)
    if kind == 0:
        del container[key]
        return Change(path, "missing")
    if kind == 1 and isinstance(container, dict):
        name, text = extreme_string(random)
        container[text] = container.pop(key)
        return Change(f"the name of {path}", name)
    if kind == 2 and isinstance(container, list):
        container.append(container[key])
        return Change(path, "there twice")
    name, container[key] = extreme_json(random)
    return Change(path, name)


def document_to_bytes(document: Any) -> bytes:
    nested = b"[" * NESTED_LISTS + b"]" * NESTED_LISTS
    data = json.dumps(document).encode("ascii")
    data = data.replace(json.dumps(NESTED).encode("ascii"), nested)
    return data.replace(NOT_UTF8.encode("ascii"), b"\xff" * len(NOT_UTF8))


def _places(document: Any, path: str) -> Iterator[_Position]:
    if isinstance(document, dict):
        pairs = list(document.items())
    elif isinstance(document, list):
        pairs = list(enumerate(document))
    else:
        return
    for key, value in pairs:
        below = f"{path}.{key}" if path else str(key)
        yield _Position(below, document, key)
        yield from _places(value, below)
