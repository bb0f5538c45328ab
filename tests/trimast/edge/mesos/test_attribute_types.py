"""Attributes have the types that they would have in Mesos."""

from protos.mesos.v1 import mesos_pb2
from trimast.edge.mesos.attribute_types import attributes_document, fit_attributes
from trimast.edge.wire.resources_codec import attributes_to_proto
from trimast.model.attributes import attributes_from_text

ATTRIBUTES = attributes_from_text("version:1.2.3;generation:3;slots:[1-2, 5-9]")


def test_numbers_are_scalars_and_spans_are_ranges() -> None:
    version, generation, slots = messages = attributes_to_proto(ATTRIBUTES)
    fit_attributes(messages)
    assert (version.type, version.text.value) == (mesos_pb2.Value.TEXT, "1.2.3")
    assert (generation.type, generation.scalar.value) == (mesos_pb2.Value.SCALAR, 3)
    assert [(span.begin, span.end) for span in slots.ranges.range] == [(1, 2), (5, 9)]
    assert [each.HasField("text") for each in messages] == [True, False, False]


def test_older_pages_have_numbers_and_texts() -> None:
    expected = {"version": "1.2.3", "generation": 3.0, "slots": "[1-2, 5-9]"}
    assert attributes_document(ATTRIBUTES) == expected
