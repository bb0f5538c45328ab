"""Parses protobuf messages from JSON, as leniently as Mesos does.

Differences from protobuf's own JSON mapping: numbers and booleans may be strings, a single value
may replace a list, unknown enum names and null count as unset, and unknown fields are ignored. A
missing required field makes the whole message invalid.
"""

import base64
import binascii
import json
import math
import re
from collections.abc import Callable
from functools import cache
from typing import Any, Final, NamedTuple

from google.protobuf.descriptor import Descriptor, EnumDescriptor, FieldDescriptor
from google.protobuf.message import Message

from trimast.net.grpc.messages import BadMessage

BYTES_MAX: Final = 4 * 1024 * 1024
DEPTH_MAX: Final = 64
"""The maximum nesting depth. Mesos itself needs about ten levels, for nested containers."""
VALUES_MAX: Final = 100_000
"""The maximum number of values, because parsing many small values blocks the event loop."""
_BEFORE_VALUES: Final = (b",", b"[", b"{")

_Put = Callable[[Any, Any, int], None]


class _Field(NamedTuple):
    name: str
    put: _Put


def message_from_json[M: Message](data: bytes, kind: type[M], *, bytes_max: int = BYTES_MAX) -> M:
    """Parse a message, or raise a BadMessage that names the invalid field."""
    if len(data) > bytes_max:
        raise BadMessage(f"Failed to parse body into JSON: more than {bytes_max} bytes")
    what = kind.DESCRIPTOR.name
    message = kind()
    try:
        _fill(message, _parse(data), 0)
    except FieldError as error:
        raise BadMessage(f"Failed to convert JSON into {what} protobuf: {error}") from None
    if not message.IsInitialized():
        missing = ", ".join(_missing_fields(message)[:10])
        raise BadMessage(
            f"Failed to convert JSON into {what} protobuf: Missing required fields: {missing}"
        )
    return message


def _missing_fields(message: Any) -> list[str]:
    """Return the paths of missing fields. The type stubs of protobuf lack this method."""
    return list(message.FindInitializationErrors())


def _parse(data: bytes) -> dict[str, Any]:
    if sum(map(data.count, _BEFORE_VALUES)) > VALUES_MAX:
        raise BadMessage(f"Failed to parse body into JSON: it has more than {VALUES_MAX} values")
    try:
        # `json.loads` would also guess other encodings, and accept a byte order mark.
        value = _DECODER.decode(data.decode("utf-8"))
    except RecursionError:
        raise BadMessage("Failed to parse body into JSON: it is nested too deeply") from None
    except ValueError as error:
        raise BadMessage(f"Failed to parse body into JSON: {error}") from None
    if not isinstance(value, dict):
        raise BadMessage("Failed to parse body into JSON: expecting an object")
    return value


def _refuse_constant(name: str) -> None:
    raise ValueError(f"{name} is not JSON")


_DECODER: Final = json.JSONDecoder(parse_constant=_refuse_constant)


def _fill(message: Any, value: dict[str, Any], depth: int) -> None:
    if depth > DEPTH_MAX:
        raise FieldError(f"more than {DEPTH_MAX} messages are nested in each other")
    plan = _plan_of(message.DESCRIPTOR)
    for key, item in value.items():
        field = plan.get(key)
        if field is None or item is None:
            continue
        try:
            field.put(message, item, depth)
        except FieldError as error:
            raise error.within(key) from None


@cache
def _plan_of(descriptor: Descriptor) -> dict[str, _Field]:
    return {field.name: _Field(field.name, _put_of(field)) for field in descriptor.fields}


def _put_of(field: FieldDescriptor) -> _Put:
    kind = field.message_type
    if kind is not None and kind.GetOptions().map_entry:
        return _put_map(field.name, kind)
    if kind is not None:
        if field.is_repeated:
            return _put_messages(field.name)
        return _put_message(field.name)
    if field.is_repeated:
        return _put_scalars(field)
    return _put_scalar(field)


def _put_scalar(field: FieldDescriptor) -> _Put:
    name = field.name
    read = reader_of(field)

    def put(message: Any, item: Any, _depth: int) -> None:
        value = read(item)
        if value is not DROPPED:
            setattr(message, name, value)

    return put


def _put_scalars(field: FieldDescriptor) -> _Put:
    name = field.name
    read = reader_of(field)

    def put(message: Any, item: Any, _depth: int) -> None:
        values = getattr(message, name)
        for index, element in enumerate(_as_list(item)):
            try:
                value = read(element)
            except FieldError as error:
                raise error.within(index) from None
            if value is not DROPPED:
                values.append(value)

    return put


def _put_message(name: str) -> _Put:
    def put(message: Any, item: Any, depth: int) -> None:
        part = getattr(message, name)
        part.SetInParent()
        _fill(part, _as_object(item), depth + 1)

    return put


def _put_messages(name: str) -> _Put:
    def put(message: Any, item: Any, depth: int) -> None:
        parts = getattr(message, name)
        for index, element in enumerate(_as_list(item)):
            try:
                _fill(parts.add(), _as_object(element), depth + 1)
            except FieldError as error:
                raise error.within(index) from None

    return put


