"""Converts resources and attributes to and from their Mesos messages."""

import math
from collections.abc import Iterable, Sequence
from functools import lru_cache
from itertools import chain
from typing import Final

from trimast.mesos.codecs.labels import labels_from_proto, labels_to_proto
from trimast.model.attributes import Attribute
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.ids import ID_CHARS_MAX
from trimast.model.operation import PATH_CHARS_MAX
from trimast.model.resource_kind import (
    RESERVATION_CHARS_MAX,
    RESERVATION_LABELS_MAX,
    Kind,
    VolumeName,
    kind_of,
    validate_resource_name,
)
from trimast.model.resources import RANGE_END_MAX, SCALAR_MILLI_MAX, Resources, Span, milli_text
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2

_CACHE_SIZE: Final = 1_024
_CACHED_BYTES_MAX: Final = 1_024
"""Conversions up to this size are cached, since similar tasks request the same resources."""
_UNSUPPORTED = {"revocable", "shared", "provider_id"}


def resources_from_proto(messages: Iterable[mesos_pb2.Resource]) -> Resources:
    """Return the sum of the resources by kind, ignoring `allocation_info`.

    Raises:
        BadMessage: An amount is negative, not a number, too large or of the wrong type, or the kind
            of resource is not supported yet.
    """
    parts = tuple(message.SerializePartialToString() for message in messages)
    if sum(map(len, parts)) > _CACHED_BYTES_MAX:
        return _read(parts)
    return _read_cached(parts)


def _read(parts: tuple[bytes, ...]) -> Resources:
    scalars: dict[str, int] = {}
    ranges: dict[str, list[Span]] = {}
    sets: dict[str, list[str]] = {}
    for part in parts:
        message = mesos_pb2.Resource.FromString(part)
        name = message.name
        if not name:
            raise BadMessage("a resource has no name")
        _refuse_unsupported(message)
        name = kind_from_proto(message).text
        if message.type == mesos_pb2.Value.SCALAR:
            scalars[name] = scalars.get(name, 0) + scalar_milli(name, message.scalar.value)
        elif message.type == mesos_pb2.Value.RANGES:
            ranges.setdefault(name, []).extend(_spans(name, message.ranges))
        elif message.type == mesos_pb2.Value.SET:
            sets.setdefault(name, []).extend(message.set.item)
        else:
            raise BadMessage(f"resource {name!r} must be SCALAR, RANGES or SET")
    if any(milli % 1000 for name, milli in scalars.items() if name.partition("(")[0] == "gpus"):
        raise BadMessage("The 'gpus' resource must be an unsigned integer")
    # An operation adds up the reservations and volumes of a resource.
    totals = Resources(tuple(sorted(scalars.items()))).amounts
    if any(milli > SCALAR_MILLI_MAX for _, milli in totals.scalars):
        raise BadMessage(f"a scalar resource must be at most {SCALAR_MILLI_MAX // 1000}")
    return Resources.of(scalars, ranges, sets)


_read_cached: Final = lru_cache(_CACHE_SIZE)(_read)


def resources_to_proto(resources: Resources) -> Sequence[mesos_pb2.Resource]:
    """Return the resources as shared messages, which callers must copy and never modify."""
    if resources.ranges or resources.sets:
        return _write(resources)
    return _write_cached(resources)


def allocated_to_proto(resources: Resources, role: str) -> list[mesos_pb2.Resource]:
    """Return messages for resources that are offered to a role or used by it."""
    messages = []
    for shared in resources_to_proto(resources):
        message = mesos_pb2.Resource()
        message.CopyFrom(shared)
        message.allocation_info.role = role
        messages.append(message)
    return messages


