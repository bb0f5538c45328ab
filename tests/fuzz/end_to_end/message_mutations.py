"""Puts a malformed value into a protobuf message, in a field that is set or not."""

from collections.abc import Iterator
from random import Random
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from tests.fuzz.end_to_end.extreme_values import (
    NOT_UTF8,
    NUMBERS,
    WITHOUT_SURROGATES,
    extreme_string,
)
from tests.fuzz.end_to_end.requests import UNCHANGED, UNCHANGED_IN, Change

MANY: Final = 20_000
_MANY_BYTES_MAX: Final = 1_000_000
_DEPTH_MAX: Final = 3
_INTEGERS: Final = {
    FieldDescriptor.CPPTYPE_INT32: range(-(2**31), 2**31),
    FieldDescriptor.CPPTYPE_INT64: range(-(2**63), 2**63),
    FieldDescriptor.CPPTYPE_UINT32: range(2**32),
    FieldDescriptor.CPPTYPE_UINT64: range(2**64),
}
"""Numbers that fit into each type."""


def change_message(random: Random, message: Message) -> Change:
    path, changed = random.choice(list(_messages_in(message, "")))
    if random.randrange(UNCHANGED_IN) == 0 or not changed.DESCRIPTOR.fields:
        return UNCHANGED
    field = random.choice(changed.DESCRIPTOR.fields)
    place = f"{path}{field.name}"
    if random.randrange(10) == 0:
        changed.ClearField(field.name)
        return Change(place, "missing")
    if field.message_type is None:
        return Change(place, _set_extreme(random, changed, field))
    if field.message_type.GetOptions().map_entry:
        return UNCHANGED
    return _change_inner(random, changed, field, place)


def message_to_bytes(message: Message) -> bytes:
    data = message.SerializePartialToString()
    return data.replace(NOT_UTF8.encode("ascii"), b"\xff" * len(NOT_UTF8))


def _messages_in(message: Any, path: str) -> Iterator[tuple[str, Any]]:
    yield path, message
    for field, value in message.ListFields():
        if field.message_type is None or field.message_type.GetOptions().map_entry:
            continue
        for inner in value if field.is_repeated else [value]:
            yield from _messages_in(inner, f"{path}{field.name}.")


def _change_inner(random: Random, message: Any, field: FieldDescriptor, place: str) -> Change:
    """Add a message with one malformed value, or repeat one."""
    inner = getattr(message, field.name)
    if field.is_repeated:
        if inner and random.randrange(2):
            times = random.choice((1, MANY))
            inner.extend([inner[0]] * min(times, _MANY_BYTES_MAX // (inner[0].ByteSize() + 1)))
            return Change(place, "there twice" if times == 1 else "there very often")
        inner = inner.add()
    inner.SetInParent()
    _fill(random, inner, _DEPTH_MAX)
    change = change_message(random, inner)
    return Change(f"{place}.{change.place}", change.oddity)


def _fill(random: Random, message: Any, depth: int) -> None:
    """Set the required fields and some others to usual values."""
    for field in message.DESCRIPTOR.fields:
        if not field.is_required and random.randrange(3):
            continue
        inner = getattr(message, field.name)
        if field.message_type is None:
            value = _usual_value(field)
            inner.append(value) if field.is_repeated else setattr(message, field.name, value)
        elif field.message_type.GetOptions().map_entry or not (depth or field.is_required):
            continue
        else:
            inner = inner.add() if field.is_repeated else inner
            inner.SetInParent()
            _fill(random, inner, max(depth - 1, 0))


def _usual_value(field: FieldDescriptor) -> Any:
    if field.enum_type is not None:
        return field.enum_type.values[-1].number
    if field.cpp_type == FieldDescriptor.CPPTYPE_STRING:
        return b"x" * 16 if field.type == FieldDescriptor.TYPE_BYTES else "x"
    return 1


def _set_extreme(random: Random, message: Any, field: FieldDescriptor) -> str:
    name, value = _extreme_value(random, field)
    if not field.is_repeated:
        setattr(message, field.name, value)
        return name
    size = len(value) if isinstance(value, str | bytes) else 1
    times = random.choice((1, 1, min(MANY, _MANY_BYTES_MAX // (size + 1) + 1)))
    getattr(message, field.name).extend([value] * times)
    return name if times == 1 else f"{name}, very often"


def _extreme_value(random: Random, field: FieldDescriptor) -> tuple[str, Any]:
    if field.enum_type is not None:
        number = random.choice([value.number for value in field.enum_type.values])
        return field.enum_type.values_by_number[number].name, number
    if field.cpp_type == FieldDescriptor.CPPTYPE_BOOL:
        value = random.randrange(2) == 1
        return str(value), value
    if field.type == FieldDescriptor.TYPE_BYTES:
        name, text = extreme_string(random)
        return name, text.encode("utf-8", "surrogatepass")
    if field.cpp_type == FieldDescriptor.CPPTYPE_STRING:
        return random.choice(list(WITHOUT_SURROGATES.items()))
    fitting = _INTEGERS.get(field.cpp_type)
    if fitting is None:
        return random.choice([(n, float(each)) for n, each in NUMBERS.items() if n != "10**400"])
    return random.choice(
        [(n, i) for n, i in NUMBERS.items() if isinstance(i, int) and i in fitting]
    )