def _put_map(name: str, entry: Descriptor) -> _Put:
    value_field = entry.fields_by_name["value"]
    read_key = reader_of(entry.fields_by_name["key"])
    read_value = None if value_field.message_type is not None else reader_of(value_field)

    def put(message: Any, item: Any, depth: int) -> None:
        entries = getattr(message, name)
        for key, value in _as_object(item).items():
            if value is None:
                continue
            try:
                if read_value is None:
                    _fill(entries[read_key(key)], _as_object(value), depth + 1)
                else:
                    entries[read_key(key)] = read_value(value)
            except FieldError as error:
                raise error.within(key) from None

    return put


def _as_list(item: Any) -> list[Any]:
    """Return the item as a list. A single value counts as a list, and nulls are ignored."""
    if not isinstance(item, list):
        return [item]
    return [element for element in item if element is not None]


def _as_object(item: Any) -> dict[str, Any]:
    if not isinstance(item, dict):
        raise FieldError.expecting("an object", item)
    return item


DROPPED: Final = sentinel("DROPPED")
"""Returned instead of a value: leave the field unset."""

_SHOWN_CHARS_MAX: Final = 80
_INTEGER: Final = re.compile(r"-?[0-9]{1,20}")
_NUMBER: Final = re.compile(r"-?[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]+)?|-?Infinity|NaN")
_BOUNDS: Final = {
    FieldDescriptor.CPPTYPE_INT32: (-(2**31), 2**31 - 1),
    FieldDescriptor.CPPTYPE_INT64: (-(2**63), 2**63 - 1),
    FieldDescriptor.CPPTYPE_UINT32: (0, 2**32 - 1),
    FieldDescriptor.CPPTYPE_UINT64: (0, 2**64 - 1),
}


class FieldError(Exception):
    """An invalid value. Its path is added while the error propagates."""

    def __init__(self, text: str, path: str = "") -> None:
        if path:
            super().__init__(f"{path}: {text}")
        else:
            super().__init__(text)
        self._text = text
        self._path = path

    @classmethod
    def expecting(cls, what: str, found: Any) -> FieldError:
        shown = json.dumps(found)
        if len(shown) > _SHOWN_CHARS_MAX:
            shown = shown[:_SHOWN_CHARS_MAX] + "..."
        return cls(f"expecting {what}, not {shown}")

    def within(self, step: str | int) -> FieldError:
        """Return the same error with one more path component."""
        if isinstance(step, int):
            outer = f"[{step}]"
        else:
            outer = step[:_SHOWN_CHARS_MAX]
        joint = "" if not self._path or self._path.startswith("[") else "."
        return FieldError(self._text, f"{outer}{joint}{self._path}")


def reader_of(field: FieldDescriptor) -> Callable[[Any], Any]:
    """Return the parser for values of `field`, which raises FieldError."""
    if field.enum_type is not None:
        return _enum_reader(field.enum_type)
    if field.type == FieldDescriptor.TYPE_BYTES:
        return _read_bytes
    bounds = _BOUNDS.get(field.cpp_type)
    if bounds is not None:
        return _integer_reader(*bounds)
    if field.cpp_type == FieldDescriptor.CPPTYPE_BOOL:
        return _read_bool
    if field.cpp_type == FieldDescriptor.CPPTYPE_STRING:
        return _read_string
    return _read_float


def _enum_reader(kind: EnumDescriptor) -> Callable[[Any], Any]:
    numbers = {name: value.number for name, value in kind.values_by_name.items()}
    expected = f"the name of a {kind.name}, like {json.dumps(next(iter(numbers)))}"

    def read(item: Any) -> Any:
        if not isinstance(item, str):
            raise FieldError.expecting(expected, item)
        return numbers.get(item, DROPPED)

    return read


def _integer_reader(minimum: int, maximum: int) -> Callable[[Any], int]:
    expected = f"an integer from {minimum} to {maximum}"

    def read(item: Any) -> int:
        value = item
        is_integral = isinstance(item, float) and item.is_integer()
        if is_integral or (isinstance(item, str) and _INTEGER.fullmatch(item)):
            value = int(item)
        if type(value) is not int or not minimum <= value <= maximum:
            raise FieldError.expecting(expected, item)
        return value

    return read


def _read_float(item: Any) -> float:
    if isinstance(item, str) and _NUMBER.fullmatch(item):
        return float(item)
    if isinstance(item, bool) or not isinstance(item, int | float):
        raise FieldError.expecting("a number", item)
    try:
        value = float(item)
    except OverflowError:
        value = math.inf
    if math.isinf(value):
        raise FieldError('the number is too large; use "Infinity" for no limit')
    return value


def _read_bool(item: Any) -> bool:
    if item is True or item == "true":
        return True
    if item is False or item == "false":
        return False
    raise FieldError.expecting("true or false", item)


def _read_string(item: Any) -> str:
    if not isinstance(item, str):
        raise FieldError.expecting("a string", item)
    try:
        item.encode()
    except UnicodeEncodeError:
        raise FieldError("the string has an unpaired surrogate") from None
    return item


def _read_bytes(item: Any) -> bytes:
    if not isinstance(item, str):
        raise FieldError.expecting("a string in base64", item)
    text = "".join(item.split())
    try:
        return base64.b64decode(text + "=" * (-len(text) % 4), validate=True)
    except binascii.Error, ValueError:
        raise FieldError.expecting("a string in base64", item) from None
