"""A change replaces one value, and the document can still be sent."""

import json
from random import Random

from tests.fuzz.end_to_end.document_mutations import (
    NESTED_LISTS,
    change_document,
    document_to_bytes,
)
from tests.fuzz.end_to_end.extreme_values import NESTED, NOT_UTF8
from tests.fuzz.end_to_end.requests import UNCHANGED, Change


def test_one_value_is_changed() -> None:
    for seed in range(300):
        document = {"a": {"b": [3, 4]}, "c": "d"}
        change = change_document(Random(seed), document)
        is_valid = document == {"a": {"b": [3, 4]}, "c": "d"}
        assert is_valid == (change is UNCHANGED), change
        if is_valid:
            continue
        assert change.place.removeprefix("the name of ") in {"a", "a.b", "a.b.0", "a.b.1", "c"}


def test_a_change_describes_the_malformed_value() -> None:
    assert str(Change("health.port", "a NUL")) == "health.port is a NUL"


def test_documents_can_have_what_json_does_not_write() -> None:
    data = document_to_bytes({"a": NOT_UTF8, "b": NESTED, "c": "\ud800"})
    assert data.startswith(b'{"a": "\xff')
    assert data.count(b"[") == NESTED_LISTS
    assert data.endswith(b'"c": "\\ud800"}')
    assert json.loads(document_to_bytes({"a": [1]})) == {"a": [1]}
