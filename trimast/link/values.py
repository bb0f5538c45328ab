"""Converts the values that travel in both directions: labels and resources."""

from collections.abc import Iterable
from functools import lru_cache
from typing import Any, Final

from trimast.model.resource_kind import kind_of, names_in, validate_kind_text
from trimast.model.resources import RANGE_END_MAX, SCALAR_MILLI_MAX, Resources
from trimast.net.grpc.message_map import Converter, MessageMap
from trimast.net.grpc.messages import BadMessage, check_resource_count
from trimast.protos.trimast.v1 import task_pb2 as pb

CACHE_SIZE: Final = 64
"""The instances of a job mostly have equal parts, and so do the agents of a cluster."""
CACHED_BYTES_MAX: Final = 16 * 1024

Pairs = tuple[tuple[str, str], ...]


def cached(converter: Converter | MessageMap[Any, Any], message_type: Any) -> Converter:
    """Return a converter that remembers recent values, and recent small messages by their bytes."""

    @lru_cache(CACHE_SIZE)
    def parse(data: bytes) -> Any:
        return converter.read(message_type.FromString(data))

    def read(message: Any) -> Any:
        data = message.SerializeToString()
        if len(data) > CACHED_BYTES_MAX:
            return converter.read(message)
        return parse(data)

    return Converter(lru_cache(CACHE_SIZE)(converter.write), read)


def _write_labels(labels: Pairs) -> list[pb.Label]:
    return [pb.Label(name=name, value=value) for name, value in labels]


def _read_labels(messages: Iterable[pb.Label]) -> Pairs:
    return tuple((label.name, label.value) for label in messages)


def _write_resources(resources: Resources) -> pb.Resources:
    message = pb.Resources()
    for name, milli in resources.scalars:
        message.scalars.add(name=name, milli=milli)
    for name, spans in resources.ranges:
        ranges = message.ranges.add(name=name)
        for first, last in spans:
            ranges.spans.add(first=first, last=last)
    for name, items in resources.sets:
        message.sets.add(name=name, items=items)
    return message


def _check_amounts(amounts_milli: Iterable[int]) -> None:
    if max(amounts_milli, default=0) > SCALAR_MILLI_MAX:
        raise BadMessage(f"resources: an amount must be at most {SCALAR_MILLI_MAX // 1000}")


def _read_resources(message: pb.Resources) -> Resources:
    scalars = {scalar.name: scalar.milli for scalar in message.scalars}
    _check_amounts(scalars.values())
    ranges = {}
    for resource in message.ranges:
        spans = [(span.first, span.last) for span in resource.spans]
        if not all(first <= last <= RANGE_END_MAX for first, last in spans):
            raise BadMessage("resources: a range must not end before it begins")
        ranges[resource.name] = spans
    sets = {resource.name: resource.items for resource in message.sets}
    return Resources.of(scalars, ranges, sets)


def _read_reported_resources(message: pb.Resources) -> Resources:
    check_resource_count(range(len(message.scalars) + len(message.ranges) + len(message.sets)))
    resources = _read_resources(message)
    for name in names_in(resources):
        if error := validate_kind_text(name):
            raise BadMessage(f"resource {name[:200]!r} {error}")
    for name, milli in resources.scalars:
        if kind_of(name).name == "gpus" and milli % 1000:
            raise BadMessage("gpus: must be a whole number")
    _check_amounts(milli for _, milli in resources.amounts.scalars)
    return resources


LABELS: Final = Converter(_write_labels, _read_labels)
RESOURCES: Final = cached(Converter(_write_resources, _read_resources), pb.Resources)
REPORTED_RESOURCES: Final = cached(
    Converter(_write_resources, _read_reported_resources), pb.Resources
)
"""Resources in a message of an agent, which a master does not trust."""
