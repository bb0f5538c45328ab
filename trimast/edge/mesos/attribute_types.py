"""Converts agent attributes, which Trimast stores as strings, to their Mesos types."""

import re
from collections.abc import Iterable
from typing import Final

from protos.mesos.v1 import mesos_pb2
from trimast.model.attributes import Attribute

_NUMBER: Final = re.compile(r"-?[0-9]{1,15}(\.[0-9]+)?")
_SPAN: Final = r" *([0-9]{1,18})-([0-9]{1,18}) *"
_RANGES: Final = re.compile(rf"\[{_SPAN}(,{_SPAN})*\]")


def attributes_document(attributes: Iterable[Attribute]) -> dict[str, str | float]:
    """Return the attributes in the format of the pre-v1 endpoints."""
    return {
        each.name: float(each.text) if _NUMBER.fullmatch(each.text) else each.text
        for each in attributes
    }


def fit_attributes(attributes: Iterable[mesos_pb2.Attribute]) -> None:
    """Change `3` to a SCALAR, and `[1-2]` to RANGES."""
    for attribute in attributes:
        text = attribute.text.value
        if _NUMBER.fullmatch(text):
            attribute.ClearField("text")
            attribute.type = mesos_pb2.Value.SCALAR
            attribute.scalar.value = float(text)
        elif _RANGES.fullmatch(text):
            attribute.ClearField("text")
            attribute.type = mesos_pb2.Value.RANGES
            for first, last in re.findall(_SPAN, text):
                attribute.ranges.range.add(begin=int(first), end=int(last))