def _write(resources: Resources) -> Sequence[mesos_pb2.Resource]:
    messages: list[mesos_pb2.Resource] = []
    for text, milli in resources.scalars:
        messages.append(_new_resource(text, mesos_pb2.Value.SCALAR))
        messages[-1].scalar.value = milli / 1000
    for text, spans in resources.ranges:
        messages.append(_new_resource(text, mesos_pb2.Value.RANGES))
        for first, last in spans:
            messages[-1].ranges.range.add(begin=first, end=last)
    for text, items in resources.sets:
        messages.append(_new_resource(text, mesos_pb2.Value.SET))
        messages[-1].set.item.extend(items)
    return messages


_write_cached: Final = lru_cache(_CACHE_SIZE)(_write)


def attributes_from_proto(messages: Iterable[mesos_pb2.Attribute]) -> tuple[Attribute, ...]:
    return tuple(Attribute(m.name, _attribute_text(m)) for m in messages)


def attributes_to_proto(attributes: Iterable[Attribute]) -> list[mesos_pb2.Attribute]:
    return [
        mesos_pb2.Attribute(
            name=attribute.name,
            type=mesos_pb2.Value.TEXT,
            text=mesos_pb2.Value.Text(value=attribute.text),
        )
        for attribute in attributes
    ]


def _refuse_unsupported(message: mesos_pb2.Resource) -> None:
    for field, _ in message.ListFields():
        if field.name in _UNSUPPORTED:
            raise BadMessage(f"resource {message.name!r}: {field.name} is not supported yet")


def _new_resource(text: str, shape: mesos_pb2.Value.Type.ValueType) -> mesos_pb2.Resource:
    message = mesos_pb2.Resource(type=shape)
    put_kind(message, text)
    return message


def scalar_milli(name: str, value: float) -> int:
    """Convert a scalar to thousandths, or raise BadMessage."""
    if not math.isfinite(value) or value < 0:
        raise BadMessage(f"resource {name!r} must be a non-negative number, not {value}")
    if value > SCALAR_MILLI_MAX / 1000:
        raise BadMessage(
            f"resource {name!r} must be at most {SCALAR_MILLI_MAX // 1000}, not {value}"
        )
    return round(value * 1000)


def _spans(name: str, ranges: mesos_pb2.Value.Ranges) -> list[Span]:
    for span in ranges.range:
        if not span.begin <= span.end <= RANGE_END_MAX:
            raise BadMessage(
                f"resource {name!r}: range {span.begin}-{span.end} ends before it begins"
            )
    return [(span.begin, span.end) for span in ranges.range]


def _attribute_text(message: mesos_pb2.Attribute) -> str:
    if message.type == mesos_pb2.Value.SCALAR:
        return milli_text(scalar_milli(message.name, message.scalar.value))
    if message.type == mesos_pb2.Value.TEXT:
        return message.text.value
    raise BadMessage(f"attribute {message.name!r} must be TEXT or SCALAR")


# Reservations and volumes. Mesos has two formats for reservations: `reservations`, or `role` with
# `reservation`. Both are read and written, so that every framework finds the format that it
# supports.

_DYNAMIC: Final = mesos_pb2.Resource.ReservationInfo.DYNAMIC
_KNOWN_DISK_FIELDS: Final = {"persistence", "volume"}


def kind_from_proto(message: mesos_pb2.Resource) -> Kind:
    """Return the kind of a resource, or raise BadMessage."""
    error = validate_resource_name(message.name)
    if error is not None:
        raise BadMessage(f"resource {message.name!r} {error}")
    volume = _volume(message) if message.HasField("disk") else None
    kind = _reserved_kind(message)
    if volume is None:
        return kind
    if not kind.role:
        raise BadMessage("Persistent volumes cannot be created from unreserved resources")
    return Kind(kind.name, kind.role, kind.principal, kind.labels, volume)


