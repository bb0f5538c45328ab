"""Invalid requests are explained without the names of Python's types."""

from typing import Annotated

import msgspec
import pytest

from trimast.master.api.validation_errors import explain_validation_error


class Scale(msgspec.Struct, forbid_unknown_fields=True):
    count: Annotated[int, msgspec.Meta(le=10_000)]
    reason: str | None = None


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ({"count": 10_001}, "count: it must be a whole number of at most 10000"),
        ({"count": 1.5}, "count: it must be a whole number, not a number"),
        ({"count": 1, "reason": []}, "reason: it must be a string or null, not a list"),
        ({}, "it lacks the field `count`"),
        ({"count": 1, "cuont": 1}, "it has the unknown field `cuont`"),
    ],
)
def test_a_message_names_the_field_and_what_it_takes(body, message):
    with pytest.raises(msgspec.ValidationError) as raised:
        msgspec.convert(body, Scale)
    assert explain_validation_error(raised.value) == message
