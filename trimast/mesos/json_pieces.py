"""Writes large JSON documents in pieces, between which other work may run."""

import json
from collections.abc import Iterator
from typing import Any, Final

Pieces = Iterator[str]
"""Pieces of an ASCII string. A piece may be empty, which only lets other work run."""

_encode: Final = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode


def json_pieces(document: Any) -> Pieces:
    """Yield the document as compact JSON. Iterators are written as lists, one item at a time.

    An iterator may be the document itself, an item of another iterator, or a value of a dict that
    is one of these.
    """
    if isinstance(document, Iterator):
        yield from _list_pieces(document)
    elif isinstance(document, dict) and any(isinstance(v, Iterator) for v in document.values()):
        yield from _object_pieces(document)
    else:
        yield _encode(document)


def _list_pieces(items: Iterator[Any]) -> Pieces:
    before = "["
    for item in items:
        yield before
        yield from json_pieces(item)
        before = ","
    if before == "[":
        yield "[]"
    else:
        yield "]"


def _object_pieces(members: dict[str, Any]) -> Pieces:
    before = "{"
    for name, value in members.items():
        yield f"{before}{_encode(name)}:"
        yield from json_pieces(value)
        before = ","
    yield "}"