def put_kind(message: mesos_pb2.Resource, text: str) -> None:
    """Set the fields of the reservation and the volume."""
    kind = kind_of(text)
    message.name = kind.name
    message.role = kind.role or DEFAULT_ROLE
    if not kind.role:
        return
    info = message.reservations.add(type=_DYNAMIC, role=kind.role)
    message.reservation.SetInParent()
    for reservation in (info, message.reservation):
        if kind.principal:
            reservation.principal = kind.principal
        if kind.labels:
            reservation.labels.CopyFrom(labels_to_proto(kind.labels))
    if kind.volume is not None:
        message.disk.persistence.id = kind.volume.persistence_id
        if kind.principal:
            message.disk.persistence.principal = kind.principal
        message.disk.volume.container_path = kind.volume.container_path
        message.disk.volume.mode = mesos_pb2.Volume.RW


def _reserved_kind(message: mesos_pb2.Resource) -> Kind:
    if len(message.reservations) > 1:
        raise BadMessage(f"resource {message.name!r}: refined reservations are not supported yet")
    if not message.reservations:
        return _legacy_reserved_kind(message)
    reservation = message.reservations[0]
    role = reservation.role
    if reservation.type != _DYNAMIC:
        raise BadMessage(f"resource {message.name!r}: only DYNAMIC reservations are supported")
    if message.HasField("role") and message.role not in {role, DEFAULT_ROLE}:
        raise BadMessage(f"resource {message.name!r}: role and reservations name different roles")
    if not role or role == DEFAULT_ROLE:
        raise BadMessage(
            f"resource {message.name!r}: a reservation must have a role other than '*'"
        )
    return _kind(message.name, role, reservation)


def _legacy_reserved_kind(message: mesos_pb2.Resource) -> Kind:
    if not message.HasField("reservation"):
        # In Mesos, a role alone is a static reservation, which agents here do not have.
        return Kind(message.name)
    if not message.role or message.role == DEFAULT_ROLE:
        raise BadMessage(
            f"resource {message.name!r}: a reservation must have a role other than '*'"
        )
    return _kind(message.name, message.role, message.reservation)


def _kind(name: str, role: str, info: mesos_pb2.Resource.ReservationInfo) -> Kind:
    if len(info.labels.labels) > RESERVATION_LABELS_MAX:
        raise BadMessage(
            f"resource {name!r}: its reservation may have at most {RESERVATION_LABELS_MAX} labels"
        )
    labels = tuple(sorted(labels_from_proto(info.labels)))
    strings = (role, info.principal, *chain.from_iterable(labels))
    if sum(map(len, strings)) > RESERVATION_CHARS_MAX:
        raise BadMessage(
            f"resource {name!r}: role, principal and labels of its reservation have more than"
            f" {RESERVATION_CHARS_MAX} characters"
        )
    return Kind(name, role, info.principal, labels)


def _volume(message: mesos_pb2.Resource) -> VolumeName:
    disk = message.disk
    for field, _ in disk.ListFields():
        if field.name not in _KNOWN_DISK_FIELDS:
            raise BadMessage(f"resource {message.name!r}: disk.{field.name} is not supported yet")
    if not disk.HasField("persistence") or not disk.HasField("volume"):
        raise BadMessage(
            f"resource {message.name!r}: a persistent volume must have 'disk.persistence' "
            "and 'disk.volume'"
        )
    for field, _ in disk.volume.ListFields():
        if field.name not in {"container_path", "mode"}:
            raise BadMessage(f"Expecting 'disk.volume.{field.name}' to be unset")
    if disk.volume.mode != mesos_pb2.Volume.RW:
        raise BadMessage("Expecting 'disk.volume.mode' to be RW")
    # `validate_operation` sees these strings only after they were encoded and decoded again.
    if len(disk.persistence.id) > ID_CHARS_MAX:
        raise BadMessage(f"'disk.persistence.id' has at most {ID_CHARS_MAX} characters")
    if len(disk.volume.container_path) > PATH_CHARS_MAX:
        raise BadMessage(f"'disk.volume.container_path' has at most {PATH_CHARS_MAX} characters")
    return VolumeName(disk.persistence.id, disk.volume.container_path)
