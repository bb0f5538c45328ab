"""Documents written in pieces are the same as in one."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from trimast.mesos.json_pieces import json_pieces

WITHOUT_ITERATORS: list[Any] = [
    {},
    [],
    None,
    "\u2028",
    {"a": [1, 2.5, {"b": None}], 'q"': "\u00e9", "n": {"m": []}},
]


def compact(document: Any) -> str:
    return json.dumps(document, separators=(",", ":"))


@pytest.mark.parametrize("document", WITHOUT_ITERATORS)
def test_a_document_without_iterators_is_one_piece(document: Any) -> None:
    assert list(json_pieces(document)) == [compact(document)]


def test_iterators_stand_for_lists_within_lists() -> None:
    def document(as_rows: Any) -> dict[str, Any]:
        rows = [{"id": n, "tasks": as_rows([{"id": n}] * n), "none": as_rows([])} for n in range(3)]
        return {"before": [1], 'q"': as_rows(rows), "after": {"x": 1}}

    assert "".join(json_pieces(document(iter))) == compact(document(list))
    assert "".join(json_pieces(iter([]))) == "[]"


def test_rows_are_created_when_they_are_written() -> None:
    made: list[int] = []

    def rows() -> Iterator[int]:
        for number in range(3):
            made.append(number)
            yield number

    pieces = json_pieces({"rows": rows()})
    written = ""
    while "1" not in written:
        written += next(pieces)
    assert made == [0, 1]
    assert written + "".join(pieces) == '{"rows":[0,1,2]}'
